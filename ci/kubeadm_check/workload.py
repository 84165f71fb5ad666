"""Clients that write through the API server, and the checks that their writes are kept."""

import base64
import itertools
import json
import threading
import time
from pathlib import Path

from .api import Api, Object
from .commands import Failure, require, wait_until
from .node import Node

CONFIG_MAPS = "namespaces/default/configmaps"
KEY_PREFIX = "/registry/configmaps/default/"
WRITER_COUNT = 4
PAUSE_S = 0.2


class Workload:
    def __init__(self, pki: Path) -> None:
        self.pki = pki
        self.pause_s = PAUSE_S
        # The revision of each object whose creation the API server has acknowledged, by name.
        self.acknowledged: dict[str, int] = {}
        self.checked_count = 0
        # The first hash that a member reported for a revision. All members of both programs must repeat it.
        self.hashes: dict[int, int] = {}
        self.comparison_count = 0
        # The IDs of the cluster and the member, by node.
        self.identities: dict[str, tuple[int, int]] = {}

        for writer in range(WRITER_COUNT):
            threading.Thread(target=self.write_forever, args=[writer], daemon=True).start()

    def write_forever(self, writer: int) -> None:
        api = Api(self.pki)
        for number in itertools.count():
            name = f"object-{writer}-{number}"
            try:
                created = api.request("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": content_of(name)})
            except Failure:
                # The object may exist or not, so the checks ignore it.
                time.sleep(PAUSE_S)
                continue
            self.acknowledged[name] = int(created["metadata"]["resourceVersion"])
            time.sleep(self.pause_s)

    def wait_for_writes(self, count: int) -> None:
        goal = len(self.acknowledged) + count
        wait_until(f"{count} more writes are acknowledged", lambda: len(self.acknowledged) >= goal)

    def compact(self, node: Node) -> None:
        """Compacts up to the last check. That changes the hashes of all revisions."""
        node.client("etcdctl", "compact", "--physical", str(max(self.hashes)))
        self.hashes.clear()

    def check(self, nodes: list[Node]) -> None:
        self.wait_for_writes(20)
        expected = self.acknowledged.copy()

        for node in nodes:
            self.check_member(node, expected)
            for revision in {*self.hashes, max(expected.values())}:
                self.check_hash(node, revision)

        items = Api(self.pki).request("GET", CONFIG_MAPS)["items"]
        contents = {item["metadata"]["name"]: item["data"] for item in items}
        wrong = [name for name in expected if contents.get(name) != content_of(name)]
        require(not wrong, f"the API server lacks or has changed {len(wrong)} objects, such as {wrong[:3]}")
        self.checked_count = len(expected)

    def check_member(self, node: Node, expected: dict[str, int]) -> None:
        """Reads from the member itself, because the API server's cache could hide a loss."""
        response = json.loads(node.client("etcdctl", "get", "--prefix", KEY_PREFIX, "--keys-only", "--write-out=json"))
        revisions = {base64.b64decode(kv["key"]).decode(): kv["mod_revision"] for kv in response.get("kvs", [])}
        lost = [name for name, revision in expected.items() if revisions.get(KEY_PREFIX + name) != revision]
        require(not lost, f"{node.name} has lost {len(lost)} objects or their revisions, such as {lost[:3]}")

        identity = (response["header"]["cluster_id"], response["header"]["member_id"])
        require(self.identities.setdefault(node.name, identity) == identity, f"the IDs of {node.name} have changed")

    def check_hash(self, node: Node, revision: int) -> None:
        response = json.loads(node.client("etcdctl", "endpoint", "hashkv", f"--rev={revision}", "--write-out=json"))
        got = response[0]["HashKV"]["hash"]
        if revision in self.hashes:
            self.comparison_count += 1
        expected = self.hashes.setdefault(revision, got)
        require(got == expected, f"{node.name} has the hash {got} at revision {revision}, expected {expected}")


def content_of(name: str) -> Object:
    return {"text": name * 20}
