"""A client of the API server, and Kubernetes objects as YAML."""

import http.client
import json
import ssl
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

from .commands import Failure, require

# Only the first node runs an API server, which keeps the check light.
API_NODE = "node1"
API_ENDPOINT = "10.0.0.1:6443"

Object = dict[str, Any]


class Api:
    """One connection with an administrator's rights, for one thread. It reconnects after an error."""

    def __init__(self, pki: Path) -> None:
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        # kubeadm issues this certificate on each node, for the group kubeadm:cluster-admins.
        context.load_cert_chain(pki / "apiserver-kubelet-client.crt", pki / "apiserver-kubelet-client.key")
        self.connection = http.client.HTTPSConnection(API_ENDPOINT, context=context, timeout=10)

    def request(self, method: str, path: str, body: Object | None = None, allowed_error: int | None = None) -> Object:
        headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        try:
            self.connection.request(method, f"/api/v1/{path}", json.dumps(body) if body else None, headers)
            response = self.connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise Failure(f"{method} {path}: {error}") from error

        require(response.status < 300 or response.status == allowed_error, f"{method} {path}: {text}")
        return dict(json.loads(text))


def from_yaml(text: str) -> Object:
    return dict(yaml.safe_load(text))


def to_yaml(*documents: Object) -> str:
    return str(yaml.safe_dump_all(documents))
