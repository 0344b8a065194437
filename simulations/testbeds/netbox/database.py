"""The in-memory database of the fake NetBox server, with the filters and validation rules of NetBox 4.6."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network, ip_interface, ip_network
from typing import Any, TypeAlias

Record: TypeAlias = dict[str, Any]

ADDRESSES = "ipam/ip-addresses"
PREFIXES = "ipam/prefixes"
RANGES = "ipam/ip-ranges"
VRFS = "ipam/vrfs"
TENANTS = "tenancy/tenants"
TAGS = "extras/tags"
DESCRIPTION_CHARACTERS = 200
_EPOCH = datetime(2026, 1, 1, tzinfo=UTC)
_DEFAULTS = {"vrf": None, "tenant": None, "status": "active", "description": "", "comments": ""}


class RefusalError(Exception):
    """An error that the server turns into an HTTP response with a status of 400 or higher."""

    def __init__(self, status: int, body: Any) -> None:
        super().__init__(status, body)
        self.status = status
        self.body = {"detail": body} if isinstance(body, str) else body


def _address_text(record: Record) -> str:
    """Returns a record's address or prefix, or the first address of a range."""
    return str(record.get("address") or record.get("prefix") or record["start_address"])


def _host(text: str) -> str:
    return str(ip_interface(text).ip)


def _is_inside(inner: str, outer: str) -> bool:
    return ip_interface(inner).ip in ip_network(outer)


def _is_child(inner: str, outer: str) -> bool:
    return _is_inside(inner, outer) and ip_network(inner).prefixlen > ip_network(outer).prefixlen


def _bounds(record: Record) -> list[tuple[int, int]]:
    """Returns the first and last address of an IP address or range record, as (IP version, integer) pairs."""
    texts = (record.get("address") or record[field] for field in ("start_address", "end_address"))
    return [(host.version, int(host)) for host in map(ip_interface, texts)]


_FILTERS: Mapping[str, Callable[[Record, str], bool]] = {
    "id__gt": lambda record, value: record["id"] > int(value),
    "name": lambda record, value: record.get("name") == value,
    "slug": lambda record, value: record.get("slug") == value,
    "status": lambda record, value: record["status"] == value,
    "last_updated": lambda record, value: record["last_updated"] == value,
    "description__isw": lambda record, value: record["description"].lower().startswith(value.lower()),
    "description__nisw": lambda record, value: not record["description"].lower().startswith(value.lower()),
    "family": lambda record, value: ip_interface(_address_text(record)).version == int(value),
    "address": lambda record, value: _address_text(record).partition("/")[0] == value,
    "prefix": lambda record, value: _address_text(record) == value,
    "parent": lambda record, value: _is_inside(_address_text(record), value),
    "within": lambda record, value: _is_child(_address_text(record), value),
}


