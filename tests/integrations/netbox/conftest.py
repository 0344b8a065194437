"""A NetBox test server for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from simulations.testbeds.netbox.server import TOKEN, NetBoxServer
from weaveipam.integrations.netbox.client import NetBox


@pytest.fixture
async def server() -> AsyncIterator[NetBoxServer]:
    """An empty NetBox."""
    async with NetBoxServer() as running:
        yield running


@pytest.fixture
async def netbox(server: NetBoxServer) -> AsyncIterator[NetBox]:
    """A client for the NetBox test server."""
    client = NetBox(server.url, lambda: TOKEN)
    yield client
    await client.aclose()
