"""The connection to dockerd. tests/e2e/test_docker.py tests the responses of a real dockerd."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from weaveipam.integrations.docker.engine import Engine
from weaveipam.integrations.docker.errors import EngineError


async def test_only_connect_opens_a_connection(tmp_path: Path) -> None:
    """If dockerd closes the connection as it stops, a release must not make systemd start it again."""
    connections = []

    async def answer_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n[]")
        writer.close()

    socket, pidfile = tmp_path / "s", tmp_path / "pid"
    pidfile.touch()
    async with (
        await asyncio.start_unix_server(answer_once, socket),
        aclosing(Engine(socket, pidfile)) as engine,
    ):
        await engine.connect()
        with pytest.raises(EngineError):
            await engine.networks()
        assert len(connections) == 1

        await engine.connect()
        assert len(connections) == 2
