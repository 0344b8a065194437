"""Adds the addresses of WeaveReservations to `reserve` of the pools that contain them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from ring.address import Family, Range, format_range
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.log import Log
from weaveipam.controller.pools.spec import AddressSet, Table, places_of, texts_of, without
from weaveipam.controller.pools.status import short_ranges
from weaveipam.controller.reconciler import Key, Reconciler, key_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.objects import Condition, is_uninstall, with_conditions, write_status

RESERVATIONS = Kind("weavereservations", "weaveipam.io", name="WeaveReservation")

SOON_S = 1.0
"""Seconds until the controller looks again whether a pool has the change."""
USED_S = 60.0
"""Seconds until the controller looks again whether reserved addresses are still in use."""


class NetworkRanges(NamedTuple):
    """The addresses of some object."""

    network: str
    places: AddressSet


class Reservations:
    """
    Keeps the objects while this controller leads.

    Args:
        client: Connected to the API server.
        cluster: The pools.
        log: Writes the log.
        changed: Gets the names of pools that must reserve other addresses than before.
    """

    def __init__(
        self, client: Client, cluster: ClusterPools, log: Log, changed: Callable[[Collection[str]], None]
    ) -> None:
        self.shares: dict[str, tuple[str, ...]] = {}
        """The addresses that each pool must reserve, by its name."""
        self.applied: dict[str, tuple[str, ...]] = {}
        """What each pool does reserve."""
        self._objects = Reconciler(
            client, RESERVATIONS, self._handle, log, at_once=4, deleted=self._note_deleted
        )
        self._deleted: dict[Key, Object] = {}
        self._client = client
        self._cluster = cluster
        self._changed = changed
        self._wanted: dict[Key, NetworkRanges] = {}
        self._generations: dict[Key, tuple[str, int] | None] = {}
        """UID and generation of the objects in `_wanted`, and of invalid ones."""
        self._parts: dict[Key, list[tuple[str, str]]] = {}
        """The pools that have addresses of each object, and these addresses, sorted."""
        self._pools: dict[str, tuple[Table, NetworkRanges]] = {}
        """The addresses of each pool, with the table that they are from."""

    async def run(self) -> None:
        """Works until cancelled."""
        await self._objects.run()

    async def listed(self) -> None:
        """Waits until all objects are known."""
        await self._objects.listed.wait()
        self._read()

    def assign(self) -> None:
        """
        Finds the pools of all reserved addresses again, after pools or objects have changed.

        This takes n log n steps for n ranges. Objects that change together need only one call.
        """
        tables = self._cluster.tables
        self._pools = {
            name: known if (known := self._pools.get(name)) and known[0] is table else (table, _places(table))
            for name, table in tables.items()
        }
        pairs = overlaps({name: wanted for name, (_, wanted) in self._pools.items()}, self._wanted)
        shares: dict[str, list[str]] = {}
        parts: dict[Key, list[tuple[str, str]]] = {}
        for pool, key, text in pairs:
            shares.setdefault(pool, []).append(text)
            parts.setdefault(key, []).append((pool, text))
        before, self.shares = self.shares, {pool: tuple(sorted(set(texts))) for pool, texts in shares.items()}
        moved, self._parts = self._parts, {key: sorted(found) for key, found in parts.items()}
        for key in {**moved, **self._parts}:
            if moved.get(key) != self._parts.get(key):
                self._objects.again(key)
        self._changed([pool for pool in {**before, **shares} if before.get(pool) != self.shares.get(pool)])

    def _note_deleted(self, item: Object) -> None:
        self._deleted[key_of(item)] = item

    async def _handle(self, key: Key) -> float | None:
        item = self._objects.objects.get(key)
        last = self._deleted.get(key)
        if last and item is None and await is_uninstall(self._client, RESERVATIONS, last):
            return None  # the pools stay as they are
        self._deleted.pop(key, None)
        if self._generations.get(key) != _generation(item):
            self._read()
            self.assign()
        if item is None or not self._cluster.cluster:
            return None if item is None else SOON_S
        condition, again_s = await self._condition(key, item)
        status = {
            "observedGeneration": item["metadata"]["generation"],
            "conditions": with_conditions(item, condition),
            "addresses": short_ranges(item["spec"]["addresses"]),
        }
        if pools := dict.fromkeys(pool for pool, _ in self._parts.get(key, ())):
            status["pools"] = ",".join(pools)  # some API servers refuse an empty text
        self._objects.wrote(await write_status(self._client, RESERVATIONS, item, status))
        return again_s

    def _read(self) -> None:
        """Reads all objects that have changed, because often many change together."""
        present = {key: _generation(item) for key, item in self._objects.objects.items()}
        changed = [key for key, generation in present.items() if self._generations.get(key) != generation]
        gone = self._generations.keys() - present.keys()
        self._generations = present
        for key in (*changed, *gone):
            self._wanted.pop(key, None)
        for key in changed:
            spec = self._objects.objects[key]["spec"]
            try:
                places = places_of(spec["addresses"])
            except ValueError:
                continue  # the condition of the object says it
            self._wanted[key] = NetworkRanges(spec.get("network") or DEFAULT_NETWORK, places)

    async def _condition(self, key: Key, item: Object) -> tuple[Condition, float | None]:
        """The condition of an object, and after how many seconds it may be another one."""
        wanted = self._wanted.get(key)
        if wanted is None:
            return _invalid(item["spec"]["addresses"]), None
        parts = self._parts.get(key, ())
        if left := without(wanted.places, places_of(text for _, text in parts)):
            message = f"{listed(texts_of(left))} is in no pool of network {wish.network}"
            return Condition("Ready", is_true=False, reason="NoPool", message=message), None
        for pool, _ in parts:
            if self.applied.get(pool) != self.shares.get(pool):
                message = f"pool {pool} does not reserve them yet. See kubectl describe weavepools"
                return Condition("Ready", is_true=False, reason="Waiting", message=message), SOON_S
        if users := await self._cluster.users(wanted.network, wanted.places):
            message = f"no other pod gets these addresses, but some are in use: {listed(users)}"
            return Condition("Ready", is_true=True, reason="InUse", message=message), USED_S
        message = "only a pod that asks for exactly one of these addresses gets it"
        return Condition("Ready", is_true=True, reason="Reserved", message=message), None


def _generation(item: Object | None) -> tuple[str, int] | None:
    """What changes if somebody edits an object, or deletes it and creates it again."""
    return None if item is None else (item["metadata"]["uid"], item["metadata"]["generation"])


def _places(table: Table) -> NetworkRanges:
    ranges = [entry if isinstance(entry, str) else entry["range"] for entry in table["ranges"]]
    return NetworkRanges(table.get("network") or DEFAULT_NETWORK, places_of(ranges))


def _invalid(texts: Collection[str]) -> Condition:
    """The condition for addresses that cannot be read."""
    message = ""
    for text in texts:
        try:
            places_of([text])
        except ValueError as error:
            message = str(error)
    return Condition("Ready", is_true=False, reason="Invalid", message=message)


def overlaps(
    pools: Mapping[str, NetworkRanges], reservations: Mapping[Key, NetworkRanges]
) -> list[tuple[str, Key, str]]:
    """All addresses that a pool and an object share: the pool, the object, and a range as text."""
    spots = [
        (wanted.network, family, addresses, owner)
        for owners in (pools, reservations)
        for owner, wanted in owners.items()
        for family, ranges in wanted.places.items()
        for addresses in ranges
    ]
    spots.sort(key=lambda spot: (spot[0], spot[1], spot[2].start))
    found: list[tuple[str, Key, str]] = []
    open_spots: list[tuple[str, Family, Range, str | Key]] = []
    for spot in spots:
        _, family, addresses, owner = spot
        open_spots = [
            other for other in open_spots if other[:2] == spot[:2] and other[2].stop > addresses.start
        ]
        for *_, others, other in open_spots:
            both = others.meet(addresses)
            if both and isinstance(owner, str) is not isinstance(other, str):
                pool, key = (owner, other) if isinstance(owner, str) else (other, owner)
                found.append((pool, key, format_range(family, both)))  # type: ignore[arg-type]
        open_spots.append(spot)
    return found
