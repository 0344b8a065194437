"""
Consistency checks of a daemon's local state, which `weaveipam check` reports.

The checks verify the ring invariants and the address counters, compare allocations with pods, and find
unfinished restores and unreachable owners. Address conflicts are listed by `transfer/conflicts.py` instead.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain

from ring.address import Range, format_range, meeting, subtract, union
from ring.invariants import violations
from ring.ring import Peer
from weaveipam.core.protocol.findings import CNI_NOT_FIRST, CONCERNED_MAX, Problem, Reference
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.name_pools import size_without_names
from weaveipam.core.protocol.requests.pools import PoolPage
from weaveipam.core.protocol.values import DEFAULT_NETWORK, UNCONFIRMED, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice, PoolSpace
from weaveipam.errors import REPORT_BUG


def audit(
    local: LocalState, page: PoolPage | None = None, only: Sequence[str] | None = None
) -> list[Problem]:
    """
    Returns the problems of all pools, of one page of pools, or of the existing pools in `only`.

    Cost: linear in the runs and free ranges of those pools.
    """
    page = page or PoolPage("", sys.maxsize)
    pools, rings = local.pools.page(page.after, page.limit) if only is None else (only, ())
    problems: list[Problem] = []
    for ring in rings:
        # Merge adjacent ranges, because they may belong to two pools and one run may span both.
        domain = union(local.pools.domain(ring))
        ring_violations = violations(local.rings[ring], domain)
        problems += [
            Problem("ring-unsound", f"ring {ring}: {violation}.", steps=(f"This is a bug: {REPORT_BUG}",))
            for violation in ring_violations
        ]
    for pool_slice in chain(*map(local.pools.slices_of, pools)):
        problems += _check_counters(local, pool_slice)
    for name in pools:
        problems += _hold_problems(local.pools[name])
    return problems if page.after else [*problems, *_unconfirmed_problems(local)]


def pod_problems(local: LocalState) -> list[Problem]:
    """Reports this node's allocations that seem to have no pod, and its pods that have no allocation."""
    problems: list[Problem] = []
    for network in local.allocations.networks():
        orphans = [
            format_range(allocation.client_addresses[0].family, allocation.client_addresses[0].range)
            for key in local.vanished.keys
            if (allocation := local.allocations.get(network, key)) is not None
        ]
        if not orphans:
            continue
        option = "" if network == DEFAULT_NETWORK else f" --network {network}"
        summary = f"the pods with these addresses seem to be gone: {listed(orphans)}."
        step = (
            f"If no container uses an address, release it: weaveipam release --node {local.me.name} "
            f"--address {orphans[0]}{option}"
        )
        problems.append(Problem("pod-gone", summary, steps=(step,), addresses=tuple(orphans[:CONCERNED_MAX])))
    if local.vanished.unallocated:
        pods = [
            f"{pod} ({address}{', also of ' if holder else ''}{holder})"
            for pod, address, holder in local.vanished.unallocated
        ]
        summary = f"these pods use addresses that are not allocated to them: {listed(pods)}."
        steps = (
            "Other pods can get the same addresses, which makes duplicate IPs.",
            *_advise_on_unallocated(local),
        )
        names, addresses, _ = zip(*local.vanished.unallocated[:CONCERNED_MAX], strict=True)
        unallocated = Problem("pod-unallocated", summary, steps=steps, pods=names, addresses=addresses)
        problems.append(unallocated)
        duplicate = replace(unallocated, kind="duplicate-ip", causes=(Reference(unallocated.kind),))
        problems += (duplicate for pod in local.vanished.unallocated if pod.holder)
    return problems


def _advise_on_unallocated(local: LocalState) -> tuple[str, ...]:
    """Returns the advice for pods without an allocation, which begins with the cause if that persists."""
    cause = next((it for it in local.inspections.network.findings if it.kind == CNI_NOT_FIRST), None)
    if cause is None:
        return ("Delete these pods: they get other addresses when they are created again",)
    return (
        f"Fix the cause first, because new pods on this node get such addresses too: {cause.summary}",
        *cause.steps,
        "Only then delete these pods",
    )


