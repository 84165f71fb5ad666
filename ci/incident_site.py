"""The cluster and the holder of a lock to which ci/incidents does harm."""

import itertools
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from hosts import Host
from local_cluster import START_S, Cluster, Product, wait_for

SIZE = 3
LOCK = "job"
RENEWALS_PER_TTL = 3
RENEWAL_MARGIN_S = 0.3
HOST_NUMBERS = itertools.count()


@dataclass(frozen=True)
class Programs:
    holdfast: Path
    etcd: Path


@dataclass(frozen=True)
class Settings:
    ttl_s: int = 4
    election_timeout_ms: int = 1000


class Site(Cluster):
    """Three members, each on its own host, and at most one holder. Its folder gets the logs."""

    def __init__(self, programs: Programs, folder: Path, settings: Settings) -> None:
        self.hosts = [Host(next(HOST_NUMBERS)) for _ in range(SIZE)]
        super().__init__(Product("Holdfast", programs.holdfast / "holdfast"), folder, SIZE)
        self.common_flags = (f"--election-timeout={settings.election_timeout_ms}",)
        self.etcdctl = programs.etcd / "etcdctl"
        self.settings = settings
        self.holder: Holder | None = None

    def host(self, member: int) -> str:
        return self.hosts[member].address

    def command(self, member: int) -> list[str]:
        return [*self.hosts[member].enter, *super().command(member)]

    def endpoints(self, *members: int) -> str:
        return "--endpoints=" + ",".join(self.url(member) for member in members)

    def follower(self) -> int:
        return (self.leader() + 1) % SIZE

    def put_on_host(self, member: int, key: str) -> None:
        """Writes a key from the member's own host, which may be cut off."""
        command = [*self.hosts[member].enter, str(self.etcdctl), self.endpoints(member), "put", key, ""]
        if not wait_for(START_S, lambda: subprocess.run(command, capture_output=True, env={}).returncode == 0):
            raise RuntimeError(f"m{member} accepts no write")

    def await_recovery(self) -> None:
        for member in self.members:
            self.put(member, b"recovered")

    def term(self) -> int:
        """The latest term in which a member has acknowledged a write."""
        self.await_recovery()
        statuses = [self.post(member, "maintenance/status", {}, START_S) for member in self.members]
        return max(int(status["raftTerm"]) for status in statuses if status)

    def move_leader(self) -> None:
        leader = self.leader()
        status = self.post(self.follower(), "maintenance/status", {}, START_S)
        request = {"targetID": status["header"]["member_id"]} if status else {}
        if self.post(leader, "maintenance/transfer-leadership", request, START_S) is None:
            raise RuntimeError("the leader has not handed over")

    def lock(self, *members: int) -> "Holder":
        """Starts a holder at these members. Returns shortly before a renewal, which is the worst time for a fault."""
        self.holder = Holder(self, members)
        time.sleep(2 * self.settings.ttl_s / RENEWALS_PER_TTL - RENEWAL_MARGIN_S)
        return self.holder

    def stop(self) -> None:
        if self.holder:
            self.holder.kill()
        self.kill(*self.members)
        self.wipe(*(member for member in self.members if self.directory(member).exists()))


class Holder:
    """`etcdctl lock` of etcd, which ends when its session does."""

    def __init__(self, site: Site, members: tuple[int, ...]) -> None:
        self.site = site
        self.log = site.folder / "holder.log"
        command = [str(site.etcdctl), site.endpoints(*members), "lock", LOCK, f"--ttl={site.settings.ttl_s}"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={})

        if not wait_for(START_S, self.printed_keys):
            raise RuntimeError("etcdctl has not got the lock")
        self.key = self.printed_keys()[0]
        self.lease = self.key.removeprefix(f"{LOCK}/")

    def printed_keys(self) -> list[str]:
        return [line for line in self.log.read_text().splitlines() if line.startswith(f"{LOCK}/")]

    def has_given_up(self) -> bool:
        if self.process.poll() is None:
            return False
        if "session expired" not in self.log.read_text():
            raise RuntimeError(f"etcdctl has ended for another reason than its session; see {self.log}")
        return True

    def is_key_gone(self) -> bool:
        return any(self.site.has_key(member, self.key.encode()) is False for member in self.site.members)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def freeze(process: subprocess.Popen[bytes], seconds: float) -> None:
    process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)
