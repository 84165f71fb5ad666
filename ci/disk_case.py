"""What the cases of ci/bad-disks have in common."""

from collections.abc import Callable
from dataclasses import dataclass

from local_cluster import Cluster

KEY = b"an-acknowledged-key"
# Longer than a member doubts a torn append, than the pause between two writes of its ledger, and than its first scrub.
PATIENCE_S = 14


@dataclass(frozen=True)
class Case:
    """A row of a table in docs/start/comparison.md."""

    name: str
    # Takes a cluster that runs, and returns what its clients see in the end.
    course: Callable[[Cluster], str]
    size: int = 3
    # Further flags of all members.
    flags: tuple[str, ...] = ()
    applies_to_etcd: bool = True


def lacks_write(cluster: Cluster) -> bool:
    return any(cluster.has_key(member, KEY) is False for member in cluster.members)
