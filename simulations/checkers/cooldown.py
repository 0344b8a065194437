"""
Checks that a released address is not reused during its cooldown while other addresses are free.

The *cooldown* is the time for which a daemon leaves a released address unused, so that caches and firewall
rules can forget its previous user. Such an address is *cooling*. Early reuse is allowed in three cases:

- The machine has lost power or its disk, because cooldowns are not on stable storage.
- The address has moved to another daemon that had no other free address.
- The address was temporarily outside all pools.

If clocks drift or jump, the caller must compensate by passing a shorter cooldown.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass

from ring.address import subtract
from simulations.checkers.acknowledged import Holder
from simulations.checkers.base import Address, PendingRequests, format_address, overlaps
from simulations.checkers.spans import Spans
from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    PoolChangeConfirmed,
    PoolChangeRequested,
    PowerLost,
    RecordsLost,
    Refused,
    RunStarted,
)
from simulations.simulator.pools import domains_of, pools_at
from weaveipam.core.protocol.values import Pool

FREE_THRESHOLD = 8
"""
The number of free addresses above which a daemon has no reason to allocate a cooling address.

A daemon with fewer is not checked. Its free addresses may be recently released ones that went to another
daemon in need and then came back, which ends their cooldown.
"""


@dataclass(frozen=True, slots=True)
class _Release:
    machine: str
    requested_at: float
    """When the release was requested, which is the earliest time at which it can have happened."""
    acknowledged_at: float
    """When the release was acknowledged, which is the latest time at which it can have happened."""


DRIFT_MARGIN = 0.9
"""The fraction of a cooldown that is enforced, because clocks can run up to 5% fast or slow."""


class Cooldown:
    """Checks that daemons respect the `cooldown` setting. A pool's own cooldown takes precedence."""

    name = "cooldown"

    def __init__(self, cooldown_s: float) -> None:
        self._cooldown_s = cooldown_s
        self._pending = PendingRequests()
        self._cooling: Spans[_Release] = Spans()
        """The releases whose cooldown may still be in progress, by address."""
        self._releases: deque[tuple[Address, _Release]] = deque()
        """All releases in `_cooling`, oldest first."""
        self._first_request: dict[Holder, int] = {}
        """The number of each key's first request. A later request may return the existing allocation."""
        self._changes: dict[int, PoolChangeRequested] = {}
        """The pending pool changes, by request number."""
        self._definitions: dict[str, list[Pool]] = {}
        """Every definition that each pool may have had, by pool name."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        match fact:
            case KeyRequested(is_allocation=True):
                self._first_request.setdefault((fact.machine, fact.key), fact.request_id)
            case KeyReleased() if request is not None:
                release = _Release(request.machine, request.when, fact.when)
                for address in fact.addresses:
                    self._cooling.put(address, release)
                    self._releases.append((address, release))
            case KeyAllocated() if request is not None:
                self._forget_cooled(fact.when)
                yield from self._check_reuse(request, fact)
                self._forget_moved(request.machine, fact.addresses)
            case PowerLost() | RecordsLost():
                self._forget(lambda _address, release: release.machine == fact.machine)
            case RunStarted():
                self._definitions = {pool.name: [pool] for pool in fact.pools}
            case PoolChangeRequested():
                self._changes[fact.request_id] = fact
            case PoolChangeConfirmed() | Abandoned() if fact.request_id in self._changes:
                self._apply_change(self._changes.pop(fact.request_id))
            case Refused():
                self._changes.pop(fact.request_id, None)
            case _:
                pass

    def _check_reuse(self, request: KeyRequested, response: KeyAllocated) -> Iterator[str]:
        """Reports an address that its daemon has allocated to a new key too soon after releasing it."""
        is_repeat = self._first_request.get((request.machine, request.key)) != request.request_id
        if is_repeat or (response.free_before or 0) <= FREE_THRESHOLD:
            return
        for address in response.addresses:
            for release in self._cooling.overlapping(address):
                elapsed_s = response.when - release.requested_at
                is_same_machine = release.machine == request.machine
                if (
                    is_same_machine
                    and release.acknowledged_at <= request.when
                    and elapsed_s < self._shortest_cooldown_s(address)
                ):
                    yield (
                        f"{format_address(address)} was allocated to {request.key} at {request.machine} "
                        f"{elapsed_s:.3f} s after its release, although {response.free_before} addresses "
                        "were free"
                    )

    def _forget_moved(self, machine: str, addresses: Collection[Address]) -> None:
        """
        Forgets other machines' releases of the addresses that `machine` has just allocated.

        The addresses have evidently moved, so those cooldowns no longer apply, even if an address later
        returns to its former owner.
        """
        if any(
            release.machine != machine
            for address in addresses
            for release in self._cooling.overlapping(address)
        ):
            self._forget(
                lambda address, release: release.machine != machine and overlaps([address], addresses)
            )

    def _shortest_cooldown_s(self, address: Address) -> float:
        """Returns the shortest cooldown of an address under any definition of its pool, in seconds."""
        pools = [
            pool for definitions in self._definitions.values() for pool in pools_at(definitions, address)
        ]
        if not self._cooldown_s or not pools:
            return self._cooldown_s
        pool_cooldowns = (pool.cooldown_s for pool in pools)
        return min(
            self._cooldown_s if seconds is None else DRIFT_MARGIN * seconds for seconds in pool_cooldowns
        )

    def _forget_cooled(self, now: float) -> None:
        """
        Forgets the releases whose cooldown has ended.

        The queue is in the order of the responses, so some releases are kept slightly longer than necessary.
        """
        while self._releases and self._releases[0][1].acknowledged_at + self._cooldown_s <= now:
            self._cooling.remove(*self._releases.popleft())

    def _apply_change(self, change: PoolChangeRequested) -> None:
        """
        Records a pool change, and forgets the releases of the addresses that it removes from the pool.

        Another pool may take over those addresses at any time.
        """
        definitions = self._definitions.setdefault(change.name, [])
        remaining = domains_of([] if change.wanted is None else [change.wanted])
        removed = [
            (ring, addresses)
            for pool in definitions
            for ring, domain in domains_of([pool]).items()
            for addresses in subtract(domain, remaining.get(ring, ()))
        ]
        self._forget(lambda address, _release: overlaps([address], removed))
        if change.wanted is not None and change.wanted not in definitions:
            definitions.append(change.wanted)

    def _forget(self, matches: Callable[[Address, _Release], bool]) -> None:
        forgotten = [release for release in self._releases if matches(*release)]
        for address, release in forgotten:
            self._cooling.remove(address, release)
        self._releases = deque(release for release in self._releases if release not in forgotten)
