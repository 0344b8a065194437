"""
Checks that pools match the responses that operators received, and that no key has an address outside them.

The checker tracks the set of definitions that each pool may currently have:

- A confirmed change has been applied, and a rejected change has not. If the daemon stopped before it
  responded, the change may have been applied.
- Concurrent changes of one pool can take effect in any order.
- If a quorum of the electors is lost, every daemon that knew the latest definitions may be lost too. A pool
  may then have any definition that was ever requested.

A request that changes nothing may be confirmed only if the pool can have had that definition during the
request. The pools that daemons create automatically for sticky names are ignored.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from ring.address import Range, subtract
from simulations.checkers.acknowledged import Acknowledged, Holder
from simulations.checkers.base import format_address
from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyAllocated,
    Observed,
    PoolChangeConfirmed,
    PoolChangeRequested,
    Refused,
    RunStarted,
)
from simulations.simulator.pools import domains_of
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.protocol.name_pools import automatic_pool
from weaveipam.core.protocol.values import Pool, RingId

REFUSALS = frozenset({"conflict", "in-use", "not-found", "not-ready"})
"""The reasons for which a valid change may be rejected. `not-found` means that its network was deleted."""


@dataclass(eq=False, slots=True)
class _Change:
    """A requested pool change."""

    request: PoolChangeRequested
    concurrent_changes: list[_Change] = field(default_factory=list)
    """The other changes of the same pool that could still take effect while this change was pending."""
    refused: bool = False


class Pools:
    """Checks the outcome of pool changes, and that all allocations stay inside the pools."""

    name = "pools"

    def __init__(self) -> None:
        self._acknowledged = Acknowledged()
        self._began = False
        """Whether the initial pools are known. Until then, allocations are not checked against the pools."""
        self._pending: dict[int, _Change] = {}
        self._repeats: dict[int, tuple[PoolChangeRequested, list[Pool | None]]] = {}
        """The pending requests that change nothing, each with the definitions that its pool may have had."""
        self._confirmed: dict[str, tuple[Pool | None, ...]] = {}
        """The possible definitions of each pool as of its last confirmed change. None means no pool."""
        self._unconfirmed: dict[str, list[_Change]] = {}
        """The changes of each pool that may have taken effect since the last confirmed one, or still may."""
        self._requested: dict[str, list[Pool | None]] = {}
        """Every definition that was ever requested for each pool."""
        self._electorate = Electorate()
        self._domains: dict[RingId, tuple[Range, ...]] = {}
        """The addresses of all pools that may exist, by ring."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        tracked = self._acknowledged.on_fact(fact)
        ever_lost_quorum = self._electorate.ever_lost_quorum
        self._electorate.on_fact(fact)
        if self._electorate.ever_lost_quorum != ever_lost_quorum:
            self._update_domains()
        match fact:
            case RunStarted():
                self._began = True
                self._confirmed = {pool.name: (pool,) for pool in fact.pools}
                self._requested = {pool.name: [pool] for pool in fact.pools}
                self._domains = domains_of(fact.pools)
            case PoolChangeRequested():
                self._start_change(fact)
            case PoolChangeConfirmed() | Refused() | Abandoned() if fact.request_id in self._repeats:
                yield from self._check_repeat(fact)
            case PoolChangeConfirmed():
                yield from self._check_confirmation(fact)
            case Refused() if fact.request_id in self._pending:
                yield from self._check_refusal(fact)
            case Abandoned():
                self._pending.pop(fact.request_id, None)
            case KeyAllocated() if tracked is not None and self._began:
                yield from self._check_inside_pools(tracked.holder)
            case Observed(settled=True):
                yield from self._check_views(fact)
            case _:
                pass

    def _start_change(self, request: PoolChangeRequested) -> None:
        if request.is_repeat:
            self._repeats[request.request_id] = request, list(self._possible_definitions(request.name))
            return
        for repeat, definitions in self._repeats.values():
            if repeat.name == request.name:
                definitions.append(request.wanted)
        change = _Change(request)
        others = self._unconfirmed.setdefault(request.name, [])
        for other in others:
            other.concurrent_changes.append(change)
        change.concurrent_changes.extend(others)
        others.append(change)
        self._pending[request.request_id] = change
        self._requested.setdefault(request.name, []).append(request.wanted)
        self._update_domains()

    def _check_repeat(self, response: PoolChangeConfirmed | Refused | Abandoned) -> Iterator[str]:
        request, definitions = self._repeats.pop(response.request_id)
        if isinstance(response, PoolChangeConfirmed) and request.wanted not in (
            *definitions,
            *self._possible_definitions(request.name),
        ):
            yield f"an operator was told that pool {request.name} is {request.wanted}, but that is outdated"

    def _check_confirmation(self, response: PoolChangeConfirmed) -> Iterator[str]:
        change = self._pending.pop(response.request_id)
        name, wanted = change.request.name, change.request.wanted
        if response.pool != wanted:
            yield f"pool {name} was requested as {wanted}, but the response was {response.pool}"
        concurrent = [other for other in change.concurrent_changes if not other.refused]
        self._confirmed[name] = (wanted, *(other.request.wanted for other in concurrent))
        # A change that is still pending may take effect later. All others have failed or took effect earlier.
        self._unconfirmed[name] = [
            other for other in self._unconfirmed[name] if other.request.request_id in self._pending
        ]
        yield from self._narrow_domains()

    def _check_refusal(self, response: Refused) -> Iterator[str]:
        change = self._pending.pop(response.request_id)
        name = change.request.name
        change.refused = True
        if change in self._unconfirmed[name]:
            self._unconfirmed[name].remove(change)
        if response.reason not in REFUSALS:
            yield f"a change of pool {name} was rejected: {response.reason}, {response.detail}"
        yield from self._narrow_domains()

    def _possible_definitions(self, name: str) -> Iterator[Pool | None]:
        """Yields the definitions that a pool may currently have. None means that it does not exist."""
        if self._electorate.ever_lost_quorum:
            yield None
            yield from self._requested.get(name, ())
        yield from self._confirmed.get(name, (None,))
        yield from (other.request.wanted for other in self._unconfirmed.get(name, ()))

    def _update_domains(self) -> None:
        names = sorted(self._confirmed.keys() | self._unconfirmed.keys())
        pools = [pool for name in names for pool in self._possible_definitions(name) if pool is not None]
        self._domains = domains_of(pools)

    def _narrow_domains(self) -> Iterator[str]:
        """Drops definitions that are no longer possible, and reports keys that are then outside the pools."""
        before = self._domains
        self._update_domains()
        if any(subtract(ranges, self._domains.get(ring, ())) for ring, ranges in before.items()):
            for holder in self._acknowledged.all_holders():
                yield from self._check_inside_pools(holder)

    def _check_inside_pools(self, holder: Holder) -> Iterator[str]:
        for ring, addresses in self._acknowledged.addresses(holder):
            if subtract((addresses,), self._domains.get(ring, ())):
                machine, key = holder
                yield f"{key} at {machine} has {format_address((ring, addresses))}, which belongs to no pool"

    def _check_views(self, observed: Observed) -> Iterator[str]:
        for machine, view in observed.views.items():
            if view.serving and view.pools is not None:
                yield from (f"{machine} has conflicting pools: {clash}" for clash in clashes(view.pools))
                pools = {pool.name: pool for pool in view.pools if pool != automatic_pool(pool.network)}
                for name in sorted(pools.keys() | self._confirmed.keys() | self._unconfirmed.keys()):
                    if pools.get(name) not in list(self._possible_definitions(name)):
                        yield (
                            f"{machine} has pool {name} as {pools.get(name)}, which matches no confirmed or "
                            "pending change"
                        )