def _unconfirmed_problems(local: LocalState) -> list[Problem]:
    """Reports the durable allocations that may have come back after their release."""
    keys = sorted(each.key for each in local.allocations.with_labels([UNCONFIRMED], None) if each.durable)
    if not keys:
        return []
    summary = (
        f"these durable keys date from before {local.me.name} was restored, reinstalled or removed, and may "
        f"have been released since: {listed(keys)}."
    )
    steps = (
        "They keep their addresses.",
        (
            "Repeat the request of each key that is in use, and release a key only if no machine has its "
            "address."
        ),
        f"All of them have the label {UNCONFIRMED[0]} in weaveipam allocations -o json",
    )
    return [Problem("allocation-unconfirmed", summary, steps=steps)]


def unreachable_owners(local: LocalState, reachable: Collection[Peer]) -> dict[Peer, int]:
    """
    Returns each owner that is not in `reachable`, with the number of addresses that no client can get.

    The number is 0 for an owner that has only addresses which Services can still get.
    """
    sizes: dict[Peer, int] = {}
    if all(owner in reachable for owner in local.rings.owners):
        return sizes
    for pool_slice, space in local.pools.spaces.items():
        is_usable = local.service_guard.is_exclusive(local.pools[pool_slice.pool])
        for addresses in space.assignable:
            for run in local.rings[pool_slice.ring].within(addresses):
                if run.owner not in reachable and (size := size_without_names(run.range)):
                    sizes[run.owner] = sizes.get(run.owner, 0) + (0 if is_usable else size)
    return sizes


def _hold_problems(pool: Pool) -> list[Problem]:
    """Reports a pool whose addresses are still on hold, because a restore from a backup has not finished."""
    on_hold = [format_range(part.family, addresses) for part in pool.ranges for addresses in held_in(part)]
    if not on_hold:
        return []
    summary = (
        f"pool {pool.name} holds {listed(on_hold)} for a restore that has not finished, so no client can get "
        "these addresses."
    )
    steps = (
        "Unless the restore is still running, repeat weaveipam backup restore.",
        f"Abandon it only if no machine uses these addresses: weaveipam pool change {pool.name} --clear hold",
    )
    return [Problem("restore-unfinished", summary, pool.name, steps=steps, pools=(pool.name,))]


def _check_counters(local: LocalState, pool_slice: PoolSlice) -> list[Problem]:
    """Checks the owned, free and used counters of a pool slice against the ring and the allocations."""
    pool_space, ring = local.pools.spaces[pool_slice], local.rings[pool_slice.ring]
    runs = [
        run for addresses in pool_space.assignable for run in ring.within(addresses) if run.owner == local.me
    ]
    owned_ranges = subtract((run.range for run in runs), local.awaited(runs))
    allocated = [
        part
        for assignable_range in pool_space.assignable
        for part in local.allocations.allocated_ranges_in(pool_slice.ring, assignable_range)
    ]
    range_getters = (local.loans.ranges, local.cooldowns.withheld)
    unavailable = (
        *allocated,
        *(
            addresses
            for get_ranges in range_getters
            for addresses in _assignable_within(pool_space, get_ranges(pool_slice.ring))
        ),
    )
    owned, free = _size(owned_ranges), _size(subtract(owned_ranges, unavailable))
    unused_count = pool_space.space.free_count + pool_space.space.cooling_count
    if (owned, free) == (pool_space.owned, unused_count) and pool_space.used == _size(allocated):
        return []
    summary = (
        f"pool {pool_slice.pool}, ring {pool_slice.ring}: the counters show {pool_space.owned} owned, "
        f"{unused_count} free or cooling and {pool_space.used} in use; the ring and the allocations show "
        f"{owned}, {free}, {_size(allocated)}."
    )
    step = f"This is a bug: {REPORT_BUG}"
    return [Problem("accounts-wrong", summary, pool_slice.pool, steps=(step,), pools=(pool_slice.pool,))]


def _assignable_within(pool_space: PoolSpace, ranges: Sequence[Range]) -> list[Range]:
    """Returns the assignable addresses of a slice that lie in `ranges`, which must be sorted and disjoint."""
    if not ranges:
        return []
    return [overlap for addresses in pool_space.assignable for overlap in meeting(ranges, addresses)]


def _size(ranges: Collection[Range]) -> int:
    return sum(addresses.size for addresses in ranges)
