"""The addresses of claims at a real daemon."""

from __future__ import annotations

import asyncio
import time
from typing import Any

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.management import until
from weaveipam.client.blocking import Client
from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import (
    ANSWER_S,
    Allocations,
    AwayError,
    TakenError,
)
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.contract import claim_for, key_for
from weaveipam.controller.pools.spec import AddressSet, places_of, without

KEYS = [key_for("cluster-api", ("default", name)) for name in "abc"]


def ranges(daemon: Daemon) -> dict[str, Any]:
    """The ranges of each pool."""
    return {pool["name"]: pool["ranges"] for pool in daemon.ask("GET", "/v1/pools")}


@pytest.mark.slow
async def test_allocations(daemon: Daemon) -> None:
    """The pool follows the objects, and each address has one user."""
    wanted: AddressSet = {}
    allocations = Allocations(Client(str(daemon.socket)), "claims", lambda: wanted)
    await allocations.cover()
    assert await allocations.look()
    assert {"pods"} == ranges(daemon).keys()

    wanted |= places_of(["10.1.0.0/24", "10.32.0.128-10.32.1.5", "fd00::/56"])
    await allocations.cover()
    assert ["10.1.0.0/24", "10.32.1.0-10.32.1.5", "fd00::/56"] == ranges(daemon)["claims"]
    for key, ip in zip(KEYS, ("10.1.0.0", "10.32.0.200", "fd00::"), strict=True):
        await allocations.allocate(key, AddressRange.of(ip, 64 if ":" in ip else None))
    for taken in ("10.1.0.0", "10.32.0.0"):  # by another key, and set aside for good
        with pytest.raises(TakenError, match=taken):
            await allocations.allocate(KEYS[0] + "x", AddressRange.of(taken))
    with pytest.raises(RefusedError, match="conflict"):
        await allocations.allocate(KEYS[0], AddressRange.of("10.1.0.9"))
    with pytest.raises(RefusedError, match="not-found"):
        await allocations.allocate(KEYS[0] + "x", AddressRange.of("10.9.0.9"))

    wanted.clear()
    await allocations.cover()
    assert "claims" in ranges(daemon), "it is in use"
    other = Allocations(Client(str(daemon.socket)), "claims", lambda: wanted)
    await other.cover()
    assert await other.look()
    assert ["10.1.0.0", "10.32.0.200", "fd00::/64"] == [str(other.held[key].ip) for key in KEYS]
    for key in (*KEYS, *KEYS):
        await other.release(key)
    await other.cover()
    assert {"pods"} == ranges(daemon).keys()


@pytest.mark.slow
async def test_pools_of_others(daemon: Daemon) -> None:
    """Pools that only have the same names stay as they are."""
    daemon.ask("POST", "/v1/pools", {"name": "claims", "ranges": ["10.5.0.0/24"]})
    before = ranges(daemon)
    allocations = Allocations(Client(str(daemon.socket)), "claims", lambda: places_of(["10.5.0.0-10.5.1.5"]))
    for _ in range(2):
        await allocations.cover()
    await allocations.allocate(KEYS[0], AddressRange.of("10.5.0.9"))

    assert before | {"claims-2": ["10.5.1.0-10.5.1.5"]} == ranges(daemon)


@pytest.mark.slow
async def test_a_leader_on_another_host(pair: list[Daemon]) -> None:
    """It can release what the last one has allocated, and gets no address whose owner is away."""
    wanted = places_of(["10.1.0.0/24"])
    last, leader = (Allocations(Client(str(daemon.socket)), "claims", lambda: wanted) for daemon in pair)
    await last.cover()
    for key, ip in zip(KEYS[:2], ("10.1.0.1", "10.1.0.200"), strict=True):
        await last.allocate(key, AddressRange.of(ip))
    await leader.cover()
    assert await leader.look()

    await leader.allocate(KEYS[0], AddressRange.of("10.1.0.1"))
    await leader.release(KEYS[0])
    await leader.allocate(KEYS[2], AddressRange.of("10.1.0.1"))
    with pytest.raises(TakenError, match="in use"):
        await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    pair[0].kill()
    with pytest.raises(RefusedError, match="a"):
        await leader.release(KEYS[1])
    assert not await leader.look()
    assert {"10.1.0.1", "10.1.0.200"} == {str(held.ip) for held in leader.held.values()}


def test_keys() -> None:
    """A key names its claim."""
    assert [("cluster-api", ("default", name)) for name in "abc"] == [claim_for(key) for key in KEYS]


@pytest.mark.slow
async def test_allocations_while_a_daemon_is_away(pair: list[Daemon]) -> None:
    """Keys whose daemon is away get other addresses. When it is back, each key keeps one."""
    wanted = places_of(["10.1.0.0/24"])
    last, leader = (Allocations(Client(str(daemon.socket)), "claims", lambda: wanted) for daemon in pair)
    await last.cover()
    await last.allocate(KEYS[0], AddressRange.of("10.1.0.1"))
    pair[0].kill()
    await asyncio.to_thread(until, lambda: pair[1].ask("GET", "/v1/status")["members_alive"] == 1)

    began = time.monotonic()
    with pytest.raises(AwayError, match="owned by a"):
        await leader.allocate(KEYS[1], AddressRange.of("10.1.0.2"))
    assert not without(places_of(["10.1.0.0/26"]), leader.away.ranges)
    for _ in range(2):
        await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    assert time.monotonic() - began < ANSWER_S, "nothing has waited for the daemon"

    pair[0].start()
    pair[0].wait_ready()
    await asyncio.to_thread(until, lambda: pair[1].ask("GET", "/v1/status")["members_alive"] == 2)
    assert await leader.look()
    assert not leader.has_only(KEYS[0], AddressRange.of("10.1.0.200"))
    await leader.keep(KEYS[0], AddressRange.of("10.1.0.200"))
    await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    assert await last.look()
    assert last.has_only(KEYS[0], AddressRange.of("10.1.0.200"))
