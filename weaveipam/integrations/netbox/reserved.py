"""
Allocates Service addresses from a NetBox tenant, using the same scheme as PureLB.

An operator creates the tenant's addresses in advance with the status `reserved`, which here means free. To
allocate an address, this module changes its status to `active`, and starts its description with the cluster's
*mark*, a tag that identifies the cluster. It also appends a JSON *note* to the record's comments, which lists
the Services that use the address, and the description to restore when it is released.

An address can have several records, for example in two VRFs. It is free only if all of them are free. Every
cluster updates the oldest of these records, so if two clusters compete for the address, one of their
conditional updates fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from ipaddress import ip_address, ip_interface
from typing import Any

from ring.address import Family
from weaveipam.integrations.address_manager import (
    AddressRequest,
    ExternalIpam,
    FullError,
    ManagerError,
    ManagerUnavailableError,
    Usage,
)
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    Body,
    Filters,
    NetBox,
    Record,
    RejectedError,
    missing_fields_update,
)
from weaveipam.integrations.netbox.marks import Mark, has_any_mark, vrf_of

ATTEMPTS = 5
"""The most attempts at an update while other clients keep changing the same record."""
_NOTE = re.compile(r"\s*```weaveipam\r?\n(.*)\r?\n```")


@dataclass(frozen=True, slots=True)
class _Note:
    """The data that is stored in the comments of an active address."""

    services: Sequence[str] = ()
    sharing_key: str = ""
    description: str = ""
    """The record's original description."""

    def without(self, service: str) -> _Note:
        return replace(self, services=[name for name in self.services if name != service])


