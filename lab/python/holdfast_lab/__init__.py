"""An etcd cluster for each test, with faults on demand and a clock that can be turned."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

__all__ = ["Cluster", "Member", "MemberName", "start"]

MemberName = Literal["leader", "follower", "n1", "n2", "n3", "n4", "n5"]


@dataclass(frozen=True)
class Member:
    """A member of a cluster. `endpoint` is its URL for clients."""

    name: MemberName
    endpoint: str
    host: str
    port: int


def start(members: int = 3, flags: Sequence[str] = ()) -> Cluster:
    """Starts an empty cluster of 1, 3 or 5 members, with flags of the server.

    If HOLDFAST_LAB is set, the cluster runs in that lab. HOLDFAST names another program than the one in this package.
    """
    url = os.environ.get("HOLDFAST_LAB")
    if not url or flags:
        return _spawn(members, flags)
    state = _call(url, "/")
    if state["scenario"]:
        # Its faults reach only the first cluster, so all tests share that one.
        return Cluster(url, state["endpoints"], lambda: None)
    created = _call(url, "/new", json.dumps({"members": members}))
    return Cluster(created["lab"], created["endpoints"], lambda: _call(created["lab"], "/do", "end"))


class Cluster:
    """A running cluster. Each action returns what has happened.

    An action raises ValueError if it is misspelt or impossible, and ConnectionError if the lab has ended.
    """

    def __init__(self, url: str, endpoints: str, end: Callable[[], object]) -> None:
        self.url = url
        self.endpoints = endpoints.split(",")
        self._end = end

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the cluster, unless it has ended."""
        end, self._end = self._end, lambda: None
        with suppress(ConnectionError):
            end()

    def member(self, member: MemberName) -> Member:
        """Finds a member. For "leader" and "follower", this waits for the end of an election."""
        found = _call(self.url, "/member", member)
        host, port = urlsplit(found["endpoint"]).netloc.split(":")
        return Member(found["name"], found["endpoint"], host, int(port))

    def report(self) -> str:
        """Returns the faults, elections and requests so far."""
        return str(_call(self.url, "/report")["report"])

    def act(self, words: str) -> str:
        """Performs any action of `holdfast lab do`, such as "cut n1 n2"."""
        return str(_call(self.url, "/do", words)["done"])

    def isolate(self, member: MemberName) -> str:
        """Cuts a member off from all others. Clients still reach it."""
        return self.act(f"isolate {member}")

    def drop_quorum(self) -> str:
        """Cuts all members off from each other."""
        return self.act("drop quorum")

    def kill(self, member: MemberName) -> str:
        """Stops a member at once, like SIGKILL."""
        return self.act(f"kill {member}")

    def restart(self, member: MemberName) -> str:
        """Starts a member with its data."""
        return self.act(f"restart {member}")

    def pause(self, member: MemberName) -> str:
        """Suspends a member like SIGSTOP, until the cluster is healed."""
        return self.act(f"pause {member}")

    def slow_disk(self, member: MemberName, seconds: float | timedelta) -> str:
        """Delays each write of a member."""
        return self.act(f"slow disk {member} {_duration(seconds)}")

    def fill_disk(self, member: MemberName) -> str:
        """Makes the writes of a member fail for lack of space."""
        return self.act(f"fill disk {member}")

    def heal(self) -> str:
        """Ends all faults, except that killed members stay down."""
        return self.act("heal")

    def move_leader(self, member: MemberName) -> str:
        """Transfers leadership to a member."""
        return self.act(f"move leader {member}")

    def compact(self) -> str:
        """Removes all old revisions."""
        return self.act("compact")

    def close_connections(self) -> str:
        """Closes the connections of all clients."""
        return self.act("close connections")

    def lose_replies(self, count: int = 1) -> str:
        """Applies the next writes, but closes their connections instead of replying."""
        return self.act(f"lose replies {count}")

    def expire_lease(self, lease: int) -> str:
        """Ends a lease, and notifies its holder at once."""
        return self.act(f"expire lease {int(lease):x}")

    def revoke_lease(self, lease: int) -> str:
        """Ends a lease. Its holder notices only at its next renewal."""
        return self.act(f"revoke lease {int(lease):x}")

    def elapse(self, seconds: float | timedelta) -> str:
        """Lets time pass. Abandoned leases end, and those of living clients stay."""
        return self.act(f"elapse {_duration(seconds)}")

    def advance(self, seconds: float | timedelta) -> str:
        """Lets time pass in which no client renews a lease."""
        return self.act(f"advance {_duration(seconds)}")

    def freeze(self) -> str:
        """Stops the clock, so that nothing expires."""
        return self.act("freeze")

    def unfreeze(self) -> str:
        """Starts the clock again."""
        return self.act("run")

    def save(self, name: str) -> str:
        """Saves a copy of all keys, leases, users and roles."""
        return self.act(f"save {name}")

    def load(self, name: str) -> str:
        """Restores a saved copy."""
        return self.act(f"load {name}")

    def reset(self) -> str:
        """Ends all faults, restarts all members, and deletes everything."""
        return self.act("reset")


def _spawn(members: int, flags: Sequence[str]) -> Cluster:
    """Starts a lab that ends when its standard input is closed, also if this process is killed."""
    packed = Path(__file__).with_name("holdfast")
    program = os.environ.get("HOLDFAST") or (str(packed) if packed.exists() else "holdfast")
    command = [program, "lab", "start", "--until-eof", f"--members={members}", "--", *flags]
    try:
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8"
        )
    except OSError as error:
        remedy = "install Holdfast, or set HOLDFAST to the path of the program"
        raise OSError(error.errno, f"cannot run {program}: {error.strerror}; {remedy}") from None

    def end() -> None:
        with process:
            process.kill()

    output = endpoints = ""
    assert process.stdout is not None
    with process.stdout as lines:
        for line in lines:
            output += line
            name, _, value = line.strip().partition("=")
            if name == "export ETCDCTL_ENDPOINTS":
                endpoints = value
            elif name == "export HOLDFAST_LAB":
                return Cluster(value, endpoints, end)
    end()
    raise RuntimeError(f"the lab did not start:\n{output}")


def _call(url: str, path: str, body: str | None = None) -> dict[str, Any]:
    __tracebackhide__ = True
    try:
        # Unlike urllib, this ignores the proxy of the environment.
        with closing(http.client.HTTPConnection(urlsplit(url).netloc)) as connection:
            connection.request("GET" if body is None else "POST", path, body and body.encode())
            fields: dict[str, Any] = json.load(connection.getresponse())
    except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
        remedy = "start a new one, and unset HOLDFAST_LAB if it is outdated"
        raise ConnectionError(f"the lab at {url} has ended ({error}); {remedy}") from None
    if "error" in fields:
        raise ValueError(fields["error"])
    return fields


def _duration(seconds: float | timedelta) -> str:
    if isinstance(seconds, timedelta):
        seconds = seconds.total_seconds()
    return f"{round(seconds * 1000)}ms"
