"""A stand-in for Kubernetes. It runs the commands of a release's pods, each with its own network and a read-only root.

ci/packages/chart.sh starts these tests in a network without a way out. CHART is the chart, and BIN has the programs.
"""

import base64
import http.client
import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import closing

import pytest
import yaml

NUMBERS = itertools.count(2)


def ip(arguments):
    subprocess.run(["ip", *arguments.split()], check=True)


class Pod:
    """Each pod has a new address, also if an earlier one had its name."""

    def __init__(self, release, name, spec):
        self.name, self.spec = name, spec
        [self.container] = spec["containers"]
        number = next(NUMBERS)
        network, self.address = f"pod{number}", f"10.99.0.{number}"
        ip(f"netns add {network}")
        ip(f"link add {network} master pods up type veth peer name eth0 netns {network}")
        for step in [f"address add {self.address}/24 dev eth0", "link set eth0 up", "link set lo up"]:
            ip(f"-n {network} {step}")
        self.variables = {each["name"]: each.get("value", name) for each in self.container.get("env", [])}
        self.prefix = ["ip", "netns", "exec", network, "bwrap", "--clearenv", "--cap-drop", "ALL"]
        self.prefix += ["--unshare-pid", "--as-pid-1", "--proc", "/proc", "--dev", "/dev"]
        self.prefix += ["--ro-bind", "/lib", "/lib", "--ro-bind-try", "/lib64", "/lib64"]
        self.prefix += ["--ro-bind", os.environ["BIN"], "/usr/local/bin", "--ro-bind", release.hosts, "/etc/hosts"]
        for variable in {"PATH": "/usr/local/bin", **self.variables}.items():
            self.prefix += ["--setenv", *variable]
        for mount in self.container["volumeMounts"]:
            source = release.volume(self.source_of(mount["name"]))
            self.prefix += ["--ro-bind" if mount.get("readOnly") else "--bind", source, mount["mountPath"]]
        self.prefix += ["--remount-ro", "/"]
        self.log = release.directory / f"{name}.{number}.log"
        self.start()

    def source_of(self, name):
        for volume in self.spec["volumes"]:
            if volume["name"] == name:
                [source] = (fields for kind, fields in volume.items() if kind != "name")
                return next(iter(source.values()), f"{name}-{self.name}")
        return f"{name}-{self.name}"

    def start(self):
        words = self.container["command"]
        command = [re.sub(r"\$\((\w+)\)", lambda found: self.variables[found[1]], word) for word in words]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.prefix + command, stdout=log, stderr=log)

    def stop(self, how=signal.SIGTERM):
        if self.process.poll() is None:
            os.kill(int(subprocess.check_output(["pgrep", "--parent", str(self.process.pid)])), how)
            self.process.wait(30)

    def ctl(self, words):
        """Like `kubectl exec`. Returns the output."""
        command = [*self.prefix, "holdfastctl", *words.split()]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout.strip()

    def get(self, port, path):
        [number] = (each["containerPort"] for each in self.container["ports"] if each["name"] == port)
        with closing(http.client.HTTPConnection(self.address, number, timeout=2)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else ""
            except OSError:
                return ""

    def is_ready(self):
        probes = [probe for field, probe in self.container.items() if field.endswith("Probe")]
        return all(self.get(**probe["httpGet"]) for probe in probes)


class Release:
    def __init__(self, directory):
        self.directory, self.hosts = directory, directory / "hosts"
        self.hosts.touch()
        self.pods, self.wanted, self.domain = {}, {}, ""

    def __getitem__(self, suffix):
        return self.pods[f"holdfast-{suffix}"]

    def volume(self, name):
        (self.directory / name).mkdir(exist_ok=True)
        return self.directory / name

    def apply(self, *values):
        """Like `helm upgrade --install`, except that a changed pod is not replaced."""
        command = ["helm", "template", "holdfast", os.environ["CHART"], "--namespace=shop", "--set=backup.every=1s"]
        # A busy machine must not cause an election.
        command.append("--set=flags={--auto-compaction-retention=1h,--election-timeout=3000}")
        self.wanted = {}
        for each in yaml.safe_load_all(subprocess.check_output(command + [f"--set={value}" for value in values])):
            name, spec = each["metadata"]["name"], each.get("spec")
            match each["kind"]:
                case "ConfigMap":
                    for file, text in each["data"].items():
                        (self.directory / "new").write_text(text)
                        (self.directory / "new").rename(self.volume(name) / file)
                case "Secret" if not (self.directory / name).exists():
                    for file, text in each["data"].items():
                        (self.volume(name) / file).write_bytes(base64.b64decode(text))
                case "StatefulSet":
                    self.domain = f"{spec['serviceName']}.shop.svc.cluster.local"
                    self.wanted |= {f"{name}-{n}": spec["template"]["spec"] for n in range(spec["replicas"])}
                case "Deployment" | "Job" if spec.get("replicas", 1):
                    self.wanted[name] = spec["template"]["spec"]
        self.reconcile()

    def reconcile(self):
        for name in self.pods.keys() - self.wanted.keys():
            self.pods.pop(name).stop()
        for name, spec in self.wanted.items():
            if name not in self.pods:
                self.pods[name] = Pod(self, name, spec)
            elif self.pods[name].process.poll() is not None and "restartPolicy" not in spec:
                assert self.pods[name].process.returncode == 0, f"{name} has failed"
                self.pods[name].start()
        hosts = "".join(f"{pod.address} {name}.{self.domain}\n" for name, pod in self.pods.items())
        if self.hosts.read_text() != hosts:
            self.hosts.write_text(hosts)

    def delete(self, number, how=signal.SIGTERM):
        self.pods.pop(f"holdfast-{number}").stop(how)

    def lose_volume(self, number):
        self.delete(number, signal.SIGKILL)
        shutil.rmtree(self.volume(f"data-holdfast-{number}"))

    def until(self, condition):
        deadline = time.monotonic() + 120
        self.reconcile()
        while not condition():
            assert time.monotonic() < deadline
            time.sleep(0.3)
            self.reconcile()

    def settle(self, count):
        """Waits until all pods are ready, and the cluster consists of this many voters. Returns their ids."""

        def is_settled():
            members[:] = [line.split(", ") for line in self[0].ctl("member list").splitlines()]
            return sorted((member[2], member[5]) for member in members) == voters

        members = []
        voters = [(f"holdfast-{number}", "false") for number in range(count)]
        self.until(lambda: all(pod.is_ready() for pod in self.pods.values()) and is_settled())
        return {member[0] for member in members}


@pytest.fixture(scope="session")
def network():
    ip("link add pods up type bridge")
    ip("address add 10.99.0.1/24 dev pods")


@pytest.fixture
def release(network, tmp_path):
    release = Release(tmp_path)
    yield release
    for pod in release.pods.values():
        print(pod.name, *pod.log.read_text().splitlines()[-12:], sep="\n")
        pod.stop(signal.SIGKILL)
