"""What an operator does in docs/operate/kubeadm.md. Change the page and this file together."""

import json
import os
import secrets
import signal
from functools import partial
from pathlib import Path

from .api import API_ENDPOINT, Api, Object, from_yaml, to_yaml
from .commands import require, wait_until
from .node import Node

REPOSITORY = "registry.example/holdfast"
API_VERSION = "kubeadm.k8s.io/v1beta4"
KUBEADM_CONFIG = "namespaces/kube-system/configmaps/kubeadm-config"
# The preflight checks need a container runtime.
SKIP_PREFLIGHT = "--skip-phases=preflight"
# The wait needs a scheduler and a controller manager.
SKIP_PREFLIGHT_AND_WAIT = f"{SKIP_PREFLIGHT},wait-control-plane"
RENAMED_FLAGS = {
    "--experimental-initial-corrupt-check=true": "--feature-gates=InitialCorruptCheck=true",
    "--experimental-watch-progress-notify-interval=5s": "--watch-progress-notify-interval=5s",
}


class ControlPlane:
    def __init__(self, version: str) -> None:
        """Runs `kubeadm init` on a first node."""
        self.first = Node(1)
        self.nodes = [self.first]
        self.certificate_key = secrets.token_hex(32)

        init = {"apiVersion": API_VERSION, "kind": "InitConfiguration", "certificateKey": self.certificate_key}
        configuration = {
            "apiVersion": API_VERSION,
            "kind": "ClusterConfiguration",
            "kubernetesVersion": version,
            "controlPlaneEndpoint": API_ENDPOINT,
            # Hashes can only be compared between two compactions, so the check chooses when to compact.
            "apiServer": {"extraArgs": [{"name": "etcd-compaction-interval", "value": "0"}]},
        }
        Path("kubeadm.yaml").write_text(to_yaml(init, configuration))
        self.first.kubeadm("init", "--config=kubeadm.yaml", "--upload-certs", SKIP_PREFLIGHT_AND_WAIT)

    def join(self) -> None:
        node = Node(len(self.nodes) + 1)
        self.nodes.append(node)

        # Discovery with a token needs a controller manager, which signs the cluster's description.
        discovery = f"--discovery-file={self.first.folder}/etc/kubernetes/admin.conf"
        key = f"--certificate-key={self.certificate_key}"
        node.kubeadm("join", "--control-plane", discovery, key, SKIP_PREFLIGHT_AND_WAIT)

        members = json.loads(node.client("etcdctl", "member", "list", "--write-out=json"))["members"]
        voters = [member for member in members if not member.get("isLearner")]
        require(len(voters) == len(self.nodes), f"expected {len(self.nodes)} voters, got {members}")

    def upgrade_apply(self, version: str) -> None:
        self.first.kubeadm("upgrade", "apply", version, "--yes", SKIP_PREFLIGHT)

    def upgrade_nodes(self) -> None:
        for node in self.nodes:
            node.kubeadm("upgrade", "node", SKIP_PREFLIGHT)
            self.wait_until_healthy()

    def configure_image(self, tag: str | None) -> None:
        """Names Holdfast's image in kubeadm's configuration. `None` returns to kubeadm's own choice."""
        api = Api(self.first.pki)
        configuration = from_yaml(api.request("GET", KUBEADM_CONFIG)["data"]["ClusterConfiguration"])
        local = configuration["etcd"]["local"]
        if tag is None:
            del local["imageRepository"], local["imageTag"]
        else:
            local.update(imageRepository=REPOSITORY, imageTag=tag)
        api.request("PATCH", KUBEADM_CONFIG, {"data": {"ClusterConfiguration": to_yaml(configuration)}})

    def move_to_holdfast(self, tag: str) -> None:
        pods = {node: holdfast_manifest(node, tag) for node in self.nodes}
        for node, pod in pods.items():
            flags = pod["spec"]["containers"][0]["command"][1:]
            node.run("bin/holdfast", "check-config", *flags)
        self.first.client("holdfastctl", "snapshot", "save", "before.db")

        self.configure_image(tag)
        for node in sorted(self.nodes, key=is_leader):
            node.write_manifest(pods[node])
            wait_until("the cluster is healthy", partial(node.client, "holdfastctl", "cluster"))

    def kill_members(self) -> None:
        pids = [int(node.pid_file.read_text()) for node in self.nodes]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)

    def move_to_etcd(self, image: str) -> None:
        pods = {node: node.take_manifest() for node in self.nodes}
        for node in self.nodes:
            node.run("bin/holdfastutl", "to-etcd", "--data-dir", "/var/lib/etcd", "--version", "3.6")

        for node, pod in pods.items():
            container = pod["spec"]["containers"][0]
            container["image"] = image
            container["command"] = [word for word in container["command"] if word != "--from-etcd"]
            node.write_manifest(pod)
        self.wait_until_healthy()
        self.configure_image(None)

    def wait_until_healthy(self) -> None:
        wait_until("all members are healthy", lambda: self.first.client("etcdctl", "endpoint", "health", "--cluster"))
        wait_until("the API server responds", lambda: Api(self.first.pki).request("GET", KUBEADM_CONFIG))


def holdfast_image(tag: str) -> str:
    return f"{REPOSITORY}/etcd:{tag}"


def holdfast_manifest(node: Node, tag: str) -> Object:
    pod = node.read_manifest()
    container = pod["spec"]["containers"][0]
    container["image"] = holdfast_image(tag)
    container["command"] = [RENAMED_FLAGS.get(word, word) for word in container["command"]] + ["--from-etcd"]
    return pod


def is_leader(node: Node) -> bool:
    status = json.loads(node.client("etcdctl", "endpoint", "status", "--write-out=json"))[0]["Status"]
    return bool(status["leader"] == status["header"]["member_id"])
