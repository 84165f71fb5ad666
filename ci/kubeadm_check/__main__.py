"""The order of the steps, and the programs that they use. All relative paths are in the folder of `--work`."""

import argparse
import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from .commands import Failure, require, run
from .control_plane import ControlPlane, holdfast_image
from .node import create_bridge
from .workload import PAUSE_S, Workload

# Both tags name the programs under test. The second makes kubeadm replace the pods, as for a new release.
TAG = "3.7.4-holdfast.0.2.0"
NEXT_TAG = "3.7.4-holdfast.0.1.1"


@dataclass(frozen=True)
class Release:
    """A release of Kubernetes, and the image of etcd that its kubeadm chooses."""

    kubeadm: Path
    version: str
    etcd_image: str


class Scenario:
    def __init__(self, earlier: Release) -> None:
        self.began = time.monotonic()
        self.step_count = 0
        self.checked_starts: dict[str, int] = {}

        link("bin/kubeadm", earlier.kubeadm)
        self.plane = ControlPlane(earlier.version)
        self.workload = Workload(self.plane.first.pki)
        self.check(f"kubeadm init {earlier.version}", earlier.etcd_image)

    def move_upgrade_and_join(self, later: Release) -> None:
        self.plane.move_to_holdfast(TAG)
        self.check("move of one member", holdfast_image(TAG))

        link("bin/kubeadm", later.kubeadm)
        self.plane.upgrade_apply(later.version)
        self.check(f"kubeadm upgrade apply {later.version}", holdfast_image(TAG))

        self.workload.compact(self.plane.first)
        for _ in range(2):
            self.plane.join()
            self.check("kubeadm join --control-plane", holdfast_image(TAG))

        self.plane.configure_image(NEXT_TAG)
        self.plane.upgrade_nodes()
        self.check("kubeadm upgrade node, to another tag", holdfast_image(NEXT_TAG))

    def go_back_and_move_again(self, later: Release) -> None:
        # Without pauses, writes are in flight when the members die.
        self.workload.pause_s = 0
        self.workload.wait_for_writes(1000)
        self.plane.kill_members()
        self.workload.pause_s = PAUSE_S

        self.plane.move_to_etcd(later.etcd_image)
        self.check("kill -9 of all members, and back to etcd", later.etcd_image)

        self.plane.upgrade_nodes()
        self.check("kubeadm upgrade node, on etcd", later.etcd_image)

        self.plane.move_to_holdfast(TAG)
        self.check("move of three members", holdfast_image(TAG))

        self.plane.upgrade_nodes()
        self.check("kubeadm upgrade node", holdfast_image(TAG))

    def check(self, step: str, image: str) -> None:
        """Checks the data, that all members run `image`, and that the step has started no other image."""
        self.plane.wait_until_healthy()
        self.workload.check(self.plane.nodes)

        for node in self.plane.nodes:
            node.check_probes()
            starts = node.started_images()
            images = {starts[-1], *starts[self.checked_starts.get(node.name, 0) :]}
            require(images == {image}, f"{node.name} has run {sorted(images)}, expected only {image}")
            self.checked_starts[node.name] = len(starts)

        self.step_count += 1
        print(f"{time.monotonic() - self.began:4.0f} s  {step}: {self.workload.checked_count} objects", flush=True)

    def totals(self) -> str:
        objects = self.workload.checked_count
        return f"steps={self.step_count} objects={objects} lost=0 equal_hashes={self.workload.comparison_count}"


def link(name: str, target: Path) -> None:
    path = Path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def install_release(kubernetes: Path, etcd: Path) -> Release:
    """Provides the programs in two folders as the images that kubeadm names by default."""
    kubeadm = kubernetes / "kubeadm"
    version = run(kubeadm, "version", "--output=short").strip()
    images = run(kubeadm, "config", "images", "list", f"--kubernetes-version={version}").split()
    for image in images:
        link(f"images/{image}", etcd if "/etcd:" in image else kubernetes)
    return Release(kubeadm, version, next(image for image in images if "/etcd:" in image))


def install_programs(holdfast: Path, etcdctl: Path) -> None:
    for tag in (TAG, NEXT_TAG):
        link(f"images/{holdfast_image(tag)}/etcd", holdfast / "holdfast")
    for program in ("holdfast", "holdfastctl", "holdfastutl"):
        link(f"bin/{program}", holdfast / program)
    link("bin/etcdctl", etcdctl)
    # kubeadm copies the data directory with this program before an upgrade.
    link("bin/cp", Path("/bin/cp"))


def main() -> None:
    parser = argparse.ArgumentParser(description="Part of ci/kubeadm.")
    for flag in ("--work", "--holdfast", "--etcdctl"):
        parser.add_argument(flag, type=Path, required=True)
    for flag in ("--earlier", "--later"):
        parser.add_argument(flag, type=Path, required=True, nargs=2, metavar=("KUBERNETES", "ETCD"))
    arguments = parser.parse_args()

    os.chdir(arguments.work)
    create_bridge()
    install_programs(arguments.holdfast, arguments.etcdctl)
    earlier = install_release(*arguments.earlier)
    later = install_release(*arguments.later)

    scenario = Scenario(earlier)
    scenario.move_upgrade_and_join(later)
    scenario.go_back_and_move_again(later)
    print(scenario.totals())


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"kubeadm: FAILED: {failure}\nkubeadm: the logs are in {Path.cwd()}")
