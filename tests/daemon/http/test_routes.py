"""The long poll for owners of addresses, on a real unix socket, with a double for the node."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace
from typing import Any

import aiohttp
import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.routing import GetRouting, MemberAddresses, RoutingView
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.routing.pods.owners import read

PROMPT_S = 10.0
"""Far longer than an answer takes, and far shorter than a client without news waits."""
LONG = "wait=60"


ANSWER = RoutingView(
    name="a",
    state="ready",
    known=True,
    pools=(Pool("p", "default", (PoolRange(Family.V4, Range(0, 256), 24, 1),)),),
    unrouted=(),
    members=(MemberAddresses("a", "192.0.2.1", ((Family.V4, Range(0, 256)),), ()),),
)


@dataclass
class Daemon:
    """A fake daemon that returns the response that a test has set."""

    response: Response = ANSWER
    asked: asyncio.Queue[Request] = field(default_factory=asyncio.Queue)
    busy: asyncio.Event = field(default_factory=asyncio.Event)
    """Whether its node always has inputs, or none."""

    async def ask(self, request: Request) -> Response:
        """Returns the current response."""
        self.asked.put_nowait(request)
        return self.response

    async def wait_for_change(self, *_watched: object) -> None:
        """Returns when the node had an input, as the driver does."""
        await self.busy.wait()


@pytest.fixture
async def daemon() -> Daemon:
    """A daemon without requests so far, which is busy."""
    busy = Daemon()
    busy.busy.set()
    return busy


async def ask(client: aiohttp.ClientSession, *parameters: str) -> Any:
    """Returns the response, which must arrive promptly."""
    async with asyncio.timeout(PROMPT_S), client.get("/v1/routes?" + "&".join(parameters)) as response:
        assert (200, "application/json") == (response.status, response.content_type)
        return await response.json()


async def test_a_first_request_is_answered_at_once(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """A request without a version, or with an outdated one, gets an immediate response."""
    answer = await ask(client, LONG)
    version = answer.pop("version")
    gateway = {"family": 4, "range": "0.0.0.0/24", "prefix_length": 24, "gateway": "0.0.0.1"}
    assert answer == {
        "name": "a",
        "state": "ready",
        "ready": True,
        "missing": [],
        "draining": [],
        "known": True,
        "pools": [
            {
                "name": "p",
                "network": "default",
                "ranges": [gateway],
                "masquerade": None,
                "services": None,
                "manual": False,
                "reserve": [],
            }
        ],
        "unrouted": {},
        "members": [{"name": "a", "host": "192.0.2.1", "owned": ["0.0.0.0/24"], "lent": []}],
    }
    again = await ask(client, LONG, "after=other", "pools=q,p,q")
    assert version == again["version"]
    assert "a" == read(again).owned[0].member, "the routes process understands it"
    assert GetRouting() == await daemon.asked.get()
    assert GetRouting(("p", "q")) == await daemon.asked.get()


@pytest.mark.slow
async def test_a_request_with_the_present_version_waits(
    daemon: Daemon, client: aiohttp.ClientSession
) -> None:
    """A request with the current version waits while the response stays the same, even across a restart."""
    version = (await ask(client))["version"]
    waiting = asyncio.ensure_future(ask(client, LONG, f"after={version}"))
    for answer in (ANSWER, replace(ANSWER)):
        daemon.response = answer
        for _ in range(2):
            await daemon.asked.get()
    assert not waiting.done()
    daemon.response = replace(ANSWER, state="leaving")
    told = await waiting
    assert ("leaving", False) == (told["state"], told["ready"])
    assert version != told["version"]


async def test_changes_list_only_the_members_that_differ(
    daemon: Daemon, client: aiohttp.ClientSession
) -> None:
    """A known position yields the changed members. Any other position or change yields the whole view."""

    async def changes(after: str = "unknown", wait: str = LONG) -> Any:
        async with (
            asyncio.timeout(PROMPT_S),
            client.get(f"/v1/routes/changes?{wait}&after={after}") as response,
        ):
            return await response.json()

    first = await changes()
    assert first == {"last": first["last"], "view": await ask(client), "removed": [], "added": []}
    assert {**first, "view": None} == await changes(first["last"], "wait=0")

    waiting = asyncio.ensure_future(changes(first["last"]))
    daemon.response = replace(ANSWER, members=(*ANSWER.members, MemberAddresses("b", None, (), ())))
    joined = await waiting
    entry: dict[str, object] = {"name": "b", "host": None, "owned": [], "lent": []}
    assert (None, [], [entry]) == (joined["view"], joined["removed"], joined["added"])
    assert joined == await changes(first["last"]), "a lost response can be requested again"

    daemon.response = ANSWER
    assert [entry] == (await changes(joined["last"]))["removed"]
    daemon.response = replace(ANSWER, state="leaving")
    assert await ask(client) == (await changes(joined["last"]))["view"]


async def test_an_idle_node_gets_no_requests(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """The long poll queries the node again only after the node has had an input."""
    version = (await ask(client))["version"]
    daemon.busy.clear()
    assert version == (await ask(client, f"after={version}", "wait=0.15"))["version"]
    assert daemon.asked.qsize() < 5, "one look of the first client, and one at each end of the wait"
    waiting = asyncio.ensure_future(ask(client, LONG, f"after={version}"))
    for _ in range(4):
        await daemon.asked.get()
    daemon.response = replace(ANSWER, state="leaving")
    daemon.busy.set()
    assert "leaving" == (await waiting)["state"]


async def test_a_wait_ends_with_the_same_answer(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """A long poll that times out returns the unchanged response, immediately for a wait of 0 seconds."""
    before = await ask(client)
    assert before == await ask(client, "wait=0.15", f"after={before['version']}")
    count = daemon.asked.qsize()
    assert before == await ask(client, "wait=0", f"after={before['version']}")
    assert count + 1 == daemon.asked.qsize()


async def test_waiting_requests_end_with_the_daemon(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """Long polls return immediately on shutdown, because the daemon waits for requests in progress."""
    version = (await ask(client))["version"]
    waiting = asyncio.ensure_future(client.get(f"/v1/routes?{LONG}&after={version}"))
    for _ in range(2):
        await daemon.asked.get()
    daemon.response = Refusal(Reason.NOT_READY, "the daemon is stopping")
    async with asyncio.timeout(PROMPT_S), await waiting as response:
        assert 503 == response.status


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ("wait=soon", "wait"),
        ("wait=-1", "wait"),
        ("wait=nan", "wait"),
        ("wait=3601", "wait"),
        ("pools=", "pool"),
        ("pools=p,,q", "pool"),
        ("pools=" + 64 * "p", "pool"),
        ("pool=p", "pool"),
        ("after=1&after=2", "after"),
    ],
)
async def test_invalid_parameters_are_refused(client: aiohttp.ClientSession, query: str, named: str) -> None:
    """An invalid parameter is rejected with a message that names it."""
    async with client.get(f"/v1/routes?{query}") as response:
        assert 400 == response.status
        assert (await response.json())["detail"].startswith(named)
