"""Runs the daemon's asynchronous tests on both event loops that it supports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
import uvloop


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Runs this directory's asynchronous tests on asyncio and uvloop, and subdirectories on asyncio only."""
    del config
    if item.path.parent.name != "daemon":
        return {"asyncio": asyncio.new_event_loop}
    return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
