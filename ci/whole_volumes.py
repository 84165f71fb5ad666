"""The cases of ci/bad-disks in which an operator restores or copies whole volumes.

Before a member is copied, it has received a key that the earlier copies lack. So the keys show which copy a restored
cluster serves.
"""

import time
from functools import partial
from pathlib import Path

from disk_case import KEY, PATIENCE_S, Case, lacks_write
from local_cluster import START_S, Cluster, wait_for

VOTERS = range(3)
AFTERWARDS = b"afterwards"
# A member stores that an entry is committed only with a later one.
WRITES_BETWEEN_COPIES = 10
# A member may apply an entry before its own flush has ended.
FLUSH_S = 0.3
# Longer than the others need to notice that a member has ended.
DOWNTIME_S = 5
# A leader of etcd panics if it has to send a snapshot and has none yet. Every cluster has one after some time.
EARLY_SNAPSHOTS = ("--snapshot-count=5",)


def copy_of(cluster: Cluster, member: int) -> Path:
    return cluster.folder / f"copy-of-m{member}"


def key_of_copy(member: int) -> bytes:
    return f"first-in-the-copy-of-m{member}".encode()


def write_key_of_copy(cluster: Cluster, member: int) -> None:
    for _ in range(WRITES_BETWEEN_COPIES):
        cluster.put(VOTERS[0], key_of_copy(member))
    if not wait_for(START_S, lambda: cluster.has_applied(member, key_of_copy(member))):
        raise RuntimeError(f"m{member} of {cluster.product.name} does not follow its cluster")
    time.sleep(FLUSH_S)


def copy_while_running(cluster: Cluster) -> None:
    for member in cluster.members:
        write_key_of_copy(cluster, member)
        cluster.copy(member, copy_of(cluster, member))


def lose_all_volumes(cluster: Cluster) -> None:
    cluster.put(VOTERS[0], b"in-no-copy")
    cluster.kill(*cluster.members)
    cluster.wipe(*cluster.members)


def return_to_copies(cluster: Cluster) -> None:
    lose_all_volumes(cluster)
    for member in cluster.members:
        copy_of(cluster, member).rename(cluster.directory(member))

    # The newest copy starts first, so that the others meet it before they hold an election.
    cluster.start(*reversed(cluster.members))


def accepts_write(cluster: Cluster, member: int) -> bool:
    return cluster.call(member, "put", AFTERWARDS) is not None


def judge_voters(cluster: Cluster) -> str:
    """Waits until the restored voters have settled, and describes them."""
    wait_for(START_S, lambda: all(accepts_write(cluster, voter) for voter in VOTERS))
    reads = [cluster.has_key(voter, key_of_copy(VOTERS[-1])) for voter in VOTERS]
    have_newest = [read for read in reads if read is not None]

    if not have_newest:
        return "no voter serves"
    if any(have_newest) and not all(have_newest):
        return "**the voters differ**"

    who = ["one voter serves", "two voters serve", "all voters serve"][len(have_newest) - 1]
    return f"{who} the newest copy" if all(have_newest) else f"{who} an older copy"


def judge_learner(cluster: Cluster, learner: int) -> str:
    key = key_of_copy(learner)
    wait_for(PATIENCE_S, lambda: not cluster.is_running(learner) or cluster.has_applied(learner, AFTERWARDS))

    is_kept = any(key in path.read_bytes() for path in cluster.directory(learner).glob("member/wal/*.wal"))
    if not cluster.is_running(learner):
        return "the learner stops with its data" if is_kept else "the learner stops without its data"
    if cluster.has_applied(learner, key) and cluster.has_key(VOTERS[0], key) is False:
        return "**the learner differs**"
    if cluster.has_applied(learner, AFTERWARDS):
        return "the learner follows"
    return "the learner waits with its data" if is_kept else "the learner waits without its data"


def restore_cold_copies(cluster: Cluster) -> str:
    for member in cluster.members:
        write_key_of_copy(cluster, member)
        cluster.shut_down(member)
        cluster.copy(member, copy_of(cluster, member))
        cluster.start_all()

    return_to_copies(cluster)
    return judge_voters(cluster)


def restore_hot_copies(cluster: Cluster) -> str:
    copy_while_running(cluster)
    return_to_copies(cluster)
    return judge_voters(cluster)


