"""The machines of the control plane, as namespaces on one bridge."""

import shutil
import subprocess
import sys
from pathlib import Path

from .api import Object, from_yaml, to_yaml
from .commands import require, run, wait_until

BRIDGE_ADDRESS = "10.0.0.254"
PRIVATE_FOLDERS = ("etc", "run", "var/lib")


class Node:
    """A machine with its own name, address and `PRIVATE_FOLDERS`. Its processes end with the PID namespace."""

    def __init__(self, number: int) -> None:
        self.name = f"node{number}"
        self.address = f"10.0.0.{number}"
        self.folder = Path(self.name)
        self.pki = self.folder / "etc/kubernetes/pki"
        self.manifest = self.folder / "etc/kubernetes/manifests/etcd.yaml"
        self.pid_file = self.folder / "etcd.pid"

        namespaces = ["--net", "--mount", "--uts"]
        owner = subprocess.Popen(["unshare", *namespaces, "sleep", "infinity"])
        wait_until("the namespaces exist", lambda: Path(f"/proc/{owner.pid}/comm").read_text() == "sleep\n")
        self.enter = ["nsenter", f"--target={owner.pid}", *namespaces, "--wd"]
        self.connect(owner.pid)
        self.mount_folders()

        with (self.folder / "kubelet.log").open("w") as log:
            subprocess.Popen([*self.enter, sys.executable, "-B", "-m", "kubeadm_check.kubelet"], stdout=log, stderr=log)

    def connect(self, pid: int) -> None:
        run("ip", "link", "add", "name", self.name, "type", "veth", "peer", "name", "eth0", "netns", str(pid))
        run("ip", "link", "set", self.name, "master", "nodes", "up")

        self.run("hostname", self.name)
        self.run("ip", "link", "set", "lo", "up")
        self.run("ip", "link", "set", "eth0", "up")
        self.run("ip", "address", "add", f"{self.address}/24", "dev", "eth0")
        # kubeadm advertises the address of the interface with the default route.
        self.run("ip", "route", "add", "default", "via", BRIDGE_ADDRESS)

    def mount_folders(self) -> None:
        for name in PRIVATE_FOLDERS:
            (self.folder / name).mkdir(parents=True)
        shutil.copy("/etc/ld.so.cache", self.folder / "etc")
        (self.folder / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")

        for name in PRIVATE_FOLDERS:
            self.run("mount", "--no-mtab", "--bind", self.folder / name, f"/{name}")

    def run(self, *command: str | Path) -> str:
        return run(*self.enter, *command)

    def kubeadm(self, *arguments: str) -> str:
        # Without systemctl in the PATH, kubeadm leaves the start of the kubelet to its user.
        return self.run("env", f"PATH={Path('bin').absolute()}", "kubeadm", *arguments)

    def client(self, program: str, *arguments: str) -> str:
        """Runs etcdctl or holdfastctl against this node's member."""
        return self.run(
            f"bin/{program}",
            "--endpoints=https://127.0.0.1:2379",
            "--cacert=/etc/kubernetes/pki/etcd/ca.crt",
            "--cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt",
            "--key=/etc/kubernetes/pki/etcd/healthcheck-client.key",
            *arguments,
        )

    def read_manifest(self) -> Object:
        return from_yaml(self.manifest.read_text())

    def write_manifest(self, pod: Object) -> None:
        """Replaces the member's manifest, and waits until its image has started."""
        draft = self.folder / "etcd.yaml"
        draft.write_text(to_yaml(pod))
        draft.replace(self.manifest)

        image = pod["spec"]["containers"][0]["image"]
        wait_until(f"{self.name} starts {image}", lambda: self.started_images()[-1] == image)

    def take_manifest(self) -> Object:
        """Removes the member's manifest, and waits until the member has stopped."""
        pod = self.read_manifest()
        self.manifest.unlink()
        wait_until(f"the member of {self.name} stops", lambda: not self.pid_file.exists())
        return pod

    def started_images(self) -> list[str]:
        """The image of each start of the member, oldest first."""
        return (self.folder / "etcd.starts").read_text().split()

    def check_probes(self) -> None:
        container = self.read_manifest()["spec"]["containers"][0]
        named_ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = container[kind]["httpGet"]
            port = named_ports.get(probe["port"], probe["port"])
            self.run("curl", "--fail", "--no-progress-meter", f"http://{probe['host']}:{port}{probe['path']}")


def create_bridge() -> None:
    has_routes = run("ip", "route") != ""
    require(not has_routes, "this needs a network namespace of its own; start it with ci/kubeadm")

    run("ip", "link", "add", "name", "nodes", "type", "bridge")
    # Otherwise the bridge changes its hardware address when a node is added, which stalls the clients.
    run("ip", "link", "set", "nodes", "address", "02:00:00:00:00:01", "up")
    run("ip", "address", "add", f"{BRIDGE_ADDRESS}/24", "dev", "nodes")
