"""
Converts ServiceGroups and the cluster's pools into one representation, the `AddressSource`.

A ServiceGroup (a *group*) is a PureLB resource that either lists address ranges or refers to an external
IPAM. Each range of a source has its own list of free addresses, which `address_table` keeps up to date.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple, cast

from ring.address import Family, Range, format_range, meeting, parse_address, parse_range, subtract
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.free_list import AddressRange, FreeList, Span
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.protocol.values import Pool
from weaveipam.kube.client import Object
from weaveipam.kube.service_messages import source_name
from weaveipam.kube.service_status import Announced, Announcers, Mode

KINDS = ("local", "remote", "external", "netbox")
"""The types of ServiceGroup. A group's spec must have exactly one of these fields."""
SOCKET = "/var/run/purelb/ipam.sock"
"""The default Unix socket of an external IPAM's gRPC server."""


class Subrange:
    """One address range of a source, with its free list."""

    def __init__(
        self,
        family: Family,
        ranges: tuple[Range, ...],
        *,
        text: str,
        subnet: str,
        length: int | None = None,
        reserved: tuple[Range, ...] = (),
    ) -> None:
        """
        Initially all addresses are free.

        Args:
            family: The IP family of the addresses.
            ranges: The usable parts of the range, sorted and disjoint.
            text: The range as it appears in messages and in the group's status.
            subnet: The CIDR of the network that the range belongs to, or an empty string if it is unknown.
            length: The prefix length with which nodes add an address to an interface, or None for the
                default.
            reserved: The reserved addresses, which are never chosen automatically.
        """
        self.family = family
        self.ranges = ranges
        self.text = text
        self.subnet = subnet
        self.length = length
        self.reserve(reserved)
        self.released: dict[AddressRange, None] = {}
        """The addresses that Services have released, oldest first, whether or not they are free."""
        self.used = 0
        """The number of addresses in the range that Services use."""

    def reserve(self, reserved: tuple[Range, ...]) -> None:
        """Sets the reserved addresses. Call it before any address is held or released."""
        spans = [Span(self.family, self.ranges, self.family.bits)]
        blocks = [AddressRange(self.family, part) for part in reserved]
        self.free_list = FreeList(spans, reserved=blocks)
        self.never_used = FreeList(spans, reserved=blocks)
        """The free addresses that are not in `released`."""

    def hold(self, ip: AddressRange) -> None:
        """Records that an address is no longer free."""
        self.free_list.hold(ip)
        self.never_used.hold(ip)

    def release(self, ip: AddressRange) -> None:
        """Undoes `hold`."""
        self.free_list.release(ip)
        self.never_used.release(ip)

    def note_released(self, ip: AddressRange, *, is_recorded: bool) -> None:
        """Appends an address to `released`, or removes it."""
        if is_recorded:
            self.released[ip] = None
            self.never_used.hold(ip)
        else:
            del self.released[ip]
            self.never_used.release(ip)

    def oldest_released(self, avoid: Mapping[Family, Sequence[Range]]) -> AddressRange | None:
        """Returns the free address that was released first, apart from the sorted ranges in `avoid`."""
        if not self.free_list.free:
            return None
        avoided = avoid.get(self.family, ())
        for ip in self.released:
            is_free = not (self.free_list.is_held(ip) or self.free_list.is_reserved(ip))
            if is_free and not meeting(avoided, ip.addresses):
                return ip
        return None

    def __contains__(self, ip: AddressRange) -> bool:
        return ip.family is self.family and bool(meeting(self.ranges, ip.addresses))


class NetBoxTenant(NamedTuple):
    """The settings of a group that allocates from the reserved addresses of a NetBox tenant."""

    url: str
    tenant: str
    namespace: str
    """The namespace of the group, which also contains the Secret with the API token."""
    vrf: str | None = None
    """The name of the VRF. An empty string means the global table, and None means all VRFs."""
    custom_fields: str = "{}"
    """The NetBox custom fields, encoded as JSON so that the settings are hashable."""


class GrpcPool(NamedTuple):
    """The settings of a group that allocates from a pool of an external gRPC server."""

    socket: str
    pool: str
    provider: str


