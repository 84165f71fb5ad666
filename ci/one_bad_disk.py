"""The cases of ci/bad-disks in which the disk of one member goes bad.

Two of three members acknowledge a write while the third is down. All are killed, and the directory of one of the two
goes bad. That member starts first, then the one that lacks the write, and much later the one that has it. In the cases
"while the others run" and those of a grown cluster, only the bad member stops.
"""

import shutil
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from disk_case import KEY, PATIENCE_S, Case, lacks_write
from local_cluster import Cluster, wait_for

BAD, INTACT, LAGGING = range(3)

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
    cluster.wipe(BAD)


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
    cluster.wipe(*cluster.members)
    cluster.start_all()


def copy_and_grow(cluster: Cluster) -> None:
    """Founds the cluster again with its first member alone, as kubeadm does."""
    cluster.kill(*cluster.members)
    cluster.wipe(*cluster.members)

    cluster.founder_count = 1
    cluster.start(BAD)
    cluster.put(BAD, b"started")
    copy(cluster)
    for member in (INTACT, LAGGING):
        cluster.add(member)
        cluster.put(member, b"joined")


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


def after_power_failure(cluster: Cluster, strike: Step, prepare: Step) -> str:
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


def while_others_run(cluster: Cluster, strike: Step, prepare: Step) -> str:
    prepare(cluster)
    cluster.put(BAD, KEY)
    cluster.kill(BAD)
    strike(cluster)
    cluster.start(BAD)
    return judge(cluster)


def flip_while_running(cluster: Cluster) -> None:
    flip_bit(cluster, text=b"started")
    time.sleep(PATIENCE_S)


def case(name: str, course: Callable[[Cluster, Step, Step], str], strike: Step, prepare: Step = nothing) -> Case:
    return Case(name, lambda cluster: course(cluster, strike, prepare))


def alone(original: Case) -> Case:
    return replace(original, size=1)


CASES = [
    case("a bit flips in the last write", after_power_failure, flip_bit),
    case("the same, while the others run", while_others_run, flip_bit),
    case("the same, on two members", after_power_failure, flip_two_bits),
    alone(case("the same, on a single member", while_others_run, flip_bit)),
    case("a bit flips in an earlier write", after_power_failure, partial(flip_bit, text=b"started")),
    alone(case("the same, while a single member runs", while_others_run, nothing, flip_while_running)),
    case("the directory is empty", after_power_failure, wipe),
    case("it is a copy from before a restart", after_power_failure, put_copy_back, copy_stopped),
    case("it is an older copy of the running member", after_power_failure, put_copy_back, copy_running),
    case("it is a copy, and no running member knows more", after_power_failure, put_copy_back, copy),
    case("it is that of another member", after_power_failure, put_copy_back, partial(copy_stopped, member=INTACT)),
    case("it is that of an earlier cluster", after_power_failure, put_copy_back, copy_earlier_cluster),
    case("it is restored from a backup", after_power_failure, restore, save_backup),
    case("it is restored while the others run", while_others_run, restore, save_backup),
    case("the member is forced while the others run", while_others_run, force),
    case("the first member of a grown cluster is empty", while_others_run, wipe, copy_and_grow),
    case("it is a copy from before the others joined", while_others_run, put_copy_back, copy_and_grow),
]
