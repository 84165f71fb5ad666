"""A cluster of real processes, of Holdfast or of etcd. By default, they listen on the loopback interface."""

import base64
import http.client
import json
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
        self.members = list(range(size))
        self.client_ports = [free_port() for _ in self.members]
        self.peer_urls = [f"http://{self.host(member)}:{free_port()}" for member in self.members]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.extra_flags: dict[int, list[str]] = {}
        self.grows = False

    def directory(self, member: int) -> Path:
        return self.folder / f"m{member}"

    def host(self, member: int) -> str:
        return "127.0.0.1"

    def url(self, member: int) -> str:
        return f"http://{self.host(member)}:{self.client_ports[member]}"

    def listen_peer_url(self, member: int) -> str:
        return self.peer_urls[member]

    def identity_flags(self, member: int) -> list[str]:
        known_urls = self.peer_urls[: member + 1] if self.grows else self.peer_urls
        initial = ",".join(f"m{other}={url}" for other, url in enumerate(known_urls))
        return [
            f"--name=m{member}",
            f"--data-dir={self.directory(member)}",
            f"--initial-advertise-peer-urls={self.peer_urls[member]}",
            f"--initial-cluster={initial}",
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

    def add(self, member: int) -> None:
        """Lets the next member join a cluster that grows."""
        time.sleep(HEALTHY_S)
        peer_urls = f"--peer-urls={self.peer_urls[member]}"
        self.run_tool("ctl", "--endpoints", self.url(0), "member", "add", f"m{member}", peer_urls)

        self.extra_flags[member] = ["--initial-cluster-state=existing"]
        self.start(member)
        self.put(member, b"joined")

    def kill(self, *members: int) -> None:
        processes = [self.processes.pop(member) for member in members if member in self.processes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def run_tool(self, suffix: str, *arguments: str) -> None:
        subprocess.run([self.product.tool(suffix), *arguments], check=True, capture_output=True, timeout=60, env={})

    def call(self, member: int, method: str, key: bytes, timeout_s: float = 2) -> dict[str, Any] | None:
        return self.post(member, f"kv/{method}", {"key": base64.b64encode(key).decode()}, timeout_s)

    def post(self, member: int, path: str, request: dict[str, str], timeout_s: float) -> dict[str, Any] | None:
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
