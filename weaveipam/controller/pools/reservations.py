"""
Reconciles WeaveReservations, which withhold addresses from automatic allocation.

The daemons do not know about WeaveReservations, so the controller adds their addresses to the `reserve`
setting of the pools that contain them. One reservation can span several pools, and a pool's *share* is the
part of all reservations that lies within its ranges.

This module computes the shares, and writes the status of the reservations. `sync` writes the shares to the
pools, and reports back through `Reservations.note_applied`. The other writers of pools use
`reserved_addresses`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from ring.address import Family, Range, format_range
from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import user_of
from weaveipam.controller.pools.reserved_users import ReservedUsers
from weaveipam.controller.pools.spec import ranges_of
from weaveipam.controller.pools.status import short_ranges
from weaveipam.controller.pools.usage import allocations_in
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key, Source, key_of
from weaveipam.kube.objects import Condition, is_uninstall, with_conditions
from weaveipam.kube.workqueue import DONE, Result, Topic

RESERVATIONS = Kind("weavereservations", "weaveipam.io", name="WeaveReservation")

IN_USE_RETRY_S = 60.0
"""Seconds between two checks of whether reserved addresses are still in use."""


class NetworkRanges(NamedTuple):
    """The network and addresses of a pool or a reservation."""

    network: str
    addresses: AddressSet


class Reservations:
    """Reconciles WeaveReservations. `changed` is called with the names of pools whose share has changed."""

    def __init__(self, controller: Controller, changed: Callable[[Collection[str]], None]) -> None:
        self._shares: dict[str, tuple[str, ...]] = {}
        """The ranges that each pool must reserve for WeaveReservations, by pool name."""
        self._applied: dict[str, tuple[str, ...]] = {}
        """The share that was last applied to each pool, by pool name."""
        self._manager = controller.manager
        self._changed = changed
        self._deleted: dict[Key, Object] = {}
        """The last state of each deleted reservation, until its deletion has been processed."""
        self._wanted: dict[Key, NetworkRanges] = {}
        """The addresses of each valid reservation."""
        self._generations: dict[Key, tuple[str, int] | None] = {}
        """The UID and generation of each reservation when it was last parsed, including invalid ones."""
        self._overlaps: dict[Key, list[tuple[str, str]]] = {}
        """For each reservation, its overlaps with pools, as sorted pairs of pool name and range."""
        self._pools: dict[str, NetworkRanges] = {}
        """The network and addresses of each pool, by pool name."""
        self._users: dict[Key, ReservedUsers] = {}
        """The inspector of each reservation whose addresses are in use."""
        controller.cleanup.callback(self._manager.reservation_problems.clear)
        self._is_outdated = False
        """Whether a reservation has been created, edited or deleted since the shares were computed."""
        self._objects = controller.informer(Source(RESERVATIONS))
        controller.report_unserved(self._objects)
        self._queue = controller.queue(self._reconcile, workers=4)
        controller.watch(self._objects, self._note_changed, self._note_deleted)

    def share_of(self, pool: str) -> tuple[str, ...]:
        """Returns the ranges that a pool must reserve within the ranges that it has now."""
        self._catch_up()
        return self._shares.get(pool, ())

    def share_after(self, pool: str, wanted: NetworkRanges) -> tuple[str, ...]:
        """Returns the ranges that a pool must reserve once it has the `wanted` addresses."""
        self._catch_up()
        if wanted == self._pools.get(pool):
            return self.share_of(pool)
        return tuple(sorted({text for _, _, text in overlaps({pool: wanted}, self._wanted)}))

    def note_cluster(self) -> None:
        """Parses and enqueues all reservations. Call this once the pools of a cluster are known."""
        self._parse_changed()
        self._update_shares(self._pools)
        self._queue.add_all(self._objects.objects)

    def note_pools(self, names: Collection[str]) -> None:
        """Updates the shares of pools that were created, changed or deleted."""
        before, tables = {name: self._pools.get(name) for name in names}, self._manager.pools.tables
        for name in names:
            if table := tables.get(name):
                network = table.get("network") or DEFAULT_NETWORK
                self._pools[name] = NetworkRanges(network, address_set(ranges_of(table)))
            else:
                self._pools.pop(name, None)
        if changed := dict.fromkeys(name for name in names if self._pools.get(name) != before[name]):
            self._update_shares(changed)

    def note_applied(self, pool: str, reserved: tuple[str, ...]) -> None:
        """Records the share that a pool now reserves, and wakes the reservations that were waiting for it."""
        self._applied[pool] = reserved
        self._queue.wake(Topic("reserved", pool))

    def _update_shares(self, pools: Collection[str]) -> None:
        """
        Recomputes the shares of the given pools, after those pools or any reservations have changed.

        This takes O(n log n) time for the n ranges of these pools and of all reservations. One call is enough
        for reservations that change together.
        """
        shares: dict[str, set[str]] = {}
        by_reservation = {
            key: [part for part in pairs if part[0] not in pools] for key, pairs in self._overlaps.items()
        }
        existing_pools = {pool: self._pools[pool] for pool in pools if pool in self._pools}
        for pool, key, text in overlaps(existing_pools, self._wanted):
            shares.setdefault(pool, set()).add(text)
            by_reservation.setdefault(key, []).append((pool, text))
        before = {pool: self._shares.pop(pool, None) for pool in pools}
        self._shares |= {pool: tuple(sorted(texts)) for pool, texts in shares.items()}
        previous = self._overlaps
        self._overlaps = {key: sorted(pairs) for key, pairs in by_reservation.items() if pairs}
        self._queue.add_all(key for key in by_reservation if previous.get(key) != self._overlaps.get(key))
        self._changed([pool for pool in pools if before[pool] != self._shares.get(pool)])

    def _note_changed(self, key: Key) -> None:
        # A deletion only counts once `_reconcile` has ruled out an uninstall.
        if item := self._objects.objects.get(key):
            self._is_outdated |= self._generations.get(key) != _generation(item)
        self._queue.add(key)

    def _catch_up(self) -> None:
        """Recomputes the shares if reservations have changed, even if they have not been reconciled yet."""
        if self._is_outdated:
            self._parse_changed()
            self._update_shares(self._pools)

    def _note_deleted(self, item: Object) -> None:
        self._deleted[key_of(item)] = item

    async def _reconcile(self, key: Key) -> Result:
        item = self._objects.objects.get(key)
        last = self._deleted.get(key)
        if last and item is None and await is_uninstall(self._manager.client, RESERVATIONS, last):
            return DONE  # an uninstall leaves the pools unchanged
        self._deleted.pop(key, None)
        self._is_outdated |= self._generations.get(key) != _generation(item)
        self._catch_up()
        if not self._manager.pools.cluster:
            return DONE
        # Check this before the users are listed, because a pool that is still waiting can gain users.
        waiting = [
            pool
            for pool, _ in self._overlaps.get(key, ())
            if self._applied.get(pool) != self._shares.get(pool)
        ]
        users = await self._inspect_users(key)
        if item is None:
            return DONE
        condition = self._condition(key, item, waiting, users)
        status = {
            "observedGeneration": item["metadata"]["generation"],
            "conditions": with_conditions(item, condition),
            "addresses": short_ranges(item["spec"]["addresses"]),
        }
        if pools := dict.fromkeys(pool for pool, _ in self._overlaps.get(key, ())):
            status["pools"] = ",".join(pools)  # some API servers reject an empty string
        await self._objects.write_status(item, status)
        return Result(IN_USE_RETRY_S if users else None, [Topic("reserved", pool) for pool in waiting])

    async def _inspect_users(self, key: Key) -> list[str]:
        """Describes all users of a reservation's addresses, and updates the finding about them."""
        manager, name, reservation = self._manager, key[1], self._wanted.get(key)
        allocations = (
            await allocations_in(manager.daemon, *reservation)
            if reservation and key in self._overlaps
            else []
        )
        problem = None
        if reservation and allocations:
            inspector = self._users.setdefault(key, ReservedUsers(manager.client, name))
            problem = await inspector.inspect(allocations, reservation.addresses)
        else:
            self._users.pop(key, None)
        manager.reservation_problems.pop(name, None)
        if problem:
            manager.reservation_problems[name] = problem
        return [*map(user_of, allocations)]

    def _parse_changed(self) -> None:
        """Parses all reservations that have changed, because many of them often change together."""
        generations = {key: _generation(item) for key, item in self._objects.objects.items()}
        changed = [key for key, generation in generations.items() if self._generations.get(key) != generation]
        gone = self._generations.keys() - generations.keys()
        self._generations, self._is_outdated = generations, False
        for key in (*changed, *gone):
            self._wanted.pop(key, None)
        for key in changed:
            spec = self._objects.objects[key]["spec"]
            try:
                addresses = address_set(spec["addresses"])
            except ValueError:
                continue  # the reservation's condition reports the error
            self._wanted[key] = NetworkRanges(spec.get("network") or DEFAULT_NETWORK, addresses)

    def _condition(self, key: Key, item: Object, waiting: list[str], users: list[str]) -> Condition:
        """Returns a reservation's Ready condition. `waiting` lists the pools that lack their share."""
        reservation = self._wanted.get(key)
        if reservation is None:
            return _invalid_condition(item["spec"]["addresses"])
        parts = self._overlaps.get(key, ())
        if unpooled := reservation.addresses - address_set(text for _, text in parts):
            message = f"{listed(texts_of(unpooled))} is in no pool of network {reservation.network}"
            return Condition("Ready", is_true=False, reason="NoPool", message=message)
        if waiting:
            message = f"pool {waiting[0]} does not reserve them yet. See kubectl describe weavepools"
            return Condition("Ready", is_true=False, reason="Waiting", message=message)
        if users:
            message = f"no other pod gets these addresses, but some are in use: {listed(users)}"
            return Condition("Ready", is_true=True, reason="InUse", message=message)
        message = "only a pod that asks for exactly one of these addresses gets it"
        return Condition("Ready", is_true=True, reason="Reserved", message=message)


