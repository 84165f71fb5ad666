"""What the recipes do when the cluster fails. Run: holdfast lab run -- python3 -m pytest"""
import http.client
import threading

import pytest

import config
import registry
from election import Leadership, leader
from etcd import read, watch
from lab import lab
from lock import Lock


@pytest.fixture(autouse=True)
def empty_cluster():
    lab("load empty")


def test_holder_without_a_lease_cannot_write():
    lock = Lock("name")
    assert lock.put("data", "in time")
    lab("advance 1h")
    assert not lock.put("data", "too late")
    assert lock.session.lost.wait(60)
    assert read("data")[0] == {"data": "in time"}


def test_write_without_a_response_is_not_repeated():
    lock = Lock("name")
    lab("lose replies")
    with pytest.raises((OSError, http.client.HTTPException)):
        lock.put("data", "once")
    assert read("data")[0] == {"data": "once"}


def test_next_candidate_leads_when_the_lease_of_the_leader_ends():
    first = Leadership("election", "first")
    elected = []
    candidate = threading.Thread(target=lambda: elected.append(Leadership("election", "second")))
    candidate.start()
    lab(f"revoke lease {int(first.session.lease):x}")
    candidate.join(60)
    assert leader("election") == "second"
    assert first.session.lost.wait(60)


def test_watch_continues_at_another_member():
    registry.register("a", "10.0.0.1:80")
    _, revision = read(registry.PREFIX)
    changes = watch(registry.PREFIX, revision + 1)
    registry.register("b", "10.0.0.2:80")
    assert next(changes) == ("PUT", registry.PREFIX + "b")
    lab("kill n1")
    registry.register("c", "10.0.0.3:80")
    assert next(changes) == ("PUT", registry.PREFIX + "c")
    lab("restart n1")


def test_settings_are_read_again_after_a_compaction():
    config.write(host="one")
    versions = config.follow()
    assert list(next(versions).values()) == ["one"]
    config.write(host="two")
    config.write(host="three")
    lab("compact")
    assert list(next(versions).values()) == ["three"]
