"""A real daemon for tests of commands."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.lone_daemon import lone_daemon


@pytest.fixture
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The socket of a running daemon with 254 addresses in pool p."""
    with lone_daemon(tmp_path_factory.mktemp("agent"), "p=10.32.0.0/24") as daemon:
        daemon.ask("POST", "/v1/allocations", {"key": "first", "durable": False})
        yield daemon.socket
