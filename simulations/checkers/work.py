"""
Checks that a request is rejected as `exhausted` only if no reachable daemon has a free address.

A daemon that runs out of addresses must get more from another daemon, the *donor*. In scheduling terms, the
cluster must be *work conserving*, which gives this checker its name.

The checker sees the daemons' free addresses only at periodic observations, so it must be conservative. A
daemon counts as a possible donor only if it was reachable and had spare addresses at every observation, from
the one before the request to the one after the refusal. Each time, it must have had more free addresses than
all clients requested between two observations.

No daemon counts as a donor if a pool has both IP families, because daemons report one total for both. The
same applies during a pool change, because daemons stop allocating the addresses that it would remove.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from simulations.checkers.base import PendingRequests
from simulations.simulator.facts import (
    Abandoned,
    DaemonExited,
    Fact,
    KeyRequested,
    Observed,
    PoolChangeConfirmed,
    PoolChangeRequested,
    Refused,
    RunStarted,
)
from simulations.simulator.pools import is_dual_stack
from weaveipam.core.protocol.values import Pool

MARGIN = 4
"""
The extra free addresses that a donor must have, because some may be newly released or being transferred.
"""


class Work:
    """Checks that no request is rejected as `exhausted` while another daemon could supply an address."""

    name = "work"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._refused: list[tuple[KeyRequested, Refused]] = []
        """The `exhausted` refusals since the previous observation, with their requests."""
        self._demand = 0
        """The number of addresses requested since the previous observation, or already pending then."""
        self._stopped: set[str] = set()
        """The machines whose daemons have stopped since the previous observation."""
        self._are_counts_usable = True
        """Whether the reported free counts are usable, which they are not if a pool has both families."""
        self._has_node_limits = False
        """Whether any pool has ever limited how many addresses a daemon may allocate."""
        self._changes: set[int] = set()
        """The numbers of the pending pool changes."""
        self._had_pool_change = False
        """Whether a pool change has been pending at any time since the previous observation."""
        self._previous: Observed | None = None
        self._possible_donors: dict[int, frozenset[str]] = {}
        """For each pending request, the machines that have been possible donors throughout."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        if isinstance(fact, PoolChangeRequested):
            self._changes.add(fact.request_id)
            self._had_pool_change = True
            self._note_limits([] if fact.wanted is None else [fact.wanted])
        elif isinstance(fact, PoolChangeConfirmed | Refused | Abandoned):
            self._changes.discard(fact.request_id)
        match fact:
            case RunStarted():
                self._are_counts_usable = not any(map(is_dual_stack, fact.pools))
                self._note_limits(fact.pools)
            case KeyRequested(is_allocation=True):
                self._demand += fact.size
            case Refused(reason="exhausted") if request is not None and self._is_checked(request):
                self._refused.append((request, fact))
            case DaemonExited():
                self._stopped.add(fact.machine)
            case Observed():
                yield from self._check_refusals(fact)
            case _:
                if request is not None:
                    self._possible_donors.pop(request.request_id, None)

    def _note_limits(self, pools: Iterable[Pool]) -> None:
        self._has_node_limits = self._has_node_limits or any(
            pool.node_limit is not None or pool.per_node for pool in pools
        )

    def _is_checked(self, request: KeyRequested) -> bool:
        """Returns whether the check applies: any one address will do, and no pool has a node limit."""
        if not request.is_allocation or request.size > 1:
            return False
        body = request.body
        if body is None:
            return True
        is_specific = body.name or any(want.within or want.index is not None for want in body.wants)
        return not is_specific and not self._has_node_limits

    def _check_refusals(self, now: Observed) -> Iterator[str]:
        """Narrows each request's possible donors, and reports the refusals for which a donor remains."""
        waiting = [pending for pending in self._pending if pending.is_allocation]
        donors: dict[str, frozenset[str]] = {}
        for request in [*waiting, *(refused_request for refused_request, _ in self._refused)]:
            if request.machine not in donors:
                donors[request.machine] = frozenset(self._donors_for(request.machine, now))
            current = donors[request.machine]
            self._possible_donors[request.request_id] = (
                self._possible_donors.get(request.request_id, current) & current
            )
        for refused_request, refused in self._refused:
            for name in sorted(self._possible_donors.pop(refused_request.request_id)):
                free = _free_count(now, name)
                yield (
                    f"{refused_request.machine} rejected {refused_request.key} as exhausted at "
                    f"{refused.when:.3f}, while {name} was reachable and had {free} free addresses: "
                    f"{refused.detail}"
                )
        self._previous, self._refused, self._stopped = now, [], set()
        self._had_pool_change = bool(self._changes)
        self._demand = sum(request.size for request in waiting)

    def _donors_for(self, machine: str, now: Observed) -> Iterator[str]:
        """Yields the daemons that were possible donors for a machine ever since the previous observation."""
        before = self._previous
        if before is None or not self._are_counts_usable or self._had_pool_change:
            return
        for name in now.reach.get(machine, ()):
            if name not in self._stopped and all(
                name in _seen_alive(observed, machine) and _free_count(observed, name) > self._demand + MARGIN
                for observed in (before, now)
            ):
                yield name


def _seen_alive(observed: Observed, machine: str) -> frozenset[str]:
    view = observed.views.get(machine)
    return frozenset() if view is None else view.alive


def _free_count(observed: Observed, machine: str) -> int:
    """Returns a daemon's lowest count of free addresses in any pool, or 0 if it is not serving."""
    view = observed.views.get(machine)
    return min(view.free.values(), default=0) if view is not None and view.serving else 0
