"""Runs the table of bad disks in docs/use/guarantees.md on real processes of Holdfast and of etcd.

Two of three members acknowledge a write while the third is down. All are killed, and the directory of one of the two
goes bad. That member starts first, then the one that lacks the write, and much later the one that has it. In the cases
"while the others run" and those of a grown cluster, only the bad member stops.

Prints the table for docs/start/comparison.md. Exit code: 0 if Holdfast does what that page says, 2 for a wrong command
line, and 1 otherwise.
"""

import argparse
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from local_cluster import Cluster, Product, wait_for

PAGE = Path("docs/start/comparison.md")
KEY = b"an-acknowledged-key"
BAD, INTACT, LAGGING = range(3)
# Longer than a member doubts a torn append, than the pause between two writes of its ledger, and than its first scrub.
PATIENCE_S = 14
CLUSTERS_AT_ONCE = 6

Step = Callable[[Cluster], object]


def nothing(_: Cluster) -> None:
    pass


def flip_bit(cluster: Cluster, member: int = BAD, text: bytes = KEY) -> None:
    """Changes the first occurrence of `text` in the log."""
    for path in sorted(cluster.directory(member).glob("member/wal/*.wal")):
        with path.open("r+b") as file:
            if (offset := file.read(1 << 20).find(text)) >= 0:
                file.seek(offset)
                file.write(bytes([text[0] ^ 1]))
                return
    raise RuntimeError(f"the log of m{member} lacks {text!r}")


def flip_two_bits(cluster: Cluster) -> None:
    flip_bit(cluster, BAD)
    flip_bit(cluster, INTACT)


def wipe(cluster: Cluster) -> None:
    shutil.rmtree(cluster.directory(BAD))


def copy(cluster: Cluster, member: int = BAD) -> None:
    shutil.copytree(cluster.directory(member), cluster.folder / "copy")


def copy_stopped(cluster: Cluster, member: int = BAD) -> None:
    cluster.kill(member)
    copy(cluster, member)
    cluster.start_all()


def copy_running(cluster: Cluster) -> None:
    copy(cluster)
    cluster.put(BAD, b"later")
    time.sleep(PATIENCE_S)


def copy_earlier_cluster(cluster: Cluster) -> None:
    cluster.kill(*cluster.members)
    copy(cluster)
    for member in cluster.members:
        shutil.rmtree(cluster.directory(member))
    cluster.start_all()


def copy_and_grow(cluster: Cluster) -> None:
    """Founds the cluster again with its first member alone, as kubeadm does."""
    cluster.kill(*cluster.members)
    for member in cluster.members:
        shutil.rmtree(cluster.directory(member))

    cluster.grows = True
    cluster.start(BAD)
    cluster.put(BAD, b"started")
    copy(cluster)
    cluster.add(INTACT)
    cluster.add(LAGGING)


def put_copy_back(cluster: Cluster) -> None:
    wipe(cluster)
    shutil.move(cluster.folder / "copy", cluster.directory(BAD))


def save_backup(cluster: Cluster) -> None:
    cluster.run_tool("ctl", "--endpoints", cluster.url(INTACT), "snapshot", "save", str(cluster.folder / "backup.db"))


def restore(cluster: Cluster) -> None:
    wipe(cluster)
    cluster.run_tool("utl", "snapshot", "restore", str(cluster.folder / "backup.db"), *cluster.identity_flags(BAD))


def force(cluster: Cluster) -> None:
    cluster.extra_flags[BAD] = ["--force-new-cluster"]


def lacks_write(cluster: Cluster) -> bool:
    return any(cluster.has_key(member, KEY) is False for member in cluster.members)


def judge(cluster: Cluster) -> str:
    """Waits until the cluster has settled, and describes it."""
    if wait_for(PATIENCE_S, lambda: lacks_write(cluster)):
        return "**loses the write**"

    others = cluster.members[1:] or [BAD]
    if not wait_for(PATIENCE_S, lambda: all(cluster.call(member, "put", b"afterwards") for member in others)):
        return "the cluster stops"
    if wait_for(PATIENCE_S, lambda: cluster.has_key(BAD, b"afterwards")):
        return "the member recovers"
    return "the member does not serve" if cluster.is_running(BAD) else "the member stops"


