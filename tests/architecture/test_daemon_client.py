"""Processes reach the daemon through the typed methods in `weaveipam/client/`."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[2] / "weaveipam"
MAY_NAME_ROUTES = (
    "client/",
    "daemon/http/",
    "cli/support_bundle.py",  # stores each response under its path
    "daemon/offline.py",  # makes the answers of a stopped daemon for a support bundle
)

pytestmark = pytest.mark.sources


def names_route(node: ast.AST) -> bool:
    """Whether a node is a path of the HTTP API, or an import of a function that builds one."""
    if isinstance(node, ast.ImportFrom) and node.module == "weaveipam.client.sync_transport":
        return any(alias.name in {"path_of", "target_of"} for alias in node.names)
    return isinstance(node, ast.Constant) and str(node.value).startswith("/v1/")


def test_only_the_client_knows_the_routes() -> None:
    """No other module writes a path of the daemon's HTTP API."""
    found = [
        str(path.relative_to(PACKAGE))
        for path in sorted(PACKAGE.rglob("*.py"))
        if not str(path.relative_to(PACKAGE)).startswith(MAY_NAME_ROUTES)
        and any(map(names_route, ast.walk(ast.parse(path.read_text()))))
    ]

    assert found == []
