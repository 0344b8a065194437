"""The routes that change pools, on a real unix socket, with a double for the node."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import aiohttp
import pytest

from ring.ring import Peer
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList, PoolUse
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Pool

TABLE = {"name": "p", "network": "red", "ranges": ["10.0.0.0/24"], "disabled": True, "labels": {"a": "b"}}
HELD = parse_pool(TABLE)


@dataclass
class Daemon:
    """Has one pool, and records the requested changes."""

    asked: list[ChangePool] = field(default_factory=list)
    held: Pool = HELD
    cluster: str = "00000000000000c1"
    """Empty: it is in none yet."""

    async def ask(self, request: Request) -> Response:
        """Accepts all changes, except a second pool with the same name."""
        if isinstance(request, GetPools):
            return PoolList((PoolUse(self.held, 254, 254, 0, 0, 0),) if self.cluster else ())
        if isinstance(request, GetStatus):
            why = "" if self.cluster else "listening"
            return Status(Peer("a", 1), not why, "", why, self.cluster, 1, 1, (), 0, 0, (), "1")
        assert isinstance(request, ChangePool)
        self.asked.append(request)
        if (
            request.base is None
            and request.name == self.held.name
            and request.wanted not in (None, self.held)
        ):
            return Refusal(Reason.CONFLICT, f"there is another pool {request.name} already")
        return PoolChanged(request.wanted)


@pytest.fixture
async def daemon() -> Daemon:
    """A daemon without requests so far."""
    return Daemon()


@pytest.mark.parametrize(
    ("method", "path", "body", "base", "wanted"),
    [
        ("POST", "", {"name": "q", "ranges": ["::1"], "vlan": None}, None, {"name": "q", "ranges": ["::1"]}),
        ("PUT", "/p", {"ranges": ["10.0.1.0/24"]}, HELD, {**TABLE, "ranges": ["10.0.1.0/24"], "labels": {}}),
        ("PUT", "/p?drain=true", {**TABLE, "disabled": False}, HELD, {**TABLE, "disabled": False}),
        ("PATCH", "/p", {"labels": {"c": ""}}, HELD, {**TABLE, "labels": {"a": "b", "c": ""}}),
        ("PATCH", "/p?wait=3", {"name": "p", "labels": None}, HELD, {**TABLE, "labels": {}}),
        ("PATCH", "/p", {"limit": 7, "disabled": False}, HELD, {**TABLE, "limit": 7, "disabled": False}),
        ("POST", "/p/enable", None, HELD, {**TABLE, "disabled": False}),
        ("DELETE", "/p", None, HELD, None),
        ("DELETE", "/q", None, None, None),
    ],
)
async def test_a_request_is_a_change(
    daemon: Daemon,
    client: aiohttp.ClientSession,
    method: str,
    path: str,
    body: Any,
    base: Any,
    wanted: dict[str, Any] | None,
) -> None:
    """A change request includes the current pool, so that it cannot undo concurrent changes."""
    async with client.request(method, f"/v1/pools{path}", json=body) as response:
        assert 200 == response.status, await response.text()

    (asked,) = daemon.asked
    assert base == asked.base
    assert (None if wanted is None else parse_pool(wanted)) == asked.wanted
    assert ("drain" in path) == asked.drain
    assert 0 <= (3.0 if "wait" in path else 8.0) - asked.wait_s < 1, "less the time to catch up"


@pytest.mark.parametrize(("more", "status"), [({}, 200), ({"gateway": "10.0.0.1"}, 409), ({"limit": 7}, 409)])
async def test_creating_the_same_pool_again_is_no_error(
    daemon: Daemon, client: aiohttp.ClientSession, more: dict[str, Any], status: int
) -> None:
    """Creating a pool is idempotent, even if a release without default gateways created it without one."""
    daemon.held = parse_pool({**TABLE, "gateway": "none"})
    async with client.post("/v1/pools", json={**TABLE, **more}) as response:
        assert status == response.status
        assert (status == 200) == ("pool" in await response.json())


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "said"),
    [
        ("POST", "", {"name": "q", "ranges": ["x"], "limit": 0}, 400, "limit: expected"),
        ("POST", "", [], 400, "the body: expected an object"),
        ("PUT", "/p", {"name": "q", "ranges": ["10.0.0.0/24"]}, 400, "you cannot rename pool p"),
        ("PUT", "/q", {"ranges": ["10.0.0.0/24"]}, 404, "there is no pool q"),
        ("PATCH", "/q", {"limit": 7}, 404, "there is no pool q"),
        ("PATCH", "/p", {"limt": 7}, 400, "did you mean limit?"),
        ("PATCH", "/p?drain=1", {"limit": 7}, 400, "drain: expected true or false"),
        ("PATCH", "/p?wait=-1", {"limit": 7}, 400, "wait: expected 0 to 86400 seconds"),
    ],
)
async def test_invalid_settings_are_refused(
    daemon: Daemon,
    client: aiohttp.ClientSession,
    method: str,
    path: str,
    body: Any,
    status: int,
    said: str,
) -> None:
    """An invalid setting is rejected with a message that names it, and nothing is changed."""
    async with client.request(method, f"/v1/pools{path}", json=body) as response:
        assert status == response.status
        assert said in (await response.json())["detail"]
    assert [] == daemon.asked


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [("PATCH", "/p", {"limit": 7}), ("PUT", "/p", TABLE), ("POST", "/p/enable", None)],
)
async def test_a_daemon_without_a_cluster_is_not_ready(
    daemon: Daemon, client: aiohttp.ClientSession, method: str, path: str, body: Any
) -> None:
    """
    A daemon without a cluster reports that it is not ready, rather than that the pool does not exist.

    It will have its configured pools in a few seconds.
    """
    daemon.cluster = ""
    async with client.request(method, f"/v1/pools{path}", json=body) as response:
        assert 503 == response.status
        assert "listening" == (await response.json())["detail"]
    assert [] == daemon.asked
