"""Measures how long writes wait after the death of a leader, for Holdfast and for etcd.

Each of three members has a network namespace of its own, on one bridge. The outage lasts from the fault until a
follower acknowledges a put. Prints the table for docs/reference/figures.md.
"""

import argparse
import statistics
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from hosts import Host, add_bridge
from local_cluster import START_S, Cluster, Product

SIZE = 3
# etcd loses a put that it has forwarded to a dead leader, so the client must send another one.
ATTEMPT_S = 0.05
# Members measure their round trips once a second.
SETTLE_S = 2.5


@dataclass(frozen=True)
class Death:
    name: str
    has_sidecar: bool = False
    is_killed: bool = True
    loses_address: bool = False


DEATHS = [
    Death("the process is killed"),
    Death("it is killed behind a sidecar", has_sidecar=True),
    Death("it is killed, and its address vanishes", loses_address=True),
    Death("the machine goes silent", is_killed=False, loses_address=True),
]


class SpreadCluster(Cluster):
    """A cluster with each member on its own host."""

    def __init__(self, product: Product, folder: Path, hosts: list[Host], death: Death) -> None:
        self.hosts = hosts
        self.death = death
        super().__init__(product, folder, SIZE)

        self.sidecars = [self.start_sidecar(member) for member in self.members if death.has_sidecar]

    def host(self, member: int) -> str:
        return self.hosts[member].address

    def listen_peer_url(self, member: int) -> str:
        url = self.peer_urls[member]
        return url.replace(self.host(member), "127.0.0.1") if self.death.has_sidecar else url

    def command(self, member: int) -> list[str]:
        return [*self.hosts[member].enter, *super().command(member)]

    def start_sidecar(self, member: int) -> subprocess.Popen[bytes]:
        """Starts a proxy that accepts the connections of peers, also while its member is dead."""
        settings = self.folder / f"sidecar{member}.cfg"
        settings.write_text(
            "listen peers\n"
            "  timeout connect 1s\n  timeout client 1h\n  timeout server 1h\n"
            f"  bind {self.peer_urls[member].removeprefix('http://')}\n"
            f"  server member {self.listen_peer_url(member).removeprefix('http://')}\n"
        )
        return subprocess.Popen([*self.hosts[member].enter, "haproxy", "-q", "-db", "-f", settings])

    def measure_outage_ms(self) -> float:
        """Lets the leader die, and brings it back afterwards."""
        leader = self.leader()
        follower = (leader + 1) % SIZE

        began = time.monotonic()
        if self.death.is_killed:
            self.kill(leader)
        if self.death.loses_address:
            self.hosts[leader].unplug()
        while not self.call(follower, "put", b"probe", ATTEMPT_S):
            if time.monotonic() > began + START_S:
                raise RuntimeError(f"{self.product.name} has not replaced its leader")
        outage_ms = (time.monotonic() - began) * 1000

        self.kill(leader)
        self.hosts[leader].plug()
        self.start(leader)
        self.put(leader, b"returned")
        time.sleep(SETTLE_S)
        return outage_ms

    def stop(self) -> None:
        self.kill(*self.members)
        for sidecar in self.sidecars:
            sidecar.kill()
            sidecar.wait()


def measure(product: Product, hosts: list[Host], death: Death, count: int) -> str:
    with tempfile.TemporaryDirectory() as folder:
        cluster = SpreadCluster(product, Path(folder), hosts, death)
        try:
            cluster.start_all()
            outages_ms = [cluster.measure_outage_ms() for _ in range(count)]
        finally:
            cluster.stop()

    return f"{statistics.median(outages_ms):,.0f} ({min(outages_ms):,.0f}–{max(outages_ms):,.0f})"


def main() -> None:
    parser = argparse.ArgumentParser("ci/failover", description=__doc__)
    parser.add_argument("--holdfast", type=Path, help="the folder of holdfast (default: builds it for release)")
    parser.add_argument("--etcd", type=Path, help="the folder of etcd (default: builds the reference)")
    parser.add_argument("--deaths", type=int, choices=range(1, 101), default=9, metavar="1..100", help="of each kind")
    arguments = parser.parse_args()
    products = [Product("Holdfast", arguments.holdfast / "holdfast"), Product("etcd", arguments.etcd / "etcd")]

    add_bridge()
    hosts = [Host(number) for number in range(SIZE)]

    print("| the leader | Holdfast, ms | etcd, ms |\n| --- | --- | --- |")
    for death in DEATHS:
        cells = [measure(product, hosts, death, arguments.deaths) for product in products]
        print(f"| {death.name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