def _generation(item: Object | None) -> tuple[str, int] | None:
    """Returns a value that changes when an object is edited, or is deleted and recreated."""
    return None if item is None else (item["metadata"]["uid"], item["metadata"]["generation"])


def _invalid_condition(texts: Collection[str]) -> Condition:
    """Returns the condition for a reservation whose addresses cannot be parsed."""
    message = ""
    for text in texts:
        try:
            address_set([text])
        except ValueError as error:
            message = str(error)
    return Condition("Ready", is_true=False, reason="Invalid", message=message)


def overlaps(
    pools: Mapping[str, NetworkRanges], reservations: Mapping[Key, NetworkRanges]
) -> list[tuple[str, Key, str]]:
    """Returns every overlap of a pool with a reservation, as (pool name, reservation key, range)."""
    spans = [
        (owned.network, family, addresses, owner)
        for owners in (pools, reservations)
        for owner, owned in owners.items()
        for family, ranges in owned.addresses.items()
        for addresses in ranges
    ]
    # Sweep over the ranges in address order, and keep those that reach the current address in `open_spans`.
    # An `owner` is either a pool's name (a string) or a reservation's key (a tuple).
    spans.sort(key=lambda span: (span[0], span[1], span[2].start))
    result: list[tuple[str, Key, str]] = []
    open_spans: list[tuple[str, Family, Range, str | Key]] = []
    for span in spans:
        _, family, addresses, owner = span
        open_spans = [
            other for other in open_spans if other[:2] == span[:2] and other[2].stop > addresses.start
        ]
        for *_, others, other in open_spans:
            overlap = others.meet(addresses)
            if overlap and isinstance(owner, str) is not isinstance(other, str):
                pool, key = (owner, other) if isinstance(owner, str) else (other, owner)
                result.append((pool, key, format_range(family, overlap)))  # type: ignore[arg-type]
        open_spans.append(span)
    return result