@dataclass(eq=False, slots=True, kw_only=True)
class AddressSource:
    """A ServiceGroup or a pool from which Services get addresses."""

    kind: Literal["group", "pool"]
    name: str
    mode: Mode
    subranges: tuple[Subrange, ...] = ()
    """The ranges in the order in which they are used. Empty if the group has an external IPAM."""
    external_ipam: NetBoxTenant | GrpcPool | None = None
    """The external IPAM that supplies the addresses, if any."""
    length: int | None = None
    """The prefix length with which nodes add an external IPAM's address, or None for the default."""
    skips_dad: bool = False
    """Whether nodes skip IPv6 duplicate address detection."""
    is_multi: bool = False
    """Whether a Service gets one address from each range (`multiPool`)."""
    is_balanced: bool = False
    """Whether the range with the fewest used addresses is tried first (`balancePools`)."""
    is_disabled: bool = False
    pool: Pool | None = None
    """The pool, whose rules decide which Services it serves. None for a group."""
    namespaces: tuple[str, ...] = ()
    enforces: bool = False
    """Whether the group sets `enforceNamespaces`."""
    is_namespace_default: bool = False
    announcers: tuple[Announcers, ...] = ()
    """The nodes and interfaces that may announce a group's addresses. For pools, the daemons know them."""
    preallocated: Mapping[AddressRange, str] = field(default_factory=dict)
    """The Service for which each preallocated address is reserved, as `NAMESPACE/NAME`."""
    draining: AddressSet = field(default_factory=AddressSet)
    """The addresses that will be removed from the pool as soon as all of them are free."""

    def __str__(self) -> str:
        return source_name(self.kind, self.name)

    def subrange_of(self, ip: AddressRange) -> Subrange | None:
        """Returns the first range that contains an address, or None."""
        return next((subrange for subrange in self.subranges if ip in subrange), None)

    def addresses(self) -> AddressSet:
        """Returns the addresses of all ranges."""
        return union_of(*(AddressSet.of(it.family, part) for it in self.subranges for part in it.ranges))

    def reserve(self, reserved_in: Callable[[AddressSet], AddressSet]) -> None:
        """Keeps some addresses of each range from automatic assignment. Call it before holding any."""
        for part in self.subranges:
            reserved = reserved_in(AddressSet({part.family: part.ranges}))
            part.reserve(reserved.get(part.family, ()))

    @property
    def has_mode(self) -> bool:
        """Whether `mode` was chosen, which it was not for a pool without `services`."""
        return self.pool is None or bool(self.pool.services)

    def announced(self, ip: AddressRange) -> Announced:
        """Returns the entry that tells nodes how to announce one of this source's addresses."""
        subrange = self.subrange_of(ip)
        length = subrange.length if subrange else self.length
        # As in PureLB, one node announces a `remote` group's address if that is in a subnet of the nodes.
        # Otherwise all nodes would respond to ARP for it.
        is_auto = self.kind == "group" and self.mode == "remote" and subrange is not None
        return Announced(
            ip.address,
            "auto" if is_auto else self.mode,
            subrange.subnet if subrange else "",
            length if length is not None and length <= ip.family.bits else None,
            self.skips_dad and ip.family is Family.V6,
        )


def source_from_pool(
    pool: Pool, draining: AddressSet | None = None, reservations: AddressSet | None = None
) -> AddressSource:
    """
    Converts a pool into a source.

    Args:
        pool: The pool.
        draining: The addresses that are being removed from the pool.
        reservations: The addresses of WeaveReservations, whether or not the pool reserves them yet.
    """
    subranges = []
    for entry in pool.ranges:
        family, text = entry.family, format_range(entry.family, entry.range)
        kept = kept_out(pool, family, [entry])
        usable = subtract((entry.range,), (*kept.excluded, *kept.gateways))
        reserved = (*kept.on_request, *meeting((reservations or AddressSet()).get(family, ()), entry.range))
        first = AddressRange(family, entry.range).address
        # If the range is a whole CIDR, its prefix length gives only the pool's size, not the subnet.
        is_subnet_known = 1 << (family.bits - entry.prefix_length) > entry.range.size
        subnet = (
            str(ipaddress.ip_network(f"{first}/{entry.prefix_length}", strict=False))
            if is_subnet_known
            else ""
        )
        subranges.append(Subrange(family, usable, text=text, subnet=subnet, reserved=reserved))
    return AddressSource(
        kind="pool",
        name=pool.name,
        mode=cast("Mode", pool.services or "auto"),
        subranges=tuple(subranges),
        is_disabled=pool.disabled,
        pool=pool,
        draining=draining or AddressSet(),
        preallocated={
            AddressRange(
                preallocation.family, Range(preallocation.address, preallocation.address + 1)
            ): preallocation.name
            for preallocation in pool.preallocations
        },
    )


