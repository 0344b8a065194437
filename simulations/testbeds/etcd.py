"""Reads and restores Kubernetes objects through etcd's JSON gateway. Keys and values stay in base64."""

from __future__ import annotations

import http.client
import json
from base64 import b64encode
from collections.abc import Mapping
from contextlib import closing
from typing import Any

_OBJECTS = {"key": b64encode(b"/registry/").decode(), "range_end": b64encode(b"/registry0").decode()}
"""The range of the keys of Kubernetes objects. The API server crashes if its compactor's key is deleted."""
_OPERATIONS_MAX = 128
"""The default limit of etcd for one transaction."""


def read_keys(port: int) -> dict[str, str]:
    """Returns the key and value of every object, starting with the most recently created one."""
    response = _call(port, "range", {**_OBJECTS, "sort_order": "DESCEND", "sort_target": "CREATE"})
    return {entry["key"]: entry.get("value", "") for entry in response["kvs"]}


def restore_keys(port: int, saved: Mapping[str, str]) -> None:
    """Undoes all changes since `read_keys` returned `saved`. Watchers see ordinary writes and deletions."""
    present = read_keys(port)
    operations = [{"request_delete_range": {"key": key}} for key in present if key not in saved]
    operations += (
        {"request_put": {"key": key, "value": value}} for key, value in saved.items() - present.items()
    )
    for start in range(0, len(operations), _OPERATIONS_MAX):
        _call(port, "txn", {"success": operations[start : start + _OPERATIONS_MAX]})


def _call(port: int, method: str, request: object) -> Any:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", f"/v3/kv/{method}", json.dumps(request))
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise OSError(f"etcd rejected the request {method}: {response.read().decode()}")
        return json.load(response)
