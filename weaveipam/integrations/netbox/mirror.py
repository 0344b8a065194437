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
from typing import Any, Literal

from weaveipam.client.internal_client import InternalClient
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.integrations.address_manager import ManagerUnavailableError
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    BATCH,
    TENANTS,
    VRFS,
    Body,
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
    RecordLocation,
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
        self._desired: dict[RecordLocation, RecordContent] = {}
        """The desired record at each location, according to the allocations."""
        self._stored: dict[RecordLocation, dict[int, RecordContent]] = {}
        """The cached records that have this cluster's mark, by location and then by record ID."""
        self._stored_until = 0.0
        """The monotonic time at which `_stored` must be reloaded from NetBox."""
        self._blocked: dict[RecordLocation, Discrepancy] = {}
        """The blocked locations, each with the reason. They are retried after the next full reload."""
        self._staging_problem = ""
        """The reason why records cannot be created inside populated ranges. It is cleared with `_blocked`."""
        self._interrupted: set[RecordLocation] = set()
        """The locations that `write` has attempted since it last ran to completion."""
        self._ids: dict[tuple[str, str], int] = {}
        """The cached IDs of VRFs and tenants, by API path and name."""
        self.hold_reason = ""
        """Why no records may be deleted at present, or empty if the list of allocations is complete."""
        self.unknown_pools: list[str] = []
        """The configured names of pools to mirror that do not exist."""
        self.written = dict.fromkeys(("created", "changed", "deleted"), 0)
        """The number of records written so far, by kind of change."""

    async def read_cluster(self) -> None:
        """Lists the allocations of all members, and puts deletions on hold if the list may be incomplete."""
        names = set(self._config.mirror)
        existing = names if "*" in names else names & {pool.name for pool in await self._daemon.pools()}
        self.unknown_pools = sorted(names - existing)
        pools: list[str | None] = [None] if "*" in names else [*existing]
        desired, silent = await read_entries(self._daemon, self._config, self._mark, pools)
        hold = f"{', '.join(silent)} did not respond" if silent else ""
        self._blocked = {
            location: why
            for location, why in self._blocked.items()
            if desired.get(location) == self._desired.get(location)
        }
        self._desired, self.hold_reason = desired, hold or "the owners of addresses are not known yet"
        if not hold:
            # A daemon that has just started may not know all members yet, and so does not query them. Their
            # addresses still count as unreachable, which shows that the list is incomplete.
            counts = await self._daemon.usage()
            if not any(count.unreachable for count in counts if names & {"*", count.name}):
                self.hold_reason = ""

    async def read_netbox(self) -> None:
        """Reloads all of this cluster's records from NetBox, if the cached copy has expired."""
        if time.monotonic() < self._stored_until:
            return
        stored: dict[RecordLocation, dict[int, RecordContent]] = {}
        for path in FIELDS:
            for record in await self._netbox.records(path, self._mark.filters, self._mark.is_on):
                location = RecordLocation.of_record(path, record)
                stored.setdefault(location, {})[record["id"]] = RecordContent.of_record(path, record)
        self._stored, self._blocked, self._ids = stored, {}, {}
        self._staging_problem = ""
        self._stored_until = time.monotonic() + self._config.verify_interval

    def backlog(self) -> list[RecordLocation]:
        """Returns the locations whose records are out of date and are not blocked."""
        return [location for location in self._differing() if location not in self._blocked]

    def blocked(self) -> list[Discrepancy]:
        """Returns the writes that NetBox rejected, or that conflict with a record that must be left alone."""
        return list(self._blocked.values())

    async def differences(self) -> list[Discrepancy]:
        """Returns all discrepancies, after rereading their records from NetBox. Changes nothing there."""
        for batch in _batches(self._writable()):
            await self._reread(batch)
        return [
            self._blocked.get(location) or self._difference(location)
            for location in sorted(self._differing())
        ]

    async def write(self) -> None:
        """Writes the backlog to NetBox. Locations at which an earlier attempt was interrupted come last."""
        backlog = self._writable()
        first = [location for location in backlog if location not in self._interrupted]
        last = [location for location in backlog if location in self._interrupted]
        for batch in (*_batches(first), *_batches(last)):
            self._interrupted.update(batch)
            # Reread the batch first, because bulk writes cannot be conditional, and the response to an
            # earlier write may have been lost.
            records = await self._reread(batch)
            await self._write([location for location in batch if location not in self._blocked], records)
        self._interrupted.clear()

    def _writable(self) -> list[RecordLocation]:
        """Returns the backlog, without the deletions while those are on hold."""
        return [location for location in self.backlog() if location in self._desired or not self.hold_reason]

    def _current_id(self, location: RecordLocation) -> int | None:
        """
        Returns the ID of the record that describes the address's current user, or None if there is none.

        All other records of this cluster at the location are stale.
        """
        desired, stored = self._desired.get(location), self._stored.get(location, {})
        return min((key for key in stored if desired and stored[key].has_same_user(desired)), default=None)

    def _differing(self) -> Iterator[RecordLocation]:
        for location, entry in self._desired.items():
            if list(self._stored.get(location, {}).values()) != [entry]:
                yield location
        yield from (location for location in self._stored if location not in self._desired)

    def _difference(self, location: RecordLocation) -> Discrepancy:
        desired, stored = self._desired.get(location), list(self._stored.get(location, {}).values())
        if desired is None:
            kind, detail = (
                ("held", self.hold_reason) if self.hold_reason else ("stale", stored[0].description)
            )
        elif not stored:
            kind, detail = "missing", desired.description
        else:
            kind, detail = "changed", f"{' '.join(desired)}; NetBox has {', '.join(map(' '.join, stored))}"
        return Discrepancy(kind, location.address, location.vrf, detail)

    async def _reread(self, batch: Sequence[RecordLocation]) -> dict[int, Record]:
        """
        Rereads the records at these locations, and returns them by ID.

        This also updates the cache and `_blocked`.
        """
        path = batch[0].path
        records = await self._netbox.records(
            path,
            {FIELDS[path]: [location.address for location in batch]},
            lambda record: RecordLocation.of_record(path, record) in batch,
        )
        for location in batch:
            self._stored.pop(location, None)
        self._cache(path, filter(self._mark.is_on, records))
        for record in records:
            location = RecordLocation.of_record(path, record)
            if location in self._desired and location not in self._stored:
                why = f"{self._desired[location].description}; NetBox has another: {record['description']!r}"
                self._blocked[location] = Discrepancy("taken", location.address, location.vrf, why)
            elif (
                self._mark.is_on(record)
                and record.get("assigned_object_id")
                and record["id"] != self._current_id(location)
            ):
                why = f"{record['description']} is released, but an interface has it. Unassign it in NetBox"
                self._blocked[location] = Discrepancy("assigned", location.address, location.vrf, why)
        return {record["id"]: record for record in records}

    def _cache(self, path: str, records: Iterable[Record]) -> None:
        for record in records:
            location = RecordLocation.of_record(path, record)
            self._stored.setdefault(location, {})[record["id"]] = RecordContent.of_record(path, record)

    async def _write(self, batch: Sequence[RecordLocation], records: Mapping[int, Record]) -> None:
        """Deletes, updates and creates the records of one batch. `records` are its current records, by ID."""
        requests: dict[str, list[tuple[RecordLocation, Body]]] = {"DELETE": [], "PATCH": [], "POST": []}
        for location in batch:
            desired, stored = self._desired.get(location), self._stored.get(location, {})
            current = self._current_id(location)
            requests["DELETE"] += [
                (location, {"id": record_id}) for record_id in stored if record_id != current
            ]
            if desired is not None:
                fields = {FIELDS[location.path]: desired.cidr, "description": desired.description}
                if current is None:
                    requests["POST"].append((location, fields))
                elif stored[current] != desired:
                    missing = missing_fields_update(
                        records[current], self._extra_fields(location.path).get("custom_fields", {})
                    )
                    requests["PATCH"].append((location, {"id": current, **fields, **missing}))
        for method, items in requests.items():
            if allowed := [item for item in items if item[0] not in self._blocked]:
                await (self._create(allowed) if method == "POST" else self._send(method, allowed))
        refused = [self._blocked[location] for location in batch if location in self._blocked]
        # If a whole batch was rejected, the next one will probably fail too, so end the round. Records that
        # could not be staged (`unrecorded`) do not count, because staging is not attempted again until the
        # next reload.
        if sum(difference.kind != "unrecorded" for difference in refused) == BATCH:
            raise RejectedError(HTTPStatus.BAD_REQUEST, refused[0].detail)

    async def _create(self, items: Sequence[tuple[RecordLocation, Body]]) -> None:
        """Creates records, through staging addresses for those that lie inside a populated range."""
        path, vrf, _ = items[0][0]
        populated: set[str] = set()
        if path == ADDRESSES:
            addresses = [location.address for location, _ in items]
            populated = await find_populated(self._netbox, self._block_mark, vrf, addresses)
        if direct := [item for item in items if item[0].address not in populated]:
            await self._send("POST", direct)
        if staged := [item for item in items if item[0].address in populated]:
            await self._send("POST", staged, staged=True)

    async def _create_staged(self, bodies: Sequence[Body]) -> list[Record]:
        if self._staging_problem:
            raise StagingError(HTTPStatus.BAD_REQUEST, self._staging_problem)
        try:
            return await create_staged(self._netbox, bodies)
        except (ManagerUnavailableError, DeniedError):
            self._stored_until = 0.0  # the next round must find any records that were left staged
            raise

    async def _send(
        self, method: str, items: Sequence[tuple[RecordLocation, Body]], *, staged: bool = False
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
        for location, fields in items:
            del self._stored[location][fields["id"]]
            if not self._stored[location]:
                del self._stored[location]

    def _block(
        self, items: Sequence[tuple[RecordLocation, Body]], error: RejectedError, kind: str = "refused"
    ) -> None:
        for location, _ in items:
            self._blocked[location] = Discrepancy(kind, location.address, location.vrf, str(error))

    def _extra_fields(self, kind: str) -> Mapping[str, Any]:
        return self._config.address_fields if kind == ADDRESSES else self._config.prefix_fields

    async def _new_record_fields(self, kind: str, vrf: str) -> Body:
        fields = new_fields(self._extra_fields(kind), self._config.tags)
        named: tuple[tuple[str, str, Literal["name", "slug"], str | None], ...] = (
            ("vrf", VRFS, "name", vrf),
            ("tenant", TENANTS, "slug", self._config.tenant),
        )
        for field, path, key, value in named:
            if value:
                if (path, value) not in self._ids:
                    self._ids[path, value] = await self._netbox.id_of(path, key, value)
                fields[field] = self._ids[path, value]
        return fields


def _batches(locations: Iterable[RecordLocation]) -> Iterator[list[RecordLocation]]:
    """Groups locations by kind and VRF, and yields them in batches of up to `BATCH`."""
    groups: dict[tuple[str, str], list[RecordLocation]] = {}
    for location in locations:
        groups.setdefault((location.path, location.vrf), []).append(location)
    for group in groups.values():
        for start in range(0, len(group), BATCH):
            yield group[start : start + BATCH]