def source_from_group(item: Object) -> AddressSource:
    """
    Converts a ServiceGroup of either API version into a source.

    Raises:
        ValueError: the group is invalid. The message explains why.
    """
    spec, metadata = item.get("spec") or {}, item["metadata"]
    kinds = [kind for kind in KINDS if spec.get(kind) is not None]
    if len(kinds) != 1:
        raise ValueError(f"spec has {' and '.join(kinds) or 'no addresses'}. Write one of {', '.join(KINDS)}")
    kind, settings = kinds[0], spec[kinds[0]]
    source = AddressSource(
        kind="group",
        name=metadata["name"],
        mode=settings.get("announce") or cast("Mode", "auto" if kind == "netbox" else kind),
        skips_dad=bool(settings.get("skipIPv6DAD")),
        is_multi=bool(settings.get("multiPool")),
        is_balanced=bool(settings.get("balancePools")),
        namespaces=tuple(dict.fromkeys(spec.get("namespaces") or ())),
        enforces=bool(spec.get("enforceNamespaces")),
        is_namespace_default=bool(spec.get("namespaceDefault")),
    )
    if (source.enforces or source.is_namespace_default) and not source.namespaces:
        raise ValueError("enforceNamespaces and namespaceDefault need spec.namespaces. List some there")
    if kind == "netbox":
        url, tenant = (settings.get(key, "").strip() for key in ("url", "tenant"))
        if not url or not tenant:
            raise ValueError("netbox needs url and tenant. Write both")
        custom_fields = json.dumps(settings.get("customFields") or {}, sort_keys=True)
        source.external_ipam = NetBoxTenant(
            url, tenant, metadata["namespace"], settings.get("vrf"), custom_fields
        )
        source.length = _parse_aggregation(settings.get("aggregation"), Family.V6.bits)
    elif kind == "external":
        source.external_ipam = GrpcPool(
            settings.get("socket") or SOCKET, source.name, settings.get("provider", "")
        )
    else:
        source.subranges = tuple(_parse_subranges(kind, settings, source.mode))
        if not source.subranges:
            raise ValueError(f"{kind} has no addresses. Add v4pools or v6pools")
    return source


def _parse_subranges(kind: str, settings: Mapping[str, Any], mode: Mode) -> Iterator[Subrange]:
    """Yields a group's ranges: `v4pools`, `v4pool`, `v6pools`, `v6pool`, and last the legacy `pool` field."""
    entries = [
        (f"{kind}.v{family:d}pool", family, entry)
        for family in Family
        for entry in (*(settings.get(f"v{family:d}pools") or ()), settings.get(f"v{family:d}pool"))
        if entry
    ]
    for where, family, entry in [*entries, *([(kind, None, settings)] if settings.get("pool") else ())]:
        try:
            yield _parse_subrange(entry, family, mode)
        except ValueError as error:
            raise ValueError(f"{where}: {error}") from None


def _parse_subrange(entry: Mapping[str, Any], expected: Family | None, mode: Mode) -> Subrange:
    text = (entry.get("pool") or "").strip()
    family, addresses = _parse_group_range(text)
    if expected not in {None, family}:
        raise ValueError(f"{text} has IPv{family:d} addresses. Move it to v{family:d}pools")
    written = (entry.get("subnet") or "").strip()
    try:
        subnet = ipaddress.ip_network(written, strict=False)
    except ValueError:
        raise ValueError(f"subnet {written!r} is not a CIDR. Write the network that {text} is in") from None
    whole = Range(int(subnet.network_address), int(subnet.broadcast_address) + 1)
    if subnet.version != family or meeting((whole,), addresses) != (addresses,):
        raise ValueError(f"{text} is not inside the subnet {subnet}. Correct one of them")
    length = _parse_aggregation(entry.get("aggregation"), family.bits)
    if length is None and mode == "remote":
        length = subnet.prefixlen
    return Subrange(family, (addresses,), text=text, subnet=str(subnet), length=length)


def _parse_group_range(text: str) -> tuple[Family, Range]:
    """Parses a range as `parse_range` does, but a CIDR with host bits starts at the address as written."""
    if "/" not in text:
        return parse_range(text.replace(" ", ""))
    family, start = parse_address(text.partition("/")[0])
    return family, Range(start, int(ipaddress.ip_network(text, strict=False).broadcast_address) + 1)


def _parse_aggregation(aggregation: str | None, bits: int) -> int | None:
    """Parses a group's `aggregation` into a prefix length, or None for the default."""
    text = (aggregation or "").strip()
    if text.lower() in {"", "default"}:
        return None
    digits = text.removeprefix("/")
    if not (digits.isascii() and digits.isdecimal() and 0 < int(digits) <= bits):
        raise ValueError(f"aggregation is {text!r}. Write default, or a prefix length up to /{bits}")
    return int(digits)
