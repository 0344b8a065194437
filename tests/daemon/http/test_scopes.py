"""Every operation of `openapi.json`, with each scope."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.openapi import DOCUMENT
from support.tls_daemon import tls_daemon
from weaveipam.client.errors import RefusedError
from weaveipam.client.sync_transport import Transport
from weaveipam.daemon.http.operations import OPERATIONS


def outcome(client: Transport, method: str, target: str) -> str:
    """Returns `open`, or the reason for the rejection. An unknown parameter prevents any side effect."""
    try:
        client.fetch(f"{target}other=1") if method == "get" else client.ask(
            method.upper(), f"{target}other=1"
        )
    except RefusedError as error:
        return "open" if "other: unknown parameter" in error.detail else error.reason
    return "open"


@pytest.mark.slow
def test_each_operation_is_closed_unless_it_is_opened(tmp_path: Path) -> None:
    """A read scope allows only GET, and a pool scope adds the allocation routes. `http.token` allows all."""
    with tls_daemon(tmp_path) as port:
        everything = (tmp_path / "data/http.token").read_text().strip()
        tokens = {"read": port.token("r"), "allocate": port.token("w", "a"), "all": everything, "none": "x"}
        clients = {scope: Transport(port.endpoint(token)) for scope, token in tokens.items()}
        for path, methods in DOCUMENT["paths"].items():
            for method, operation in methods.items():
                scopes, target = operation.get("x-scopes", []), re.sub(r"\{.*?\}", "x", path) + "?"
                expected = {scope: "open" if scope in {"all", *scopes} else "forbidden" for scope in tokens}
                if OPERATIONS[operation["operationId"]].is_local:
                    expected = dict.fromkeys(tokens, "not-found")

                found = {scope: outcome(client, method, target) for scope, client in clients.items()}

                assert found == expected | {"none": "unauthorized"}, (method, path)
                if scopes and method != "get":
                    assert scopes == ["allocate"]
                    assert re.match(r"/v1/(allocations|cluster/allocations|cluster/keys)", path)
