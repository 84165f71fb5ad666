"""A small etcd client for the recipes. It uses the JSON gateway and only the standard library."""
import base64
import http.client
import json
import os
import threading
import time
import urllib.error
import urllib.request

ENDPOINTS = os.environ.get("ETCDCTL_ENDPOINTS", "http://127.0.0.1:2379").split(",")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def decode(text):
    return base64.b64decode(text).decode()


def open_call(path, body, timeout=None):
    """Sends a request to the first endpoint that accepts connections. A request that was sent is not repeated."""
    for number, endpoint in enumerate(ENDPOINTS, 1):
        try:
            return urllib.request.urlopen(f"{endpoint}/v3/{path}", json.dumps(body).encode(), timeout)
        except urllib.error.URLError as error:
            if number == len(ENDPOINTS) or not isinstance(error.reason, ConnectionRefusedError):
                raise


def call(path, body, timeout=None):
    with open_call(path, body, timeout) as response:
        return json.load(response)


def prefix_range(prefix):
    """The range of all keys that begin with an ASCII prefix."""
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def read(prefix):
    """All keys with a prefix and their values, and the revision at which they were read."""
    response = call("kv/range", prefix_range(prefix))
    pairs = {decode(kv["key"]): decode(kv.get("value", "")) for kv in response.get("kvs", [])}
    return pairs, int(response["header"]["revision"])


def watch(prefix, revision):
    """Yields the type and key of each change from a revision on. Reconnects without missing a change."""
    while True:
        create = {**prefix_range(prefix), "start_revision": revision, "progress_notify": True}
        try:
            # With progress_notify, a member sends a message at least every ten minutes.
            with open_call("watch", {"create_request": create}, timeout=900) as lines:
                for line in lines:
                    result = json.loads(line)["result"]
                    if result.get("canceled"):
                        raise LookupError("the missed changes are compacted: read all keys again")
                    for event in result.get("events", []):
                        revision = int(event["kv"]["mod_revision"]) + 1
                        yield event.get("type", "PUT"), decode(event["kv"]["key"])
        except (OSError, http.client.HTTPException):
            time.sleep(0.2)


class Session:
    """A lease that is kept alive. Once `lost` is set, the keys attached to the lease may be deleted at any moment."""

    def __init__(self, ttl=60):
        sent = time.monotonic()
        self.ttl, self.lost = ttl, threading.Event()
        self.lease = call("lease/grant", {"TTL": ttl})["ID"]
        threading.Thread(target=self._renew, args=(sent + ttl,), daemon=True).start()

    def _renew(self, end):
        while not self.lost.wait(self.ttl / 20) and (left := end - time.monotonic()) > 0:
            sent = time.monotonic()
            try:
                response = call("lease/keepalive", {"ID": self.lease}, timeout=left)
                end = sent + int(response["result"].get("TTL", 0))
            except (OSError, http.client.HTTPException):
                pass  # Tries again until the lease expires.
        self.lost.set()

    def close(self):
        self.lost.set()
        call("lease/revoke", {"ID": self.lease})
