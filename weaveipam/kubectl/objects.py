"""Lists objects for the commands that change a cluster, which must not act on incomplete information."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

from weaveipam.kubectl.invocation import Invocation, PluginError, capture
from weaveipam.kubectl.preflight.reader import Object


class KubectlError(PluginError):
    """kubectl, or the command that it ran in a pod, has exited with the status `returncode`."""

    def __init__(self, message: str, returncode: int) -> None:
        super().__init__(message)
        self.returncode = returncode


def read_json(command: list[str], purpose: str, timeout_s: float | None = None, stdin: bytes = b"") -> Any:
    """Returns the decoded output of kubectl. If it fails, raises PluginError with "cannot PURPOSE"."""
    try:
        result = capture(command, timeout_s, subprocess.PIPE, stdin)
    except subprocess.TimeoutExpired:
        raise PluginError(f"cannot {purpose}: no response within {timeout_s:g} s") from None
    if result.returncode != 0:
        error = result.stderr.decode(errors="replace").strip()
        raise KubectlError(f"cannot {purpose}: {error}", result.returncode)
    return json.loads(result.stdout)


def list_objects(invocation: Invocation, path: str, **selectors: str) -> Iterator[Object]:
    """Yields the objects at an API path, and keeps only one page of them in memory. Raises PluginError."""
    query = {**selectors, "limit": "500"}
    while True:
        page = read_json(invocation.kubectl("get", f"--raw={path}?{urlencode(query)}"), f"list {path}")
        for item in page["items"]:
            yield {"apiVersion": page["apiVersion"], "kind": page["kind"].removesuffix("List"), **item}
        query["continue"] = page["metadata"].get("continue", "")
        if not query["continue"]:
            return


def qualified_name(item: Object) -> str:
    """Returns an object's `NAMESPACE/NAME`."""
    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"


def status_condition(item: Object, name: str) -> Object:
    """Returns an object's condition of this type, or an empty one."""
    return next((entry for entry in item["status"].get("conditions", ()) if entry["type"] == name), {})


def status_addresses(service: Object) -> list[str]:
    """Returns the addresses and hostnames in a Service's status."""
    return [entry.get("ip") or entry.get("hostname", "") for entry in status_ingress(service)]


def status_ingress(service: Object) -> list[Object]:
    """Returns the entries in a Service's load balancer status."""
    return list(service["status"].get("loadBalancer", {}).get("ingress", ()))
