"""The addresses of claims, with a real daemon."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, aclosing
from ipaddress import ip_address
from typing import Any

import pytest

from ring.address import Family, Range
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.waiting import async_wait_until
from support.daemon_clients import Counting, manager_for
from weaveipam.client.errors import RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.address_set import AddressSet, address_set
from weaveipam.controller.allocations import (
    RESPONSE_TIMEOUT_S,
    DaemonAllocations,
    TakenError,
    UnavailableError,
)
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.contract import claim_for, key_for

KEYS = [key_for("cluster-api", ("default", name)) for name in "abc"]


Wanted = Mapping[Family, tuple[Range, ...]]
"""The addresses that a leader needs. A test that changes them passes a dictionary."""
Factory = Callable[[Daemon, Wanted], DaemonAllocations]


@pytest.fixture
async def allocations_at() -> AsyncIterator[Factory]:
    """Returns the allocations of a new leader at a daemon, for some addresses of the default network."""

    def create(daemon: Daemon, wanted: Wanted) -> DaemonAllocations:
        own = InternalClient(str(daemon.socket))
        stack.push_async_callback(own.aclose)
        return DaemonAllocations(manager_for(own), "claims", lambda: {"default": AddressSet(wanted)})

    async with AsyncExitStack() as stack:
        yield create


def ranges(daemon: Daemon) -> dict[str, Any]:
    """The ranges of each pool."""
    return {pool["name"]: pool["ranges"] for pool in daemon.ask("GET", "/v1/pools")}


@pytest.mark.slow
async def test_allocations(daemon: Daemon, allocations_at: Factory) -> None:
    """The pool follows the objects, and each address has one user."""
    wanted = dict(AddressSet())
    allocations = allocations_at(daemon, wanted)
    await allocations.sync_pools()
    assert await allocations.refresh()
    assert {"pods"} == ranges(daemon).keys()

    wanted |= address_set(["10.1.0.0/24", "10.32.0.128-10.32.1.5", "fd00::/56"])
    await allocations.sync_pools()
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
    await allocations.sync_pools()
    assert "claims" in ranges(daemon), "it is in use"
    other = allocations_at(daemon, wanted)
    await other.sync_pools()
    assert await other.refresh()
    assert ["10.1.0.0", "10.32.0.200", "fd00::/64"] == [str(other.by_key[key][0].ip) for key in KEYS]
    for key in (*KEYS, *KEYS):
        await other.release(key)
    await other.sync_pools()
    assert {"pods"} == ranges(daemon).keys()


@pytest.mark.slow
async def test_pools_of_others(daemon: Daemon, allocations_at: Factory) -> None:
    """A pool that merely has the name that the controller wants for its own pool is left unchanged."""
    daemon.ask("POST", "/v1/pools", {"name": "claims", "ranges": ["10.5.0.0/24"]})
    before = ranges(daemon)
    allocations = allocations_at(daemon, address_set(["10.5.0.0-10.5.1.5"]))
    for _ in range(2):
        await allocations.sync_pools()
    await allocations.allocate(KEYS[0], AddressRange.of("10.5.0.9"))

    assert before | {"claims-2": ["10.5.1.0-10.5.1.5"]} == ranges(daemon)


@pytest.mark.slow
async def test_a_leader_on_another_host(pair: list[Daemon], allocations_at: Factory) -> None:
    """A new leader can release its predecessor's allocations, and gets no address whose owner is down."""
    wanted = address_set(["10.1.0.0/24"])
    last, leader = (allocations_at(daemon, wanted) for daemon in pair)
    await last.sync_pools()
    for key, ip in zip(KEYS[:2], ("10.1.0.1", "10.1.0.200"), strict=True):
        await last.allocate(key, AddressRange.of(ip))
    await leader.sync_pools()
    assert await leader.refresh()

    await leader.allocate(KEYS[0], AddressRange.of("10.1.0.1"))
    await leader.release(KEYS[0])
    await leader.allocate(KEYS[2], AddressRange.of("10.1.0.1"))
    with pytest.raises(TakenError, match="in use"):
        await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    pair[0].kill()
    with pytest.raises(RefusedError, match="a"):
        await leader.release(KEYS[1])
    assert not await leader.refresh()
    assert {"10.1.0.1", "10.1.0.200"} == {str(held.ip) for (held,) in leader.by_key.values()}


def test_keys() -> None:
    """A key names its claim."""
    assert [("cluster-api", ("default", name)) for name in "abc"] == [claim_for(key) for key in KEYS]