class Database:
    """Tables of records, keyed by ID. A record refers to its VRF and tenant by their IDs."""

    def __init__(self) -> None:
        self.tables: dict[str, dict[int, Record]] = {
            name: {} for name in (ADDRESSES, PREFIXES, RANGES, VRFS, TENANTS, TAGS)
        }
        self.ignored_filters: set[str] = set()
        """Filters to treat as unknown. NetBox silently ignores unknown filters."""
        self.refused: set[str] = set()
        """Addresses and prefixes for which writes are rejected, as a custom validator might do."""
        self.custom_fields: dict[str, dict[str, bool]] = {ADDRESSES: {}, PREFIXES: {}}
        """Whether each custom field is required, keyed by table and then by field name."""
        self.allows_updates_in_ranges = True
        """Set it to False to reject updates of addresses in a populated range, as NetBox 4.3 to 4.4.8 do."""
        self._ticks = itertools.count(1)

    def add(self, table: str, **fields: Any) -> Record:
        """Validates and stores a new record, and returns it."""
        return self.store(table, self.validate(table, fields))

    def all(self, table: str) -> list[Record]:
        """Returns all records in a table, ordered by ID."""
        return list(self.tables[table].values())

    def store(self, table: str, record: Record) -> Record:
        """Stores a validated record with a new `last_updated` time, and returns it."""
        tick = next(self._ticks)
        time = f"{_EPOCH + timedelta(microseconds=tick):%Y-%m-%dT%H:%M:%S.%fZ}"
        stored = {"id": tick, **record, "last_updated": time}
        self.tables[table][stored["id"]] = stored
        return stored

    def validate(self, table: str, fields: Record) -> Record:
        """Validates a record, and returns it as it would be stored. Raises `RefusalError` if invalid."""
        record = {**_DEFAULTS, **fields}
        for field in ("description", "comments"):
            record[field] = record[field].strip()
            if "\0" in record[field]:
                raise RefusalError(400, {field: ["Null characters are not allowed."]})
        if len(record["description"]) > DESCRIPTION_CHARACTERS:
            raise RefusalError(400, {"description": ["Ensure this field has no more than 200 characters."]})
        if table in {ADDRESSES, PREFIXES}:
            self._check_extras(table, record)
            field = "address" if table == ADDRESSES else "prefix"
            record[field] = str(ip_interface(record[field]))
            if _host(record[field]) in self.refused:
                raise RefusalError(400, {field: ["A validator refuses this value."]})
            start = record[field].partition("/")[0] + "/" if table == ADDRESSES else record[field]
            for other in self.tables[table].values():
                is_same = other[field].startswith(start) and other["vrf"] == record["vrf"]
                if is_same and other["id"] != record.get("id"):
                    raise RefusalError(400, {field: [f"Duplicate found: {other[field]}"]})
        if table == ADDRESSES and "id" in record and not self.allows_updates_in_ranges:
            self.check_ranges(table, record)
        if table == RANGES:
            record.setdefault("mark_populated", False)
            self.check_ranges(table, record)
        return record

    def check_ranges(self, table: str, record: Record) -> None:
        """
        Rejects an IP range that is too large or overlaps another, or an address in a populated range.

        NetBox checks an address when it is created with POST. A script or a later edit can still put an
        address in any range.
        """
        first, last = _bounds(record)
        if last[1] - first[1] + 1 >= 2**31:
            raise RefusalError(500, "The size of the range does not fit into its column.")
        for other in self.all(RANGES):
            start, end = _bounds(other)
            if (
                other["vrf"] != record.get("vrf")
                or other["id"] == record.get("id")
                or last < start
                or end < first
            ):
                continue
            if table == RANGES:
                raise RefusalError(
                    400, {"__all__": [f"The range overlaps the one at {_address_text(other)}."]}
                )
            if other["mark_populated"]:
                raise RefusalError(
                    400, {"address": [f"{_address_text(record)} is inside range {_address_text(other)}."]}
                )

    def merge_fields(self, table: str, number: int, fields: Record) -> Record:
        """Returns an unvalidated copy of a record with updated fields. Custom fields are merged."""
        record = self.tables[table][number]
        custom = {**record.get("custom_fields", {}), **fields.get("custom_fields", {})}
        return {**record, **fields, "custom_fields": custom}

    def _check_extras(self, table: str, record: Record) -> None:
        known, values = self.custom_fields[table], record.get("custom_fields", {})
        for name in values.keys() - known.keys():
            why = f"Custom field '{name}' does not exist for this object type."
            raise RefusalError(400, {"custom_fields": {name: why}})
        for name, is_required in known.items():
            if is_required and values.get(name) in {None, ""}:
                raise RefusalError(400, {"__all__": [f"Missing required custom field '{name}'."]})
        for tag in record.get("tags", ()):
            if all(tag["slug"] != other["slug"] for other in self.all(TAGS)):
                why = f"Related object not found using the provided attributes: {tag}"
                raise RefusalError(400, {"tags": [[why]]})

    def matching(self, table: str, query: Mapping[str, Sequence[str]]) -> Iterator[Record]:
        """Yields the records that match every known filter. A filter matches if any of its values does."""
        slugs = {record["slug"]: record["id"] for record in self.all(TENANTS)}
        filters = dict(_FILTERS)
        filters["tenant"] = lambda record, value: record["tenant"] == slugs[value]
        known = {name: query[name] for name in filters if name in query and name not in self.ignored_filters}
        if not set(known.get("tenant", ())) <= set(slugs):
            raise RefusalError(400, {"tenant": ["Select a valid choice."]})
        for record in self.all(table):
            if all(any(filters[name](record, value) for value in values) for name, values in known.items()):
                yield record

    def serialize(self, record: Record) -> Record:
        """Returns a record in the form in which the API serializes it."""
        vrf, tenant = self.tables[VRFS].get(record["vrf"]), self.tables[TENANTS].get(record["tenant"])
        return {
            **record,
            "status": {"value": record["status"], "label": record["status"].title()},
            "vrf": vrf and {"id": vrf["id"], "name": vrf["name"]},
            "tenant": tenant and {"id": tenant["id"], "slug": tenant["slug"]},
        }

    def free_addresses(self, prefix: Record) -> Iterator[str]:
        """Yields the addresses in a prefix that have no record, and are not in a populated range."""
        network = ip_network(prefix["prefix"])
        hosts = (
            ip_interface(each["address"]).ip for each in self.all(ADDRESSES) if each["vrf"] == prefix["vrf"]
        )
        taken = [(int(host), int(host)) for host in hosts if host in network]
        ends = [
            [ip_interface(record[field]).ip for field in ("start_address", "end_address")]
            for record in self.all(RANGES)
            if record["vrf"] == prefix["vrf"] and record.get("mark_populated")
        ]
        taken += ((int(first), int(last)) for first, last in ends if first in network and last in network)
        start, stop = int(network[0]), int(network[-1]) + 1
        if not prefix.get("is_pool") and network.prefixlen < network.max_prefixlen - 1:
            # Skip the network address and, for IPv4, the broadcast address.
            start, stop = start + 1, stop - isinstance(network, IPv4Network)
        # Yield the gaps between the taken intervals. The final entry ends the last gap.
        for first, last in (*sorted(taken), (stop, stop)):
            for number in range(start, min(first, stop)):
                yield f"{network[number - int(network[0])]}/{network.prefixlen}"
            start = max(start, last + 1)

    def free_prefix(self, parent: Record, length: int) -> str:
        """Returns the first free block of a given length in a prefix. Only child prefixes count as used."""
        outer = ip_network(parent["prefix"])
        children = [
            ip_network(record["prefix"])
            for record in self.all(PREFIXES)
            if record["vrf"] == parent["vrf"] and _is_child(record["prefix"], parent["prefix"])
        ]
        for block in outer.subnets(new_prefix=length) if length > outer.prefixlen else ():
            if not any(block.overlaps(child) for child in children):
                return str(block)
        raise RefusalError(409, "Insufficient resources are available to satisfy the request")
