"""A stand-in for the kubelet, which runs inside the namespaces of one node.

It runs the static pods of the store and of one API server as processes, and reports the others as running. An image is
the folder of programs `images/NAME`. It ignores volumes, users and liveness probes.
"""

import hashlib
import http.server
import socket
import subprocess
import threading
import time
from http import HTTPStatus
from pathlib import Path

from .api import API_ENDPOINT, API_NODE, Api, from_yaml
from .commands import Failure, run

KUBERNETES = Path("/etc/kubernetes")
PODS = "namespaces/kube-system/pods"
HEALTH_ADDRESS = ("127.0.0.1", 10248)
POLL_S = 0.2
# The defaults of the real kubelet.
RESTART_DELAY_S = 10
GRACE_PERIOD_S = 30


class StaticPod:
    """One version of a manifest. The node's folder gets its log, its process ID, and the image of each start."""

    def __init__(self, node: str, manifest: str) -> None:
        self.node = node
        self.manifest = manifest
        self.name = from_yaml(manifest)["metadata"]["name"]
        self.container = from_yaml(manifest)["spec"]["containers"][0]
        self.process: subprocess.Popen[bytes] | None = None
        self.start_time = 0.0
        self.is_published = False

    def file(self, suffix: str) -> Path:
        return Path(self.node, f"{self.name}.{suffix}")

    def keep_running(self) -> None:
        if self.name != "etcd" and (self.name, self.node) != ("kube-apiserver", API_NODE):
            return

        if self.process is None and time.monotonic() >= self.start_time:
            self.start()
        elif self.process is not None and self.process.poll() is not None:
            self.stop()
            self.start_time = time.monotonic() + RESTART_DELAY_S

    def start(self) -> None:
        image = self.container["image"]
        program, *flags = self.container["command"]
        with self.file("log").open("a") as log:
            self.process = subprocess.Popen([Path("images", image, program), *flags], stdout=log, stderr=log)

        self.file("pid").write_text(str(self.process.pid))
        with self.file("starts").open("a") as starts:
            print(image, file=starts)

    def stop(self) -> None:
        if self.process is None:
            return

        self.process.terminate()
        try:
            self.process.wait(GRACE_PERIOD_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process = None
        self.file("pid").unlink()

    def publish(self, api: Api) -> None:
        """Replaces the mirror pod. kubeadm finds the members by these pods, and detects a restart by their hash."""
        name = f"{self.name}-{self.node}"
        digest = hashlib.sha256(self.manifest.encode()).hexdigest()
        pod = from_yaml(self.manifest)
        pod["spec"]["nodeName"] = self.node
        pod["metadata"]["name"] = name
        annotations = pod["metadata"].setdefault("annotations", {})
        annotations.update({"kubernetes.io/config.hash": digest, "kubernetes.io/config.mirror": digest})
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}

        api.request("DELETE", f"{PODS}/{name}?gracePeriodSeconds=0", allowed_error=HTTPStatus.NOT_FOUND)
        api.request("POST", PODS, pod)
        api.request("PATCH", f"{PODS}/{name}/status", {"status": status})
        self.is_published = True


class Kubelet:
    def __init__(self, node: str) -> None:
        self.node = node
        self.pods: dict[Path, StaticPod] = {}

    def follow_manifests(self) -> None:
        try:
            manifests = {path: path.read_text() for path in KUBERNETES.glob("manifests/*.yaml")}
        except FileNotFoundError:
            # kubeadm is replacing a manifest, and the next call reads the new one.
            return

        for path, pod in list(self.pods.items()):
            if manifests.get(path) != pod.manifest:
                self.pods.pop(path).stop()
        for path, manifest in manifests.items():
            if manifest and path not in self.pods:
                self.pods[path] = StaticPod(self.node, manifest)
        for pod in self.pods.values():
            pod.keep_running()

    def report_forever(self) -> None:
        # kubeadm writes this file when it starts the kubelet.
        while not Path("/var/lib/kubelet/config.yaml").exists():
            time.sleep(POLL_S)
        if not (KUBERNETES / "kubelet.conf").exists():
            self.issue_credentials()

        api = Api(KUBERNETES / "pki")
        while True:
            try:
                self.report(api)
            except Failure as failure:
                print(failure, flush=True)
            time.sleep(POLL_S)

    def issue_credentials(self) -> None:
        """Replaces the TLS bootstrap, which needs a controller manager."""
        version = run("bin/kubeadm", "version", "--output=short").strip()
        flags = [f"--control-plane-endpoint={API_ENDPOINT}", f"--kubernetes-version={version}"]
        run("bin/kubeadm", "init", "phase", "kubeconfig", "kubelet", *flags)

    def report(self, api: Api) -> None:
        unpublished = [pod for pod in self.pods.copy().values() if not pod.is_published]
        if not unpublished:
            return

        metadata = {"name": self.node, "labels": {"kubernetes.io/hostname": self.node}}
        api.request("POST", "nodes", {"metadata": metadata}, allowed_error=HTTPStatus.CONFLICT)
        for pod in unpublished:
            pod.publish(api)


class HealthEndpoint(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(HTTPStatus.OK)
        self.end_headers()


def main() -> None:
    kubelet = Kubelet(socket.gethostname())
    health = http.server.HTTPServer(HEALTH_ADDRESS, HealthEndpoint)
    threading.Thread(target=health.serve_forever, daemon=True).start()
    threading.Thread(target=kubelet.report_forever, daemon=True).start()

    while True:
        kubelet.follow_manifests()
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
