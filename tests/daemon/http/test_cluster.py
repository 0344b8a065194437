"""The HTTP routes for the whole cluster, with a double for the node."""

from __future__ import annotations

from typing import Any

import aiohttp
import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    GetReport,
    MemberReport,
    MemberResponse,
    MemberResponses,
    PoolCount,
    SilentMember,
)
from weaveipam.core.protocol.values import Allocation, Assigned, MemberState

PEERS = [Peer(f"n{index}", 1) for index in range(20)]


class Daemon:
    """A member of a cluster in which each member has allocated one address, and `n3` has a second page."""

    def __init__(self) -> None:
        self.gone = ""
        """The member that is forgotten while the others are being listed."""
        self.fails = ""
        """A member whose answer is a bug."""

    async def ask(self, request: Request) -> Response:
        """Returns the response for this class of request."""
        match request:
            case GetAllocations():
                return Allocations(())
            case AskMembers(None):
                return MemberResponses(
                    (), tuple(SilentMember(peer, MemberState.ALIVE, 1.0) for peer in PEERS)
                )
            case AskMembers(GetAllocations(), (name,)) if name == self.gone:
                return Refusal(Reason.NOT_FOUND, f"there is no member {name}")
            case AskMembers(GetAllocations(), (name,)) if name == self.fails:
                raise RuntimeError("planted")
            case AskMembers(GetAllocations(after=None), ("n3",)):
                page = Allocations((_allocation("first"),), more=True)
                return MemberResponses((MemberResponse(PEERS[3], page),), ())
            case AskMembers(GetAllocations(after=after), (name,)):
                assert after in {None, ("default", "first")}
                return MemberResponses(
                    (MemberResponse(Peer(name, 1), Allocations((_allocation(name),))),), ()
                )
            case GetReport():
                return _report(owned=0)
            case AskMembers(GetReport()):
                return MemberResponses(
                    tuple(MemberResponse(peer, _report(owned=129)) for peer in PEERS[:2]), ()
                )
            case _:
                raise AssertionError(request)


def _allocation(key: str) -> Allocation:
    return Allocation(key, "default", (Assigned("p", Family.V4, Range(1, 2), 24, None),), durable=False)


def _report(owned: int) -> MemberReport:
    return MemberReport("1", "ready", "", (PoolCount("p", Family.V4, 256, owned, 1, 0, owned - 1),))


@pytest.fixture
def daemon() -> Daemon:
    """A double for the node."""
    return Daemon()


async def ask(client: aiohttp.ClientSession, path: str) -> Any:
    """Returns the response document for a request."""
    async with client.get(f"/v1/cluster/{path}") as answer:
        return await answer.json(content_type=None)


async def test_all_members_are_listed(client: aiohttp.ClientSession, daemon: Daemon) -> None:
    """The response lists all members, and reports any that become unreachable after it has started."""
    daemon.gone = "n18"

    document = await ask(client, "allocations")

    assert [found["key"] for found in document["allocations"]] == [
        *("n0", "n1", "n2", "first"),
        *(peer.name for peer in PEERS[3:] if peer.name != "n18"),
    ]
    assert [(other["name"], other["why"]) for other in document["unanswered"]] == [
        ("n18", "there is no member n18")
    ]


async def test_an_unknown_member_is_refused(client: aiohttp.ClientSession, daemon: Daemon) -> None:
    """An unknown member is rejected with an error status, because the response has not started yet."""
    daemon.gone = "nope"

    assert (await ask(client, "allocations?node=nope"))["type"] == "not-found"


async def test_an_answer_with_an_error_ends(client: aiohttp.ClientSession, daemon: Daemon) -> None:
    """If the daemon fails after the response has started, the client can detect that it is incomplete."""
    daemon.fails = "n18"

    with pytest.raises(aiohttp.ClientPayloadError):
        await ask(client, "allocations")


async def test_addresses_in_transfer_are_not_missing(client: aiohttp.ClientSession) -> None:
    """Addresses that two members both count during a transfer do not distort the unreachable count."""
    (pool,) = (await ask(client, "pools"))["pools"]

    assert sum(node["owned"] for node in pool["nodes"]) == pool["size"] + 2
    assert pool["unreachable"] == 0


@pytest.mark.parametrize("name", ["pool", "network", "namespace", "range"])
async def test_long_parameters_are_refused(client: aiohttp.ClientSession, name: str) -> None:
    """Overlong parameters are rejected, because other members could not decode them."""
    document = await ask(client, f"allocations?{name}={'x' * 5000}")

    assert (document["type"], document["detail"].partition(":")[0]) == ("invalid", name)


async def test_a_search_filters_for_members_that_ignore_it(client: aiohttp.ClientSession) -> None:
    """The members of 0.13.0 send all their allocations, like the double."""
    document = await ask(client, "allocations?search=FIR")

    assert ["first"] == [allocation["key"] for allocation in document["allocations"]]