def restore_hot_copies_with_learner(cluster: Cluster) -> str:
    learner = cluster.new_member()
    cluster.add(learner, "--learner")

    copy_while_running(cluster)
    return_to_copies(cluster)
    return f"{judge_voters(cluster)}; {judge_learner(cluster, learner)}"


def restore_snapshot(cluster: Cluster) -> str:
    source = VOTERS[-1]
    snapshot = str(cluster.folder / "backup.db")
    write_key_of_copy(cluster, source)
    cluster.run_tool("ctl", "--endpoints", cluster.url(source), "snapshot", "save", snapshot)

    lose_all_volumes(cluster)
    for member in cluster.members:
        cluster.run_tool("utl", "snapshot", "restore", snapshot, *cluster.identity_flags(member))
    cluster.start(*cluster.members)
    return judge_voters(cluster)


def start_copy_beside_original(cluster: Cluster) -> str:
    """Starts the copy of a follower as in a drill: it has the follower's name, but addresses of its own."""
    original = (cluster.leader() + 1) % len(VOTERS)
    copy = cluster.new_member()
    cluster.copy(original, cluster.directory(copy))
    cluster.put(original, KEY)

    name = f"m{original}"
    cluster.extra_flags[copy] = [f"--name={name}", f"--initial-cluster={name}={cluster.peer_urls[copy]}"]
    cluster.start(copy)
    wait_for(PATIENCE_S, lambda: not cluster.is_running(copy))

    cluster.shut_down(original)
    time.sleep(DOWNTIME_S)
    cluster.start(original)
    works = wait_for(PATIENCE_S, lambda: accepts_write(cluster, original) and cluster.has_key(original, KEY))
    if lacks_write(cluster):
        return "**loses the write**"

    fate_of_copy = "the copy runs" if cluster.is_running(copy) else "the copy ends"
    return f"{fate_of_copy}; the original works" if works else f"{fate_of_copy}; the original does not serve"


def found_with_members_file(cluster: Cluster) -> None:
    cluster.kill(*cluster.members)
    cluster.wipe(*cluster.members)
    cluster.list_in_file(*cluster.members)
    cluster.start_all()


def shrink_to(cluster: Cluster, remaining: int) -> None:
    """Removes the other members by hand, because the file removes only those that do not respond."""
    cluster.list_in_file(remaining)
    for member in (member for member in cluster.members if member != remaining):
        status = cluster.post(member, "maintenance/status", {}, START_S)
        if status is None:
            raise RuntimeError(f"m{member} has no status")

        request = {"ID": status["header"]["member_id"]}
        if not wait_for(START_S, partial(cluster.post, remaining, "cluster/member/remove", request, 2)):
            raise RuntimeError(f"m{member} cannot be removed")
        cluster.put(remaining, b"shrunk")


def return_with_earlier_volume(cluster: Cluster) -> str:
    """The earlier cluster has removed the very IDs that the two other hosts have in the new one."""
    *others, stale = cluster.members
    found_with_members_file(cluster)
    shrink_to(cluster, stale)
    cluster.copy(stale, copy_of(cluster, stale))

    found_with_members_file(cluster)
    cluster.put(stale, KEY)
    cluster.kill(stale)
    cluster.wipe(stale)
    copy_of(cluster, stale).rename(cluster.directory(stale))
    cluster.start(stale)
    wait_for(PATIENCE_S, lambda: not cluster.is_running(stale))

    for member in others:
        cluster.shut_down(member)
        cluster.start(member)
        wait_for(PATIENCE_S, partial(accepts_write, cluster, member))

    if wait_for(PATIENCE_S, lambda: lacks_write(cluster)):
        return "**loses the write**"
    if not all(cluster.has_key(member, KEY) for member in others):
        return "the cluster stops"
    fate_of_host = "the host runs" if cluster.is_running(stale) else "the host stops"
    return f"{fate_of_host}; the others keep the write"


CASES = [
    Case("all return to cold copies", restore_cold_copies, flags=EARLY_SNAPSHOTS),
    Case("all return to hot copies", restore_hot_copies, flags=EARLY_SNAPSHOTS),
    Case("the same, with a learner", restore_hot_copies_with_learner, flags=EARLY_SNAPSHOTS),
    Case("all return to one snapshot", restore_snapshot),
    Case("a copy runs beside its original", start_copy_beside_original),
    Case("one host has an earlier volume", return_with_earlier_volume, applies_to_etcd=False),
]
