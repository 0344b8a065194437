"""
Mirrors the cluster's allocations to NetBox, as IP address and prefix records.

The mirror has no queue. Each round compares the allocations with a cached copy of this cluster's records in
NetBox, and writes only the differences. This module uses the following terms:

- The cluster's *mark* is a tag in the description that identifies its records (see `marks`).
- A *location* is a kind of record, a VRF and an address. Records are compared location by location.
- The *backlog* consists of the locations whose records still have to be written.
- A location is *blocked* if NetBox has rejected its record, or if another record there must not be changed.
- NetBox rejects new addresses inside an IP range that is marked as *populated*. Such records are *staged*:
  they are created with a temporary address, and then updated (see `staging`).
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from weaveipam.client.internal_client import InternalClient
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.integrations.address_manager import ManagerUnavailableError
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    BATCH,
    TENANTS,
    VRFS,
    DeniedError,
    NetBox,
    Record,
    RejectedError,
    missing_fields_update,
    new_fields,
)
from weaveipam.integrations.netbox.entries import (
    FIELDS,
    Discrepancy,
    RecordContent,
    RecordPlace,
    read_entries,
)
from weaveipam.integrations.netbox.marks import Mark
from weaveipam.integrations.netbox.staging import StagingError, create_staged, find_populated


class Mirror:
    """Keeps one cluster's records up to date. Methods raise the errors of `NetBox` and `InternalClient`."""

    def __init__(self, config: NetBoxConfig, netbox: NetBox, daemon: InternalClient, cluster: str) -> None:
        """Creates an empty mirror. `cluster` is the cluster name that appears in the records' marks."""
        self._config = config
        self._netbox = netbox
        self._daemon = daemon
        self._mark = Mark.of(cluster)
        self._block_mark = Mark.of(cluster, "block")
        self._wanted: dict[RecordPlace, RecordContent] = {}
        """The desired record at each location, according to the allocations."""
        self._stored: dict[RecordPlace, dict[int, RecordContent]] = {}
        """The cached records that have this cluster's mark, by location and then by record ID."""
        self._stored_until = 0.0
        """The monotonic time at which `_stored` must be reloaded from NetBox."""
        self._blocked: dict[RecordPlace, Discrepancy] = {}
        """The blocked locations, each with the reason. They are retried after the next full reload."""
        self._staging_problem = ""
        """The reason why records cannot be created inside populated ranges. It is cleared with `_blocked`."""
        self._interrupted: set[RecordPlace] = set()
        """The locations that `write` has attempted since it last ran to completion."""
        self._ids: dict[tuple[str, str], int] = {}
        """The cached IDs of VRFs and tenants, by API path and name."""
        self.hold = ""
        """Why no records may be deleted at present, or empty if the list of allocations is complete."""
        self.unknown_pools: list[str] = []
        """The configured names of pools to mirror that do not exist."""
        self.written = dict.fromkeys(("created", "changed", "deleted"), 0)
        """The number of records written so far, by kind of change."""

    async def read_cluster(self) -> None:
        """Lists the allocations of all members, and puts deletions on hold if the list may be incomplete."""
        names = set(self._config.mirror)
        present = names if "*" in names else names & {pool.name for pool in await self._daemon.pools()}
        self.unknown_pools = sorted(names - present)
        pools: list[str | None] = [None] if "*" in names else [*present]
        wanted, silent = await read_entries(self._daemon, self._config, self._mark, pools)
        hold = f"{', '.join(silent)} did not respond" if silent else ""
        self._blocked = {
            place: why for place, why in self._blocked.items() if wanted.get(place) == self._wanted.get(place)
        }
        self._wanted, self.hold = wanted, hold or "the owners of addresses are not known yet"
        if not hold:
            # A daemon that has just started may not know all members yet, and so does not query them. Their
            # addresses still count as unreachable, which shows that the list is incomplete.
            counts = await self._daemon.usage()
            if not any(count.unreachable for count in counts if names & {"*", count.name}):
                self.hold = ""

    async def read_netbox(self) -> None:
        """Reloads all of this cluster's records from NetBox, if the cached copy has expired."""
        if time.monotonic() < self._stored_until:
            return
        stored: dict[RecordPlace, dict[int, RecordContent]] = {}
        for path in FIELDS:
            for record in await self._netbox.records(path, self._mark.filters, self._mark.is_on):
                place = RecordPlace.of_record(path, record)
                stored.setdefault(place, {})[record["id"]] = RecordContent.of_record(path, record)
        self._stored, self._blocked, self._ids = stored, {}, {}
        self._staging_problem = ""
        self._stored_until = time.monotonic() + self._config.verify_interval

    def backlog(self) -> list[RecordPlace]:
        """Returns the locations whose records are out of date and are not blocked."""
        return [place for place in self._differing() if place not in self._blocked]

    def blocked(self) -> list[Discrepancy]:
        """Returns the writes that NetBox rejected, or that conflict with a record that must be left alone."""
        return list(self._blocked.values())

    async def differences(self) -> list[Discrepancy]:
        """Returns all discrepancies, after rereading their records from NetBox. Changes nothing there."""
        for batch in _batches(self._writable()):
            await self._reread(batch)
        return [self._blocked.get(place) or self._difference(place) for place in sorted(self._differing())]

    async def write(self) -> None:
        """Writes the backlog to NetBox. Locations at which an earlier attempt was interrupted come last."""
        backlog = self._writable()
        first = [place for place in backlog if place not in self._interrupted]
        last = [place for place in backlog if place in self._interrupted]
        for batch in (*_batches(first), *_batches(last)):
            self._interrupted.update(batch)
            # Reread the batch first, because bulk writes cannot be conditional, and the response to an
            # earlier write may have been lost.
            records = await self._reread(batch)
            await self._write([place for place in batch if place not in self._blocked], records)
        self._interrupted.clear()

    def _writable(self) -> list[RecordPlace]:
        """Returns the backlog, without the deletions while those are on hold."""
        return [place for place in self.backlog() if place in self._wanted or not self.hold]

    def _current_id(self, place: RecordPlace) -> int | None:
        """
        Returns the ID of the record that describes the address's current user, or None if there is none.

        All other records of this cluster at the location are stale.
        """
        wanted, stored = self._wanted.get(place), self._stored.get(place, {})
        return min((key for key in stored if wanted and stored[key].is_for_user_of(wanted)), default=None)

    def _differing(self) -> Iterator[RecordPlace]:
        for place, entry in self._wanted.items():
            if list(self._stored.get(place, {}).values()) != [entry]:
                yield place
        yield from (place for place in self._stored if place not in self._wanted)

    def _difference(self, place: RecordPlace) -> Discrepancy:
        wanted, stored = self._wanted.get(place), list(self._stored.get(place, {}).values())
        if wanted is None:
            kind, detail = ("held", self.hold) if self.hold else ("stale", stored[0].description)
        elif not stored:
            kind, detail = "missing", wanted.description
        else:
            kind, detail = "changed", f"{' '.join(wanted)}; NetBox has {', '.join(map(' '.join, stored))}"
        return Discrepancy(kind, place.address, place.vrf, detail)

    async def _reread(self, batch: Sequence[RecordPlace]) -> dict[int, Record]:
        """
        Rereads the records at these locations, and returns them by ID.

        This also updates the cache and `_blocked`.
        """
        path = batch[0].path
        records = await self._netbox.records(
            path,
            {FIELDS[path]: [place.address for place in batch]},
            lambda record: RecordPlace.of_record(path, record) in batch,
        )
        for place in batch:
            self._stored.pop(place, None)
        self._cache(path, filter(self._mark.is_on, records))
        for record in records:
            place = RecordPlace.of_record(path, record)
            if place in self._wanted and place not in self._stored:
                why = f"{self._wanted[place].description}; NetBox has another: {record['description']!r}"
                self._blocked[place] = Discrepancy("taken", place.address, place.vrf, why)
            elif (
                self._mark.is_on(record)
                and record.get("assigned_object_id")
                and record["id"] != self._current_id(place)
            ):
                why = f"{record['description']} is released, but an interface has it. Unassign it in NetBox"
                self._blocked[place] = Discrepancy("assigned", place.address, place.vrf, why)
        return {record["id"]: record for record in records}

    def _cache(self, path: str, records: Iterable[Record]) -> None:
        for record in records:
            place = RecordPlace.of_record(path, record)
            self._stored.setdefault(place, {})[record["id"]] = RecordContent.of_record(path, record)

    async def _write(self, batch: Sequence[RecordPlace], records: Mapping[int, Record]) -> None:
        """Deletes, updates and creates the records of one batch. `records` are its current records, by ID."""
        requests: dict[str, list[tuple[RecordPlace, Record]]] = {"DELETE": [], "PATCH": [], "POST": []}
        for place in batch:
            wanted, stored = self._wanted.get(place), self._stored.get(place, {})
            current = self._current_id(place)
            requests["DELETE"] += [(place, {"id": record_id}) for record_id in stored if record_id != current]
            if wanted is not None:
                fields = {FIELDS[place.path]: wanted.cidr, "description": wanted.description}
                if current is None:
                    requests["POST"].append((place, fields))
                elif stored[current] != wanted:
                    missing = missing_fields_update(
                        records[current], self._extra_fields(place.path).get("custom_fields", {})
                    )
                    requests["PATCH"].append((place, {"id": current, **fields, **missing}))
        for method, items in requests.items():
            if allowed := [item for item in items if item[0] not in self._blocked]:
                await (self._create(allowed) if method == "POST" else self._send(method, allowed))
        refused = [self._blocked[place] for place in batch if place in self._blocked]
        # If a whole batch was rejected, the next one will probably fail too, so end the round. Records that
        # could not be staged (`unrecorded`) do not count, because staging is not attempted again until the
        # next reload.
        if sum(difference.kind != "unrecorded" for difference in refused) == BATCH:
            raise RejectedError(HTTPStatus.BAD_REQUEST, refused[0].detail)

    async def _create(self, items: Sequence[tuple[RecordPlace, Record]]) -> None:
        """Creates records, through staging addresses for those that lie inside a populated range."""
        path, vrf, _ = items[0][0]
        populated: set[str] = set()
        if path == ADDRESSES:
            addresses = [place.address for place, _ in items]
            populated = await find_populated(self._netbox, self._block_mark, vrf, addresses)
        if direct := [item for item in items if item[0].address not in populated]:
            await self._send("POST", direct)
        if staged := [item for item in items if item[0].address in populated]:
            await self._send("POST", staged, staged=True)

    async def _create_staged(self, bodies: Sequence[Record]) -> list[Record]:
        if self._staging_problem:
            raise StagingError(HTTPStatus.BAD_REQUEST, self._staging_problem)
        try:
            return await create_staged(self._netbox, bodies)
        except (ManagerUnavailableError, DeniedError):
            self._stored_until = 0.0  # the next round must find any records that were left staged
            raise

    async def _send(
        self, method: str, items: Sequence[tuple[RecordPlace, Record]], *, staged: bool = False
    ) -> None:
        """Sends a bulk write. It is atomic, so a rejected one is bisected to isolate the bad records."""
        path, vrf, _ = items[0][0]
        try:
            common = await self._new_record_fields(path, vrf) if method == "POST" else {}
        except RejectedError as error:
            self._block(items, error)
            return
        bodies = [{**common, **fields} for _, fields in items]
        try:
            if staged:
                records = await self._create_staged(bodies)
            else:
                records = (await self._netbox.request(method, path, body=bodies)).body or []
        except StagingError as error:
            self._staging_problem = str(error)
            self._block(items, error, "unrecorded")
            return
        except RejectedError as error:
            if len(items) == 1:
                self._block(items, error)
            else:
                await self._send(method, items[: len(items) // 2], staged=staged)
                await self._send(method, items[len(items) // 2 :], staged=staged)
            return
        self.written[{"POST": "created", "PATCH": "changed", "DELETE": "deleted"}[method]] += len(items)
        self._cache(path, records)
        if method != "DELETE":
            return
        for place, fields in items:
            del self._stored[place][fields["id"]]
            if not self._stored[place]:
                del self._stored[place]

    def _block(
        self, items: Sequence[tuple[RecordPlace, Record]], error: RejectedError, kind: str = "refused"
    ) -> None:
        for place, _ in items:
            self._blocked[place] = Discrepancy(kind, place.address, place.vrf, str(error))

    def _extra_fields(self, kind: str) -> Mapping[str, Any]:
        return self._config.address_fields if kind == ADDRESSES else self._config.prefix_fields

    async def _new_record_fields(self, kind: str, vrf: str) -> Record:
        fields = new_fields(self._extra_fields(kind), self._config.tags)
        named = (("vrf", VRFS, "name", vrf), ("tenant", TENANTS, "slug", self._config.tenant))
        for field, path, key, value in named:
            if value:
                if (path, value) not in self._ids:
                    self._ids[path, value] = await self._netbox.id_of(path, key, value)
                fields[field] = self._ids[path, value]
        return fields


def _batches(places: Iterable[RecordPlace]) -> Iterator[list[RecordPlace]]:
    """Groups locations by kind and VRF, and yields them in batches of up to `BATCH`."""
    groups: dict[tuple[str, str], list[RecordPlace]] = {}
    for place in places:
        groups.setdefault((place.path, place.vrf), []).append(place)
    for group in groups.values():
        for start in range(0, len(group), BATCH):
            yield group[start : start + BATCH]
