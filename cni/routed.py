"""
Ensures that a pod on the pod network gets only addresses that other nodes can reach.

The `weaveipam routes` process sets up the routes between nodes, but not necessarily for every pool. It
publishes the prefixes that it routes in a state file. The plugin uses that state in three ways: to prefer
routed pools, to wait until a new pool is routed, and to reject addresses that would be unreachable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from functools import lru_cache

from cni.codes import Blame, CniError, Code
from cni.lastroutes import LastRoutes
from cni.netconf import Network
from ring.address import Family, Range, format_address, parse_cidr
from weaveipam.config.options import DEFAULT_SOCKET
from weaveipam.core.protocol.requests.allocation import NOTHING_ROUTABLE, Routable
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, Assigned, Pool
from weaveipam.routing.state import State, read_state

ROUTES_S, POLL_S = 4.0, 0.05
"""Seconds that an ADD waits for the routes of a new pool, and seconds between two polls of the state."""


def read_routes(network: Network) -> State | None:
    """
    Returns the current state of `weaveipam routes`, or None if the network needs no routes.

    The result is also None if that process is not running or has not judged the pools yet. Other software may
    then be maintaining the routes.
    """
    if not needs_routes(network):
        return None
    # The state file is in the same directory as the daemon's two sockets.
    state = read_state(network.document.table("ipam").text("socket") or DEFAULT_SOCKET)
    return state if state.is_decided else None


def last_known_routes(network: Network, state: State | None, last: LastRoutes | None) -> State | None:
    """Returns the current `state` of `weaveipam routes` or, if that is None, the last stored state."""
    if last is None or not needs_routes(network):
        return state
    last.refresh()
    return state or last.state


def routed_ranges(state: State | None) -> tuple[tuple[Family, Range], ...]:
    """
    Returns the routed ranges, for `Allocate.routed`.

    Without a state, the result is empty, which the allocator interprets as no restriction.
    """
    return () if state is None else _routed_ranges(state.prefixes)


def routable_pools(state: State | None) -> Routable:
    """Returns which pools are about to be routed, for `Allocate.routable`."""
    return NOTHING_ROUTABLE if state is None else Routable(state.pools, tuple(state.unrouted))


async def await_routes(
    network: Network, current: State | None, known: State | None, allocation: Allocation
) -> State | None:
    """
    Waits until `weaveipam routes` has judged the pools of an allocation, and returns its current state.

    `current` and `known` are the results of `read_routes` and `last_known_routes`.

    Raises:
        CniError: code 11; a pool is still not routed after `ROUTES_S`.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + ROUTES_S
    while pool := _pending_pool(known, allocation, is_current=current is not None):
        if loop.time() >= deadline:
            problem = f"weaveipam routes has not set up pool {pool} on this node yet"
            advice = "see `weaveipam check`. If you no longer use that process: `weaveipam routes --remove`"
            raise CniError(Code.TRY_LATER, problem, advice)
        await asyncio.sleep(POLL_S)
        current = read_routes(network)
        known = current or known
    return current


def _pending_pool(state: State | None, allocation: Allocation, *, is_current: bool) -> str:
    """
    Returns a pool of the allocation that has no routes yet but may get them, or "" if there is none.

    That includes a pool that the process refused before it stopped, because it judges each pool again.
    """
    if state is None or allocation.network != DEFAULT_NETWORK:
        return ""
    for assigned in unrouted_addresses(state, allocation):
        if assigned.pool in state.unrouted and not is_current:
            return assigned.pool
        if routable_pools(state).includes(assigned.pool, has_gateway=assigned.gateway is not None):
            return assigned.pool
    return ""


def unrouted_addresses(state: State, allocation: Allocation) -> list[Assigned]:
    """Returns the addresses of an allocation that have no routes."""
    if not state.prefixes:  # other software may route the pools that the process was not asked to
        return [assigned for assigned in allocation.client_addresses if assigned.pool in state.unrouted]
    routed = _routed_ranges(state.prefixes)
    return [
        assigned
        for assigned in allocation.client_addresses
        if not any(family is assigned.family and assigned.range.start in part for family, part in routed)
    ]


def needs_routes(network: Network) -> bool:
    """
    Returns whether a network's pods depend on routes between nodes, which is the case for the type `ptp`.

    Our own main plugin also uses that type in its calls (see `ask_as_ptp` in `native/request.c`).
    """
    return bool(network.document.get("type") == "ptp")


@lru_cache(1)
def _routed_ranges(prefixes: tuple[str, ...]) -> tuple[tuple[Family, Range], ...]:
    """Parses the routed prefixes into the format of `Allocate.routed`."""
    return tuple(parse_cidr(prefix)[:2] for prefix in prefixes)


def reject_other_purposes(pools: Iterable[Pool], unrouted: Collection[str]) -> None:
    """Raises CniError (code 7) if one of the `unrouted` pools will stay so, because it is not for pods."""
    for pool in pools:
        if pool.name in unrouted and not pool.pods:
            advice = f"specify another pool, or run: weaveipam pool change {pool.name} --pods"
            raise CniError(Code.BAD_CONFIG, f"pool {pool.name} is not for pods, so it has no routes", advice)


def reject_unrouted(state: State | None, allocation: Allocation) -> None:
    """
    Rejects an allocation that contains an unrouted address. `state` is the result of `read_routes`.

    A pod gets an address from an unrouted pool only if it specifies that pool, or if no routed pool serves
    it.

    Raises:
        CniError: code 7; the message identifies the address and its pool.
    """
    if state is None:
        return
    for assigned in unrouted_addresses(state, allocation):
        address = format_address(assigned.family, assigned.range.start)
        problem = f"weaveipam routes does not route pool {assigned.pool}, so {address} could not be reached"
        other = "specify a routed pool in ipam.pools or in the annotation weaveipam.io/pools"
        if why := state.unrouted.get(assigned.pool):
            raise CniError(
                Code.BAD_CONFIG, f"{problem}: {why}", f"to start the pod, {other}", blame=Blame.CLUSTER
            )
        add = f"add {assigned.pool} to routes.pools in the configuration file and restart weaveipam routes"
        if assigned.gateway is None:
            add = f"give the pool a gateway if routes.pools has *, otherwise {add}"
        raise CniError(Code.BAD_CONFIG, problem, f"{add}, or {other}")
