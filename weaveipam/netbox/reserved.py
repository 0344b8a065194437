"""
PureLB's scheme: the addresses of a tenant with the status `reserved` are free, and `active` ones are in use.

An active address has our mark in its description. A note at the end of its comments has its Services, and the
description that it gets back when it is released.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from ipaddress import ip_address, ip_interface

from ring.address import Family
from weaveipam.managers.interface import AbsentError, FullError, Manager, ManagerError, Usage, Wanted
from weaveipam.netbox.client import ADDRESSES, Filters, NetBox, Record, RejectedError
from weaveipam.netbox.marks import Mark, has_any_mark

ATTEMPTS = 5
"""How often a record is read again, if others change it at the same time."""
_NOTE = re.compile(r"\s*```weaveipam\r?\n(.*)\r?\n```")


@dataclass(frozen=True, slots=True)
class _Note:
    services: Sequence[str] = ()
    sharing_key: str = ""
    description: str = ""
    """What the record had before."""


class ReservedAddresses(Manager):
    """The addresses of one tenant."""

    can_list = True

    def __init__(self, url: str, tenant: str, token: Callable[[], str], cluster: str) -> None:
        """
        Does not connect yet.

        Args:
            url: Of NetBox, with or without `/api/`.
            tenant: Its slug.
            token: Called for each request.
            cluster: Marks the addresses of this cluster.

        Raises:
            ManagerError: the URL is wrong, or the tenant is empty.
        """
        self._netbox = NetBox(url, token)
        self._tenant = tenant.strip()
        if not self._tenant:
            raise ManagerError("the tenant is empty. Name the slug of a tenant in NetBox")
        self._mark = Mark.of(cluster, "service")
        self._lock = asyncio.Lock()

    async def allocate(self, wanted: Wanted) -> Sequence[str]:
        """All wanted addresses or none, in the order of the request. Takes the lowest reserved ones."""
        choices: Sequence[str | Family] = [_normal(text) for text in wanted.addresses] or wanted.families
        async with self._lock:
            held = [_host(record) for record in await self._held_by(wanted.service)]
            given: list[str] = []
            try:
                for choice in dict.fromkeys(choices):
                    kept = next((host for host in held if choice in {host, _family(host)}), None)
                    given.append(kept or await self._take(choice, wanted))
            except AbsentError:
                raise  # the next attempt finds the addresses by their notes
            except ManagerError:
                for host in set(given) - set(held):
                    with contextlib.suppress(ManagerError):  # `holders` still lists it
                        await self._release(wanted.service, host, unmarked=False)
                raise
            return given

    async def release(self, service: str, address: str | None = None) -> None:
        """Makes addresses reserved again. A named one may also be one that PureLB has made active."""
        async with self._lock:
            if address is not None:
                await self._release(service, _normal(address), unmarked=True)
                return
            for record in await self._held_by(service):
                await self._release(service, _host(record), unmarked=False)

    async def usage(self) -> Usage:
        """Counts active addresses as used, and reserved ones as free."""
        records = await self._records({}, "reserved", "active")
        used = Counter(_family(_host(record)) for record in records if _status(record) == "active")
        sizes = Counter(_family(_host(record)) for record in records)
        return Usage(used=dict(used), sizes=dict(sizes), ranges=(f"NetBox tenant {self._tenant}",))

    async def holders(self) -> Mapping[str, Sequence[str]]:
        """The addresses with the mark of this cluster, by Service."""
        found: dict[str, list[str]] = {}
        for record in await self._records(self._mark.filters, "active"):
            for service in self._note(record).services:
                found.setdefault(service, []).append(_host(record))
        return found

    async def close(self) -> None:
        """Closes all connections."""
        await self._netbox.aclose()

    async def _take(self, choice: str | Family, wanted: Wanted) -> str:
        for _ in range(ATTEMPTS):
            for record in await self._candidates(choice, wanted):
                note = self._note(record)
                if not note.services:
                    note = _Note((), wanted.sharing_key, self._own_description(record))
                if await self._write(record, replace(note, services=[*note.services, wanted.service])):
                    return _host(record)
        raise self._contested()

    async def _candidates(self, choice: str | Family, wanted: Wanted) -> list[Record]:
        """The records that a Service may take, the lowest first. Raises if there is none."""
        if isinstance(choice, Family):
            records = await self._records({"family": int(choice)}, "reserved")
            free = [record for record in records if _is_free(record) and _family(_host(record)) is choice]
            if not free:
                raise FullError(
                    f"tenant {self._tenant} has no reserved IPv{int(choice)} address in NetBox. "
                    "Add addresses with this tenant and the status reserved"
                )
            return sorted(free, key=lambda record: int(ip_address(_host(record))))
        records = await self._at(choice)
        if not records:
            raise ManagerError(
                f"{choice} is no reserved address of tenant {self._tenant} in NetBox. Add it, or use another"
            )
        key = wanted.sharing_key
        usable = [each for each in records if _is_free(each) or (key and self._note(each).sharing_key == key)]
        if not usable:
            users = ", ".join(self._note(records[0]).services)
            raise ManagerError(f"{choice} is in use{f' by {users}' if users else ''}, as NetBox says")
        return usable

    async def _release(self, service: str, host: str, *, unmarked: bool) -> None:
        for _ in range(ATTEMPTS):
            active = [record for record in await self._at(host) if _status(record) == "active"]
            if own := next((record for record in active if service in self._note(record).services), None):
                note = self._note(own)
                others = [name for name in note.services if name != service]
                done = await self._write(own, replace(note, services=others))
            elif unmarked and len(active) == 1 and _may_be_of_purelb(active[0]):
                done = await self._netbox.change_if_same(ADDRESSES, active[0], {"status": "reserved"})
            else:
                return
            if done:
                return
        raise self._contested()

    async def _write(self, record: Record, note: _Note) -> bool:
        """Stores the Services of an address. Returns False if another client has changed it first."""
        comments = _NOTE.sub("", record["comments"])
        changes = {"status": "reserved", "description": note.description, "comments": comments}
        if note.services:
            # Comments are Markdown. In a code block, and without backticks, names stay text.
            line = json.dumps(asdict(note)).replace("`", "\\u0060")
            changes = {
                "status": "active",
                "description": self._mark.describe(", ".join(note.services)),
                "comments": f"{comments}\n\n```weaveipam\n{line}\n```".lstrip(),
            }
        return await self._netbox.change_if_same(ADDRESSES, record, changes)

    def _note(self, record: Record) -> _Note:
        """The note of an address that this cluster uses; an empty one for all others."""
        return _note_in(record) if self._mark.is_on(record) and _status(record) == "active" else _Note()

    @staticmethod
    def _own_description(record: Record) -> str:
        """The description without a mark, which remains if a user has only changed the status."""
        return _note_in(record).description if has_any_mark(record) else str(record["description"])

    async def _held_by(self, service: str) -> list[Record]:
        records = await self._records(self._mark.filters, "active")
        return [record for record in records if service in self._note(record).services]

    async def _at(self, host: str) -> list[Record]:
        records = await self._records({"address": host}, "reserved", "active")
        return [record for record in records if _host(record) == host]

    async def _records(self, filters: Filters, *statuses: str) -> list[Record]:
        def keep(record: Record) -> bool:
            return (record["tenant"] or {}).get("slug") == self._tenant and _status(record) in statuses

        try:
            query = {**filters, "tenant": self._tenant, "status": statuses}
            return await self._netbox.records(ADDRESSES, query, keep)
        except RejectedError as error:
            raise ManagerError(f"{error}. Check that {self._tenant!r} is the slug of a tenant") from None

    def _contested(self) -> ManagerError:
        return ManagerError(
            f"cannot change the addresses of tenant {self._tenant} in NetBox: other clients change them at "
            "the same time, or the token may only view them"
        )


def _note_in(record: Record) -> _Note:
    found = _NOTE.search(record["comments"])
    try:
        return _Note(**json.loads(found[1])) if found else _Note()
    except (ValueError, TypeError):  # a user has edited it
        return _Note()


def _is_free(record: Record) -> bool:
    return _status(record) == "reserved" and not record.get("assigned_object_id")


def _may_be_of_purelb(record: Record) -> bool:
    """PureLB changes only the status: it neither marks an address nor assigns it to an interface."""
    return not has_any_mark(record) and not record.get("assigned_object_id")


def _status(record: Record) -> str:
    return str(record["status"]["value"])


def _host(record: Record) -> str:
    return str(ip_interface(record["address"]).ip)


def _family(host: str) -> Family:
    return Family.V6 if ":" in host else Family.V4


def _normal(text: str) -> str:
    try:
        return str(ip_address(text.strip()))
    except ValueError:
        raise ManagerError(f"{text!r} is no IP address") from None
