"""A cluster of real processes, of Holdfast or of etcd. By default, they listen on the loopback interface."""

import base64
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# Below the ports that the kernel gives to outgoing connections.
PORTS = iter(range(24000, 27000))
START_S = 40
# Members refuse an addition until they have been connected for five seconds.
HEALTHY_S = 7


@dataclass(frozen=True)
class Product:
    name: str
    server: Path

    def tool(self, suffix: str) -> Path:
        """The path of the client (`ctl`), or of the offline tool (`utl`)."""
        return self.server.with_name(self.server.name + suffix)


def free_port() -> int:
    for port in PORTS:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise RuntimeError("no port is free")


def wait_for(seconds: float, condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True


class Cluster:
    def __init__(self, product: Product, folder: Path, size: int) -> None:
        self.product = product
        self.folder = folder
        self.members: list[int] = []
        self.client_ports: list[int] = []
        self.peer_urls: list[str] = []
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.common_flags: tuple[str, ...] = ()
        self.extra_flags: dict[int, list[str]] = {}
        # The other members join later.
        self.founder_count = size
        self.members_file: Path | None = None

        for _ in range(size):
            self.new_member()

    def new_member(self) -> int:
        """Chooses the ports of another member, without adding or starting it."""
        member = len(self.members)
        self.members.append(member)
        self.client_ports.append(free_port())
        self.peer_urls.append(f"http://{self.host(member)}:{free_port()}")
        return member

    def directory(self, member: int) -> Path:
        return self.folder / f"m{member}"

    def host(self, member: int) -> str:
        return "127.0.0.1"

    def url(self, member: int) -> str:
        return f"http://{self.host(member)}:{self.client_ports[member]}"

    def listen_peer_url(self, member: int) -> str:
        return self.peer_urls[member]

    def list_in_file(self, *members: int) -> None:
        """Writes the hosts to a file, which members that start from now on follow."""
        self.members_file = self.folder / "hosts"
        draft = self.folder / "hosts.new"
        draft.write_text("".join(f"m{member}={self.peer_urls[member]}\n" for member in members))
        draft.replace(self.members_file)

    def identity_flags(self, member: int) -> list[str]:
        known_urls = self.peer_urls[: max(member + 1, self.founder_count)]
        initial = ",".join(f"m{other}={url}" for other, url in enumerate(known_urls))
        return [
            f"--name=m{member}",
            f"--data-dir={self.directory(member)}",
            f"--initial-advertise-peer-urls={self.peer_urls[member]}",
            f"--members-file={self.members_file}" if self.members_file else f"--initial-cluster={initial}",
        ]

    def is_running(self, member: int) -> bool:
        return member in self.processes and self.processes[member].poll() is None

    def command(self, member: int) -> list[str]:
        return [
            str(self.product.server),
            *self.identity_flags(member),
            f"--listen-peer-urls={self.listen_peer_url(member)}",
            f"--listen-client-urls={self.url(member)}",
            f"--advertise-client-urls={self.url(member)}",
            *self.common_flags,
            *self.extra_flags.get(member, []),
        ]

    def start(self, *members: int) -> None:
        for member in (member for member in members if not self.is_running(member)):
            with (self.folder / f"m{member}.log").open("a") as log:
                self.processes[member] = subprocess.Popen(self.command(member), stdout=log, stderr=log, env={})

    def start_all(self) -> None:
        self.start(*self.members)
        for member in self.members:
            self.put(member, b"started")
        # The members finish their own writes, and learn of each other's.
        time.sleep(2)

    def add(self, member: int, *options: str) -> None:
        """Adds the next member with these options of `member add`, and starts it."""
        time.sleep(HEALTHY_S)
        peer_urls = f"--peer-urls={self.peer_urls[member]}"
        self.run_tool("ctl", "--endpoints", self.url(0), "member", "add", f"m{member}", peer_urls, *options)

        self.extra_flags[member] = ["--initial-cluster-state=existing"]
        self.start(member)

    def kill(self, *members: int) -> None:
        processes = [self.processes.pop(member) for member in members if member in self.processes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def shut_down(self, member: int) -> None:
        self.processes[member].terminate()
        self.processes[member].wait(START_S)

    def copy(self, member: int, target: Path) -> None:
        """Copies the files of one instant, as a snapshot of a volume does."""
        if not self.is_running(member):
            shutil.copytree(self.directory(member), target)
            return

        process = self.processes[member]
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        shutil.copytree(self.directory(member), target)
        process.send_signal(signal.SIGCONT)

    def wipe(self, *members: int) -> None:
        for member in members:
            shutil.rmtree(self.directory(member))

    def run_tool(self, suffix: str, *arguments: str) -> None:
        subprocess.run([self.product.tool(suffix), *arguments], check=True, capture_output=True, timeout=60, env={})

    def call(self, member: int, method: str, key: bytes, timeout_s: float = 2) -> dict[str, Any] | None:
        return self.post(member, f"kv/{method}", {"key": base64.b64encode(key).decode()}, timeout_s)

    def post(self, member: int, path: str, request: dict[str, object], timeout_s: float) -> dict[str, Any] | None:
        """Returns None unless the request succeeds."""
        connection = http.client.HTTPConnection(self.host(member), self.client_ports[member], timeout=timeout_s)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(request))
            response = connection.getresponse()
            return dict(json.load(response)) if response.status == http.client.OK else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def put(self, member: int, key: bytes) -> None:
        """Writes a key as soon as the member has a leader."""
        if not wait_for(START_S, lambda: self.call(member, "range", key) and self.call(member, "put", key)):
            raise RuntimeError(f"m{member} of {self.product.name} accepts no write")

    def has_key(self, member: int, key: bytes) -> bool | None:
        """The result of a linearizable read, or None if that fails."""
        response = self.call(member, "range", key)
        return None if response is None else "kvs" in response

    def has_applied(self, member: int, key: bytes) -> bool:
        """The result of a serializable read, which a learner serves too."""
        request = {"key": base64.b64encode(key).decode(), "serializable": True}
        return "kvs" in (self.post(member, "kv/range", request, 2) or {})

    def leader(self) -> int:
        for member in self.members:
            status = self.post(member, "maintenance/status", {}, START_S)
            if status and status.get("leader") == status["header"]["member_id"]:
                return member
        raise RuntimeError(f"a healthy cluster of {self.product.name} has no leader")