@pytest.mark.slow
async def test_allocations_while_a_daemon_is_away(pair: list[Daemon], allocations_at: Factory) -> None:
    """Keys whose daemon is down get other addresses. When the daemon returns, each key keeps only one."""
    wanted = address_set(["10.1.0.0/24"])
    last, leader = (allocations_at(daemon, wanted) for daemon in pair)
    await last.sync_pools()
    await last.allocate(KEYS[0], AddressRange.of("10.1.0.1"))
    pair[0].kill()
    await async_wait_until(lambda: pair[1].ask("GET", "/v1/status")["members_alive"] == 1)

    began = time.monotonic()
    with pytest.raises(UnavailableError, match="owned by a"):
        await leader.allocate(KEYS[1], AddressRange.of("10.1.0.2"))
    assert address_set(["10.1.0.0/26"]) <= leader.unavailable().ranges
    for _ in range(2):
        await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    assert time.monotonic() - began < RESPONSE_TIMEOUT_S, "nothing has waited for the daemon"

    pair[0].start()
    pair[0].wait_ready()
    await async_wait_until(lambda: pair[1].ask("GET", "/v1/status")["members_alive"] == 2)
    assert await leader.refresh()
    assert not leader.has_only(KEYS[0], AddressRange.of("10.1.0.200"))
    await leader.keep(KEYS[0], AddressRange.of("10.1.0.200"))
    await leader.allocate(KEYS[0], AddressRange.of("10.1.0.200"))
    assert await last.refresh()
    assert last.has_only(KEYS[0], AddressRange.of("10.1.0.200"))


@pytest.mark.slow
async def test_only_some_pools_concern_the_controller(daemon: Daemon, allocations_at: Factory) -> None:
    """The controller depends only on its own pool, and on pools that have or had addresses that it wants."""
    wanted = address_set(["10.1.0.0/24", "10.2.0.0/28"])
    allocations, names = allocations_at(daemon, wanted), ("claims", "gone", "later", "other", "pods")
    daemon.ask("POST", "/v1/pools", {"name": "gone", "ranges": ["10.2.0.0/24"]})
    await allocations.sync_pools()

    daemon.ask("DELETE", "/v1/pools/gone")
    daemon.ask("POST", "/v1/pools", {"name": "later", "ranges": ["10.2.0.0/25"]})
    daemon.ask("POST", "/v1/pools", {"name": "other", "ranges": ["10.3.0.0/24"]})
    await allocations.refresh_pools()

    assert ["claims", "gone", "later"] == [*filter(allocations.depends_on, names)]


@pytest.mark.slow
async def test_held_addresses_are_avoided_and_keep_their_pool(
    daemon: Daemon, allocations_at: Factory
) -> None:
    """
    The controller avoids held addresses and keeps their pool.

    It chooses addresses itself, and would otherwise delete a restored pool that no object needs yet.
    """
    wanted = dict(address_set(["10.1.0.0/24"]))
    allocations = allocations_at(daemon, wanted)
    await allocations.sync_pools()
    daemon.ask("PATCH", "/v1/pools/claims", {"hold": ["10.1.0.0/30"]})

    with pytest.raises(UnavailableError, match="held"):
        await allocations.allocate(KEYS[0], AddressRange.of("10.1.0.1"))
    assert address_set(["10.1.0.0/30"]) == allocations.unavailable().ranges
    wanted.clear()
    await allocations.sync_pools()
    assert "claims" in ranges(daemon)
    wanted |= address_set(["10.2.0.0/24"])
    await allocations.sync_pools()
    await allocations.allocate(KEYS[0], AddressRange.of("10.2.0.1"))


@pytest.mark.slow
async def test_allocations_that_fail_together_read_the_ring_once(pair: list[Daemon]) -> None:
    """The ring of a large cluster is expensive, so one read marks the ranges of an owner that is down."""
    async with aclosing(Counting(str(pair[1].socket))) as counting:
        allocations = DaemonAllocations(manager_for(counting), "services", dict, one_address_per_key=True)
        pair[0].kill()
        (first, *_) = (run for run in pair[1].ask("GET", "/v1/ring") if run["owner"] == pair[0].name)
        start = ip_address(re.split("[-/]", first["range"])[0])
        ips = [AddressRange.of(str(start + number)) for number in range(2, 10)]

        errors = await asyncio.gather(
            *(allocations.allocate(str(ip), ip) for ip in ips), return_exceptions=True
        )

    assert {UnavailableError} == {*map(type, errors)}
    assert address_set(map(str, ips)) <= allocations.unavailable().ranges
    assert sum(request.startswith("GET /v1/ring") for request in counting.requests) == 1
