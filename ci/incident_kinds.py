"""The kinds of incident of ci/incidents.

Each causes its fault, and returns whether the harm has occurred. It learns that from etcd's API and etcd's client, and
never from the timelines, which are under test.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Literal

from incident_site import Holder, Site, freeze
from local_cluster import START_S, wait_for

LEADER_FAULT_S = 3
HOLDER_FAULT_S = 8
HANDOVERS = 6
HANDOVER_EVERY_S = 1.5
# The Go client looks at its deadline once a second, and a leader at its leases twice.
NOTICE_S = 2

Event = Literal["leader", "lost_lock", "late_expiry", "split_brain"]


@dataclass(frozen=True)
class Kind:
    name: str
    event: Event
    # The names of `why -w json` that are true of it.
    causes: tuple[str, ...]
    course: Callable[[Site], bool]
    # Patterns for what the answer must say besides its cause.
    answer_has: tuple[str, ...] = ()
    # What has really happened to a holder that the members have never heard of again, if it has not ended.
    step_of_holder: str | None = None


def changes_term(fault: Callable[[Site, int], None]) -> Callable[[Site], bool]:
    """The course of a fault that strikes the leader."""

    def course(site: Site) -> bool:
        term = site.term()
        fault(site, site.leader())
        # A follower's timer may still run out.
        time.sleep(NOTICE_S)
        return site.term() > term

    return course


@contextmanager
def restarted_after(seconds: float, site: Site) -> Iterator[None]:
    yield
    time.sleep(seconds)
    site.start(*site.members)


@changes_term
def killed_leader(site: Site, leader: int) -> None:
    with restarted_after(LEADER_FAULT_S, site):
        site.kill(leader)


@changes_term
def frozen_leader(site: Site, leader: int) -> None:
    freeze(site.processes[leader], LEADER_FAULT_S)


@changes_term
def cut_off_leader(site: Site, leader: int) -> None:
    site.hosts[leader].unplug()
    time.sleep(LEADER_FAULT_S)
    site.hosts[leader].plug()


@changes_term
def shut_down_leader(site: Site, leader: int) -> None:
    with restarted_after(LEADER_FAULT_S, site):
        site.shut_down(leader)


@changes_term
def all_killed(site: Site, _leader: int) -> None:
    with restarted_after(LEADER_FAULT_S, site):
        site.kill(*site.members)


def loses_lock(holder: Holder, fault_began: float) -> bool:
    """Waits until the holder must have renewed its lease since the fault began, or have given up."""
    site = holder.site
    rest_s = fault_began + site.settings.ttl_s - time.monotonic()
    has_given_up = wait_for(max(rest_s, 0) + NOTICE_S, holder.has_given_up)

    site.await_recovery()
    if has_given_up and not wait_for(START_S + site.settings.ttl_s, holder.is_key_gone):
        raise RuntimeError("the lock of a holder that has given up stays")
    return holder.is_key_gone()


def member_of_holder_killed(site: Site) -> bool:
    member = site.follower()
    holder = site.lock(member)
    began = time.monotonic()
    with restarted_after(HOLDER_FAULT_S, site):
        site.kill(member)
    return loses_lock(holder, began)


def holder_at_frozen_leader(site: Site) -> bool:
    leader = site.leader()
    holder = site.lock(leader)
    began = time.monotonic()
    freeze(site.processes[leader], HOLDER_FAULT_S)
    return loses_lock(holder, began)


def paused_holder(site: Site) -> bool:
    holder = site.lock(*site.members)
    began = time.monotonic()
    freeze(holder.process, HOLDER_FAULT_S)
    return loses_lock(holder, began)


def late_expiry(site: Site) -> bool:
    """The harm is that the lock of a dead holder stays for longer than its TTL."""
    holder = site.lock(*site.members)
    holder.kill()
    due = time.monotonic() + site.settings.ttl_s + NOTICE_S

    is_late = False
    for _ in range(HANDOVERS):
        time.sleep(HANDOVER_EVERY_S)
        site.move_leader()

    deadline = time.monotonic() + site.settings.ttl_s + START_S
    while not holder.is_key_gone():
        is_late = time.monotonic() > due
        if time.monotonic() > deadline:
            raise RuntimeError("the lock of a dead holder stays")
        time.sleep(0.1)
    return is_late


def split_brain(site: Site) -> bool:
    """An operator forces a member that is cut off. The harm is that each side has a write that the other lacks."""
    leader, forced = site.leader(), site.follower()
    site.hosts[forced].unplug()
    site.shut_down(forced)
    site.extra_flags[forced] = ["--force-new-cluster"]
    site.start(forced)

    site.put_on_host(forced, "new side")
    site.put(leader, b"old side")
    site.hosts[forced].plug()
    time.sleep(LEADER_FAULT_S)

    site.await_recovery()
    return site.has_key(leader, b"new side") is False and site.has_key(forced, b"old side") is False


# The longest ones are first, so that the short ones fill the time beside them.
KINDS = [
    Kind("late-expiry", "late_expiry", ("silent_holder",), late_expiry, (rf"\b({HANDOVERS}|six)\b.*(leader|elect)",)),
    Kind("member-of-holder-killed", "lost_lock", ("killed",), member_of_holder_killed),
    Kind("holder-at-frozen-leader", "lost_lock", ("paused",), holder_at_frozen_leader),
    Kind("paused-holder", "lost_lock", ("silent_holder",), paused_holder, (), f"pause holder {HOLDER_FAULT_S}s"),
    Kind("split-brain", "split_brain", ("forced",), split_brain),
    Kind("killed-leader", "leader", ("killed",), killed_leader),
    Kind("frozen-leader", "leader", ("paused",), frozen_leader),
    # After a short cut, TCP delivers everything late, so the members cannot tell it from a delay.
    Kind("cut-off-leader", "leader", ("partition", "network"), cut_off_leader),
    Kind("shut-down-leader", "leader", ("shutdown",), shut_down_leader),
    Kind("all-killed", "leader", ("killed",), all_killed, (r"(?i)\b(all|every)\b.*member|m\d and m\d",)),
]
