"""Runs the daemon's asynchronous tests on both event loops that it supports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
import uvloop


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Runs asynchronous tests on asyncio and uvloop, but those of HTTP and Kubernetes on asyncio only."""
    del config
    if item.path.parent.name not in {"daemon", "storage", "transport"}:
        return {"asyncio": asyncio.new_event_loop}
    return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
