"""Creating a pool on a free block of another pool, on a real unix socket, with a double for the node."""

from __future__ import annotations

from dataclasses import dataclass, field

import aiohttp
import pytest

from ring.address import format_range, parse_range
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList, PoolUse
from weaveipam.core.protocol.values import Allocation, Assigned

HELD = parse_pool({"name": "held", "kind": "pool", "ranges": ["10.0.9.0/26"]})


@dataclass
class Daemon:
    """
    Finds a new block for each request.

    Clients take the first `given_away` blocks before they are pools.
    """

    given_away: int = 0
    looks: list[Allocate] = field(default_factory=list)
    made: list[str] = field(default_factory=list)

    async def ask(self, request: Request) -> Response:
        """Responds as the node would."""
        match request:
            case GetPools():
                return PoolList((PoolUse(HELD, 64, 64, 0, 0, 0),))
            case Allocate():
                self.looks.append(request)
                family, block = parse_range(f"10.0.{len(self.looks)}.0/26")
                return Allocated(
                    Allocation(
                        request.key, request.network, (Assigned("top", family, block, 16, None),), False, ()
                    )
                )
            case ChangePool(wanted=wanted):
                assert wanted is not None
                self.made += [format_range(part.family, part.range) for part in wanted.ranges]
                taken = 0 < len(self.looks) <= self.given_away
                reason = Reason.CONFLICT if len(self.looks) % 2 else Reason.IN_USE
                return Refusal(reason, "by a pool or a key") if taken else PoolChanged(wanted)
        raise AssertionError(request)


@pytest.fixture
async def daemon() -> Daemon:
    """A daemon that has not found a block yet."""
    return Daemon()


@pytest.mark.parametrize(("given_away", "status", "blocks"), [(0, 200, 1), (2, 200, 3), (9, 409, 3)])
async def test_another_block_is_found_if_the_first_is_taken(
    daemon: Daemon, client: aiohttp.ClientSession, given_away: int, status: int, blocks: int
) -> None:
    """If the block that a dry run found has been taken, another is tried, up to a limit of attempts."""
    daemon.given_away = given_away
    body = {"name": "q", "ranges": "/26", "selector": "a=b", "vlan": 7}
    async with client.post("/v1/pools?wait=3", json=body) as response:
        assert status == response.status, await response.text()

    assert [f"10.0.{number + 1}.0/26" for number in range(blocks)] == daemon.made
    assert all(item.dry_run and item.wait_s == 3 for item in daemon.looks)
    (want,) = daemon.looks[0].wants
    assert ("a=b", 26, "pool") == (want.selector, want.prefix_length, want.kind)


@pytest.mark.parametrize(("length", "block"), [(26, "10.0.9.0/26"), (27, "10.0.9.0/27"), (24, "10.0.9.0/24")])
async def test_an_existing_pool_keeps_its_block(
    daemon: Daemon, client: aiohttp.ClientSession, length: int, block: str
) -> None:
    """Repeating a request does not search for a new block. The node rejects a different prefix length."""
    body = {"name": "held", "ranges": [f"/{length}"], "parent": "top"}
    async with client.post("/v1/pools", json=body) as response:
        assert 200 == response.status, await response.text()

    assert ([], [block]) == (daemon.looks, daemon.made)
