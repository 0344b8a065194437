"""The client of the daemon for asyncio."""

from __future__ import annotations

import socket
from contextlib import aclosing
from pathlib import Path

import pytest

from support.broken_server import broken_server
from weaveipam.client.errors import UnreachableError
from weaveipam.client.internal_client import InternalClient


async def test_a_broken_connection_is_named(tmp_path: Path) -> None:
    """Wherever the connection breaks, the error names the socket."""
    path = str(tmp_path / "api.sock")
    listening = socket.create_server(path, family=socket.AF_UNIX)
    async with broken_server(listening) as server, aclosing(InternalClient(path)) as daemon:
        for _ in server.breaks():
            with pytest.raises(UnreachableError, match=r"cannot reach the daemon at .*api\.sock: \w"):
                await daemon.ask("GET", "/v1/status")
