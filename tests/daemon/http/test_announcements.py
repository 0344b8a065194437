"""The route for Service addresses, on a daemon without Kubernetes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from weaveipam.daemon.http.announcements import routes
from weaveipam.daemon.http.application import convert_errors

PATH = "/v1/announcements"


@pytest.fixture
async def asker() -> AsyncIterator[Any]:
    """A client of the route."""
    api = web.Application(middlewares=[convert_errors])
    api.add_routes(routes())
    async with TestClient(TestServer(api)) as made:
        yield made


@pytest.mark.parametrize("links", ["none", "10.0.0.0/24,fd00::/64;10.1.0.0/24"])
async def test_there_are_no_services(asker: Any, links: str) -> None:
    """Without Kubernetes, the response lists no addresses, explains why, and never changes."""
    first = await (await asker.get(PATH, params={"links": links})).json()
    second = await (await asker.get(PATH, params={"after": first["version"], "wait": "0.01"})).json()

    assert ([], True, True) == (first["addresses"], first["known"], "--kubernetes" in first["why"])
    assert first == second


async def test_wrong_links(asker: Any) -> None:
    """An invalid `links` parameter is rejected with an error that quotes its value."""
    response = await asker.get(PATH, params={"links": "eth0"})

    assert (400, True) == (response.status, "eth0" in (await response.json())["detail"])


@pytest.mark.parametrize(("body", "status"), [("{}", 200), ("[", 400), ('{"gateways": ["x"]}', 400)])
async def test_reports(asker: Any, body: str, status: int) -> None:
    """A posted report is accepted only if it can be parsed."""
    assert status == (await asker.post(PATH, data=body)).status