class ReservedAddresses(ExternalIpam):
    """
    An address manager for the addresses of one NetBox tenant.

    Args:
        url: NetBox's URL, with or without `/api/`.
        tenant: The tenant's slug.
        token: Returns the API token. It is called for each request.
        cluster: The name with which this cluster marks its addresses.
        vrf: The name of the only VRF to allocate from. An empty string means the global table, and None means
            all VRFs.
        custom_fields: Values for custom fields that are empty in a record when it is updated.

    Raises:
        ManagerError: the URL is invalid, or the tenant is empty.
    """

    def __init__(
        self,
        url: str,
        tenant: str,
        token: Callable[[], str],
        cluster: str,
        *,
        vrf: str | None = None,
        custom_fields: Mapping[str, Any] | None = None,
    ) -> None:
        self._netbox = NetBox(url, token)
        self._tenant = tenant.strip()
        if not self._tenant:
            raise ManagerError("the tenant is empty. Specify the slug of a tenant in NetBox")
        self._vrf = vrf
        self._custom_fields = custom_fields or {}
        if vrf is None:
            table = ""
        elif vrf:
            table = f" in VRF {vrf!r}"
        else:
            table = " in the global table"
        self._name = f"tenant {self._tenant}{table}"
        self._mark = Mark.of(cluster, "service")
        self._lock = asyncio.Lock()

    async def allocate(self, request: AddressRequest) -> Sequence[str]:
        """
        Allocates the requested addresses, and returns them in request order.

        A request for an address family gets the lowest free address. If one address cannot be allocated, the
        others that this call has allocated are released again. They stay allocated to the Service if NetBox
        is unavailable, or if that release fails too.
        """
        choices: Sequence[str | Family] = [_normalize(text) for text in request.addresses] or request.families
        async with self._lock:
            existing = [
                _address_of(record)
                for record in await self._records_of(request.service)
                if self._is_in_vrf(record)
            ]
            allocated: list[str] = []
            try:
                for choice in dict.fromkeys(choices):
                    reused = next((ip for ip in existing if choice in {ip, _family(ip)}), None)
                    allocated.append(reused or await self._activate(choice, request))
            except ManagerUnavailableError:
                raise  # a retry finds and reuses the addresses that were allocated
            except ManagerError:
                for ip in set(allocated) - set(existing):
                    with contextlib.suppress(ManagerError):  # on failure, `holders` still lists the address
                        await self._release(request.service, ip, unmarked=False)
                raise
            return allocated

    async def release(self, service: str, address: str | None = None) -> None:
        """
        Sets one address of a Service, or all of them if `address` is None, back to `reserved`.

        If `address` is given, it is freed even if it has no mark, because PureLB may have allocated it before
        the migration to weaveipam.
        """
        async with self._lock:
            if address is not None:
                await self._release(service, _normalize(address), unmarked=True)
                return
            for record in await self._records_of(service):
                await self._release(service, _address_of(record), unmarked=False)

    async def usage(self) -> Usage:
        """Returns the tenant's utilization, counting active addresses as used and reserved ones as free."""
        by_address = self._by_address(await self._records({}, "reserved", "active"))
        used = Counter(
            _family(ip) for ip, duplicates in by_address.items() if "active" in map(_status, duplicates)
        )
        sizes = Counter(map(_family, by_address))
        return Usage(used=dict(used), sizes=dict(sizes), ranges=(f"NetBox {self._name}",))

    async def holders(self) -> Mapping[str, Sequence[str]]:
        """Returns the active addresses that have this cluster's mark, by Service."""
        by_service: dict[str, list[str]] = {}
        for record in await self._records(self._mark.filters, "active"):
            for service in self._note(record).services:
                by_service.setdefault(service, []).append(_address_of(record))
        return by_service

    async def close(self) -> None:
        """Closes all connections."""
        await self._netbox.aclose()

    async def _activate(self, choice: str | Family, request: AddressRequest) -> str:
        """Activates a specific address, or the lowest free address of a family, and returns it."""
        for _ in range(ATTEMPTS):
            for record in await self._candidates(choice, request):
                note = self._note(record)
                if not note.services:
                    note = _Note((), request.sharing_key, self._original_description(record))
                if await self._write(record, replace(note, services=[*note.services, request.service])):
                    return _address_of(record)
        raise self._contention_error()

    async def _candidates(self, choice: str | Family, request: AddressRequest) -> list[Record]:
        """Returns the records that a Service may take, lowest first, or raises ManagerError if none exist."""
        if isinstance(choice, Family):
            by_address = self._by_address(await self._records({"family": int(choice)}, "reserved", "active"))
            free = [
                duplicates[0]
                for ip, duplicates in by_address.items()
                if _family(ip) is choice and all(map(_is_free, duplicates))
            ]
            if not free:
                raise FullError(
                    f"{self._name} has no reserved IPv{int(choice)} address in NetBox. "
                    "Add addresses with this tenant and the status reserved"
                    f"{self._vrf_hint(by_address.values())}"
                )
            return sorted(free, key=lambda record: int(ip_address(_address_of(record))))
        duplicates = self._by_address(await self._records_at(choice)).get(choice)
        if not duplicates:
            raise ManagerError(
                f"{choice} is not a reserved address of {self._name} in NetBox. Add it, or use another"
            )
        used = [record for record in duplicates if not _is_free(record)]
        key = request.sharing_key
        if others := [record for record in used if not key or self._note(record).sharing_key != key]:
            users = ", ".join(self._note(others[0]).services)
            raise ManagerError(
                f"{choice} is in use{f' by {users}' if users else ''}, according to "
                f"NetBox{self._vrf_hint([duplicates])}"
            )
        return (used or duplicates)[:1]

    def _is_in_vrf(self, record: Record) -> bool:
        return self._vrf in {None, vrf_of(record)}

    def _by_address(self, records: Iterable[Record]) -> dict[str, list[Record]]:
        """Groups records by address, keeping their order, and omits those outside the configured VRF."""
        by_address: dict[str, list[Record]] = {}
        for record in filter(self._is_in_vrf, records):
            by_address.setdefault(_address_of(record), []).append(record)
        return by_address

    @staticmethod
    def _vrf_hint(groups: Iterable[Sequence[Record]]) -> str:
        """Returns a hint for an error message if an address is free in one VRF, but in use in another."""
        for duplicates in groups:
            used = {vrf_of(record) for record in duplicates if not _is_free(record)}
            if used and any(vrf_of(record) not in used for record in duplicates):
                ip = _address_of(duplicates[0])
                return f". {ip} is in several VRFs: if these are separate networks, set vrf"
        return ""

    async def _release(self, service: str, ip: str, *, unmarked: bool) -> None:
        """
        Removes a Service from an address, and frees the address if no other Service uses it.

        With `unmarked`, an address without any cluster's mark is freed too, as PureLB may have allocated it.
        """
        for _ in range(ATTEMPTS):
            active = [record for record in await self._records_at(ip) if _status(record) == "active"]
            in_vrf = list(filter(self._is_in_vrf, active))
            # Search all VRFs, because the `vrf` setting may have changed since the Service got the address.
            if own := [record for record in active if service in self._note(record).services]:
                done = [await self._write(record, self._note(record).without(service)) for record in own]
            elif unmarked and len(in_vrf) == 1 and _may_belong_to_purelb(in_vrf[0]):
                done = [await self._change(in_vrf[0], {"status": "reserved"})]
            else:
                return
            if all(done):
                return
            unmarked = unmarked and not own
        raise self._contention_error()

    async def _write(self, record: Record, note: _Note) -> bool:
        """
        Writes a record's note, or frees the record if the note lists no Services.

        Returns False if another client changed the record first.
        """
        comments = _NOTE.sub("", record["comments"])
        changes = {"status": "reserved", "description": note.description, "comments": comments}
        if note.services:
            # NetBox renders comments as Markdown. A code block, with backticks escaped, keeps names literal.
            line = json.dumps(asdict(note)).replace("`", "\\u0060")
            changes = {
                "status": "active",
                "description": self._mark.describe(", ".join(note.services)),
                "comments": f"{comments}\n\n```weaveipam\n{line}\n```".lstrip(),
            }
        return await self._change(record, changes)

    async def _change(self, record: Record, changes: Body) -> bool:
        missing = missing_fields_update(record, self._custom_fields)
        return await self._netbox.update_if_unchanged(ADDRESSES, record, changes | missing)

    def _note(self, record: Record) -> _Note:
        """Returns the note of a record that this cluster has activated, or an empty note for any other."""
        return _parse_note(record) if self._mark.is_on(record) and _status(record) == "active" else _Note()

    @staticmethod
    def _original_description(record: Record) -> str:
        """
        Returns the description that a record had before any cluster allocated it.

        A free record can still have a mark and a note, if a user has freed it by changing only its status. In
        that case, the original description is in the note.
        """
        return _parse_note(record).description if has_any_mark(record) else record["description"]

    async def _records_of(self, service: str) -> list[Record]:
        records = await self._records(self._mark.filters, "active")
        return [record for record in records if service in self._note(record).services]

    async def _records_at(self, ip: str) -> list[Record]:
        records = await self._records({"address": ip}, "reserved", "active")
        return [record for record in records if _address_of(record) == ip]

    async def _records(self, filters: Filters, *statuses: str) -> list[Record]:
        def keep(record: Record) -> bool:
            tenant = record["tenant"]
            return tenant is not None and tenant["slug"] == self._tenant and _status(record) in statuses

        try:
            query = {**filters, "tenant": self._tenant, "status": statuses}
            return await self._netbox.records(ADDRESSES, query, keep)
        except RejectedError as error:
            raise ManagerError(f"{error}. Check that {self._tenant!r} is the slug of a tenant") from None

    def _contention_error(self) -> ManagerError:
        return ManagerError(
            f"cannot change the addresses of tenant {self._tenant} in NetBox: other clients change them at "
            "the same time, or the token may only view them"
        )


def _parse_note(record: Record) -> _Note:
    match = _NOTE.search(record["comments"])
    try:
        return _Note(**json.loads(match[1])) if match else _Note()
    except (ValueError, TypeError):  # a user has edited the note
        return _Note()


def _is_free(record: Record) -> bool:
    return _status(record) == "reserved" and not record.get("assigned_object_id")


def _may_belong_to_purelb(record: Record) -> bool:
    """Returns whether PureLB may have activated a record, since it neither marks nor assigns addresses."""
    return not has_any_mark(record) and not record.get("assigned_object_id")


def _status(record: Record) -> str:
    return record["status"]["value"]


def _address_of(record: Record) -> str:
    return str(ip_interface(record["address"]).ip)


def _family(ip: str) -> Family:
    return Family.V6 if ":" in ip else Family.V4


def _normalize(text: str) -> str:
    try:
        return str(ip_address(text.strip()))
    except ValueError:
        raise ManagerError(f"{text!r} is not an IP address") from None