def after_power_failure(prepare: Step, strike: Step, cluster: Cluster) -> str:
    prepare(cluster)
    cluster.kill(LAGGING)
    cluster.put(INTACT, KEY)
    cluster.kill(BAD, INTACT)
    strike(cluster)

    cluster.start(BAD)
    time.sleep(3)
    cluster.start(LAGGING)
    if wait_for(PATIENCE_S, lambda: lacks_write(cluster)):
        return "**loses the write**"

    cluster.start(INTACT)
    return judge(cluster)


def while_others_run(prepare: Step, strike: Step, cluster: Cluster) -> str:
    prepare(cluster)
    cluster.put(BAD, KEY)
    cluster.kill(BAD)
    strike(cluster)
    cluster.start(BAD)
    return judge(cluster)


def flip_while_running(cluster: Cluster) -> None:
    flip_bit(cluster, text=b"started")
    time.sleep(PATIENCE_S)


@dataclass(frozen=True)
class Case:
    name: str
    course: Callable[[Step, Step, Cluster], str]
    strike: Step
    prepare: Step = nothing
    size: int = 3


CASES = [
    Case("a bit flips in the last write", after_power_failure, flip_bit),
    Case("the same, while the others run", while_others_run, flip_bit),
    Case("the same, on two members", after_power_failure, flip_two_bits),
    Case("the same, on a single member", while_others_run, flip_bit, size=1),
    Case("a bit flips in an earlier write", after_power_failure, partial(flip_bit, text=b"started")),
    Case("the same, while a single member runs", while_others_run, nothing, flip_while_running, size=1),
    Case("the directory is empty", after_power_failure, wipe),
    Case("it is a copy from before a restart", after_power_failure, put_copy_back, copy_stopped),
    Case("it is an older copy of the running member", after_power_failure, put_copy_back, copy_running),
    Case("it is a copy that no running member can tell", after_power_failure, put_copy_back, copy),
    Case("it is that of another member", after_power_failure, put_copy_back, partial(copy_stopped, member=INTACT)),
    Case("it is that of an earlier cluster", after_power_failure, put_copy_back, copy_earlier_cluster),
    Case("it is restored from a backup", after_power_failure, restore, save_backup),
    Case("it is restored while the others run", while_others_run, restore, save_backup),
    Case("the member is forced while the others run", while_others_run, force),
    Case("the first member of a grown cluster is empty", while_others_run, wipe, copy_and_grow),
    Case("it is a copy from before the others joined", while_others_run, put_copy_back, copy_and_grow),
]


def run(case: Case, product: Product, logs: Path) -> str:
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(product, Path(folder), case.size)
        try:
            cluster.start_all()
            return case.course(case.prepare, case.strike, cluster)
        finally:
            cluster.kill(*cluster.members)
            for log in Path(folder).glob("*.log"):
                shutil.copy(log, logs / f"{CASES.index(case) + 1}-{product.name}-{log.name}")


def main() -> int:
    parser = argparse.ArgumentParser("ci/bad-disks", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--holdfast", type=Path, required=True, help="the folder with Holdfast's programs")
    parser.add_argument("--etcd", type=Path, required=True, help="the folder with etcd's programs")
    parser.add_argument("--without-etcd", action="store_true", help="run only Holdfast")
    parser.add_argument("--logs", type=Path, default="target/bad-disks", help="the folder for the members' logs")
    arguments = parser.parse_args()

    arguments.logs.mkdir(parents=True, exist_ok=True)
    products = [Product("Holdfast", arguments.holdfast / "holdfast")]
    if not arguments.without_etcd:
        products.append(Product("etcd", arguments.etcd / "etcd"))

    print("| what happens to a disk |", *(f"{product.name} |" for product in products))
    print("| --- |", *("--- |" for _ in products))
    unexpected = []
    with ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        runs = {case: [pool.submit(run, case, product, arguments.logs) for product in products] for case in CASES}
        for case, results in runs.items():
            print(f"| {case.name} |", *(f"{result.result()} |" for result in results), flush=True)
            if f"| {case.name} | {results[0].result()} |" not in PAGE.read_text():
                unexpected.append(case.name)

    if unexpected:
        print(f"{PAGE} has other results for {unexpected}; the logs are in {arguments.logs}", file=sys.stderr)
    return int(bool(unexpected))


if __name__ == "__main__":
    sys.exit(main())
