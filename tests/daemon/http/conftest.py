"""A client of the API that a test module serves as `daemon`, on a real unix socket."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from weaveipam.daemon.http.application import application, serve
from weaveipam.daemon.http.routes import CHANGE_WAITER


@pytest.fixture
async def client(daemon: Any, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """An HTTP client of the served API."""
    listening = socket.socket(socket.AF_UNIX)
    listening.bind(str(tmp_path / "api.sock"))
    api = application(daemon.ask, _metrics)
    if hasattr(daemon, "wait_for_change"):
        api[CHANGE_WAITER] = daemon.wait_for_change
    runner = await serve(api, [listening])
    connector = aiohttp.UnixConnector(str(tmp_path / "api.sock"))
    async with aiohttp.ClientSession("http://daemon", connector=connector) as session:
        yield session
    await runner.cleanup()


async def _metrics() -> bytes:
    return b""
