"""Network namespaces on one bridge, for a program that runs under `isolated` of ci/tools.sh."""

import os
import subprocess

from local_cluster import START_S, wait_for

BRIDGE = "members"
# It exists only in the namespaces of this program.
NETWORK = "10.83.0"


def ip(words: str, prefix: tuple[str, ...] = ()) -> None:
    subprocess.run([*prefix, "ip", *words.split()], check=True)


def add_bridge() -> None:
    ip(f"link add {BRIDGE} up type bridge")
    ip(f"address add {NETWORK}.1/24 dev {BRIDGE}")


class Host:
    """A network namespace with one address on the bridge."""

    def __init__(self, number: int) -> None:
        self.address = f"{NETWORK}.{number + 2}"
        self.link = f"host{number}"

        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        namespace = f"/proc/{holder.pid}/ns/net"
        wait_for(START_S, lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        self.enter = ("/usr/bin/nsenter", f"--net={namespace}")

        ip(f"link add {self.link} master {BRIDGE} up type veth peer name eth0 netns {holder.pid}")
        for words in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            ip(words, self.enter)

    def unplug(self) -> None:
        ip(f"link set {self.link} nomaster")

    def plug(self) -> None:
        ip(f"link set {self.link} master {BRIDGE}")
