"""
The immutable result types of `Client` and `AsyncClient`, and their conversion from API responses.

For compatibility between releases, unknown fields in a response are ignored, and fields that the previous
release does not send have a default.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import lru_cache
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_interface,
    ip_network,
)
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeAlias

if TYPE_CHECKING:  # not imported at run time, so that the client loads faster
    from weaveipam.client import responses

IPAddress: TypeAlias = IPv4Address | IPv6Address
IPNetwork: TypeAlias = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class AddressRange:
    """
    An inclusive range of IP addresses, from `first` to `last`.

    It supports the `in` operator. `str` returns a single address or a CIDR if possible, and `FIRST-LAST`
    otherwise.
    """

    first: IPAddress
    last: IPAddress

    @property
    def size(self) -> int:
        """The number of addresses."""
        return int(self.last) - int(self.first) + 1

    def __contains__(self, address: IPAddress) -> bool:
        return address.version == self.first.version and int(self.first) <= int(address) <= int(self.last)

    def __str__(self) -> str:
        if self.size == 1:
            return str(self.first)
        # A CIDR has a size that is a power of two, and starts at a multiple of that size.
        if self.size.bit_count() == 1 and int(self.first) % self.size == 0:
            return f"{self.first}/{self.first.max_prefixlen - self.size.bit_length() + 1}"
        return f"{self.first}-{self.last}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Dns:
    """The DNS resolver settings that a pool provides with its addresses."""

    nameservers: tuple[IPAddress, ...] = ()
    domain: str | None = None
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A route that a pool provides with its addresses."""

    destination: IPNetwork
    gateway: IPAddress | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Address:
    """
    An allocated address or block, with the network settings of its pool.

    Attributes:
        address: The address, or the first address of the block.
        block: The allocated block. For a single address, this is a /32 or /128.
        prefix_length: The prefix length of the subnet that contains the address.
    """

    address: IPAddress
    block: IPNetwork
    prefix_length: int
    pool: str
    gateway: IPAddress | None = None
    dns: Dns | None = None
    routes: tuple[Route, ...] = ()
    vlan: int | None = None

    @property
    def is_block(self) -> bool:
        """Whether more than one address was allocated."""
        return self.block.prefixlen < self.block.max_prefixlen

    @property
    def interface(self) -> IPv4Interface | IPv6Interface:
        """The address with its subnet's prefix length, in the form that `ip address add` expects."""
        return ip_interface(f"{self.address}/{self.prefix_length}")


class _Table(dict[str, Any]):
    """An immutable `dict`. Unlike `MappingProxyType`, it works with `hash`, `json` and `pickle`."""

    __slots__ = ()

    def _refuse(self, *_arguments: object, **_keywords: object) -> NoReturn:
        raise TypeError("results cannot be changed. Make a copy with dict()")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))

    def __reduce__(self) -> tuple[Any, ...]:
        return _Table, (dict(self),)


@dataclass(frozen=True, slots=True, kw_only=True)
class Allocation:
    """
    The addresses that are allocated to a key.

    Attributes:
        key: The ID of the allocation, chosen by the client.
        node: The daemon that holds the allocation. None means the daemon that you are connected to.
        name: The name for which the addresses are preallocated or kept (sticky), if any.
        durable: Whether the allocation survives a power failure and the loss of its daemon.
        cluster_key: Whether the key is cluster-wide rather than local to one daemon.
        ttl: The time to live in seconds, or None if the allocation never expires.
        since: When the addresses were allocated, by the clock of the daemon's host. None if unknown.
        expires_at: When the allocation expires unless it is renewed, by the same clock. None if it never
            expires.
    """

    key: str
    addresses: tuple[Address, ...]
    network: str = "default"
    node: str | None = None
    name: str | None = None
    labels: Mapping[str, str] = _Table()
    durable: bool = False
    cluster_key: bool = False
    ttl: int | None = None
    since: datetime | None = None
    expires_at: datetime | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SilentMember:
    """
    A member that did not respond, and whose allocations may therefore be missing from a result.

    Attributes:
        incarnation: The number that distinguishes successive identities of a daemon with the same name.
        state: `alive`, `suspect`, `dead` or `left`.
        why: A human-readable reason for the missing response.
        earlier: Whether the member is an earlier identity of a daemon that may still be running.
        advice: What to do about a dead member, worded as the end of a sentence. Empty if there is no advice.
    """

    name: str
    incarnation: str
    state: str
    why: str
    earlier: bool
    advice: str

    def __str__(self) -> str:
        return f"{self.name}#{self.incarnation}" if self.earlier else self.name


@dataclass(frozen=True, slots=True, kw_only=True)
class Lookup:
    """
    The result of looking up an address, a key or a pod.

    Attributes:
        allocations: The matching allocations.
        pool: The pool that contains the address.
        owner: The daemon that owns the address, or None if it has no owner yet.
        unanswered: The members that did not respond. If there are none, `allocations` is complete.
    """

    allocations: tuple[Allocation, ...] = ()
    pool: str | None = None
    owner: str | None = None
    unanswered: tuple[SilentMember, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """
    A current or past allocation.

    Attributes:
        until: When the allocation ended, by the clock of the daemon's host. None if it still exists.
        ended: Why the allocation ended, such as `released` or `expired`. None if it still exists.
    """

    allocation: Allocation
    until: datetime | None = None
    ended: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """
    The result of a history query.

    Attributes:
        entries: The current allocations, followed by the past ones, newest first.
        more: Whether older entries were omitted.
        known_since: Maps the name of each member that responded to the time at which its history starts.
        unanswered: The members that did not respond, and whose entries are therefore missing.
    """

    entries: tuple[HistoryEntry, ...]
    more: bool
    known_since: Mapping[str, datetime]
    unanswered: tuple[SilentMember, ...]


@dataclass(frozen=True, slots=True)
class Change:
    """An event from `watch`. For a `released` event, `allocation` is the allocation that has ended."""

    kind: Literal["present", "allocated", "changed", "released"]
    allocation: Allocation


@dataclass(frozen=True, slots=True, kw_only=True)
class Pool:
    """
    A named set of address ranges.

    Attributes:
        excluded: Addresses that are never allocated.
        reserved: Addresses that are allocated only when a request specifies them.
        disabled: Whether the pool has stopped allocating new addresses.
        settings: The pool's complete configuration, in the form that `replace_pool` accepts.
    """

    name: str
    network: str
    ranges: tuple[AddressRange, ...]
    excluded: tuple[AddressRange, ...]
    reserved: tuple[AddressRange, ...]
    gateways: tuple[IPAddress, ...]
    disabled: bool
    settings: Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolUsage:
    """
    The cluster-wide usage of a pool in one address family.

    Attributes:
        size: The number of allocatable addresses.
        used: The number of allocated addresses.
        free: The number of addresses that are available to any request.
        cooling: The number of recently released addresses that are still in their cooldown.
        set_apart: The number of addresses that are reserved, are gateways, or are withheld because of a
            conflict.
        unreachable: The number of addresses whose owner did not respond, or that are being transferred.
    """

    name: str
    family: int
    size: int
    used: int
    free: int
    cooling: int
    set_apart: int
    unreachable: int


def allocation_of(document: responses.Allocation) -> Allocation:
    """Converts an allocation in an API response to an `Allocation`."""
    return Allocation(
        key=document["key"],
        addresses=tuple(map(_address_of, document["addresses"])),
        network=document["network"],
        node=document.get("node"),
        name=document["name"],
        labels=_Table(document["labels"]),
        durable=document["durable"],
        cluster_key=document["cluster_key"],
        ttl=document["ttl"],
        since=_time_of(document["since"]),
        expires_at=_time_of(document["expires_at"]),
    )


def _address_of(document: responses.Address) -> Address:
    block = ip_network(document["range"])
    return Address(
        address=block.network_address,
        block=block,
        prefix_length=document["prefix_length"],
        pool=document["pool"],
        gateway=_gateway_of(document["gateway"]),
        dns=_dns_of(document["dns"]) if "dns" in document else None,
        routes=tuple(
            Route(destination=ip_network(route["dst"], strict=False), gateway=_gateway_of(route.get("gw")))
            for route in document.get("routes", ())
        ),
        vlan=document.get("vlan"),
    )


def _dns_of(document: responses.Dns) -> Dns:
    return Dns(
        nameservers=tuple(map(ip_address, document.get("nameservers", ()))),
        domain=document.get("domain"),
        search=tuple(document.get("search", ())),
        options=tuple(document.get("options", ())),
    )


@lru_cache(maxsize=64)  # a long list repeats the same few gateways
def _gateway_of(text: str | None) -> IPAddress | None:
    return ip_address(text) if text else None


def _time_of(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def silent_member_of(document: responses.SilentMember) -> SilentMember:
    """Converts an entry of a response's `unanswered` list to a `SilentMember`."""
    return SilentMember(
        name=document["name"],
        incarnation=document["incarnation"],
        state=document["state"],
        why=document["why"],
        earlier=document["earlier"],
        advice=document["advice"],
    )


def lookup_of(document: responses.ClusterFinding) -> Lookup:
    """Converts the response to a cluster-wide lookup to a `Lookup`."""
    return Lookup(
        allocations=tuple(map(allocation_of, document["found"])),
        pool=document["pool"],
        owner=document["owner"],
        unanswered=tuple(map(silent_member_of, document["unanswered"])),
    )


def local_lookup_of(document: responses.Finding) -> Lookup:
    """Converts the response to a local lookup to a `Lookup`."""
    return lookup_of({**document, "found": [*filter(None, [document["allocation"]])], "unanswered": []})


def history_of(document: responses.History) -> History:
    """Converts the response to a history query to a `History`."""
    entries = (
        HistoryEntry(
            allocation=allocation_of(entry["allocation"]),
            until=_time_of(entry["until"]),
            ended=entry["ended"],
        )
        for entry in document["entries"]
    )
    return History(
        entries=tuple(entries),
        more=document["more"],
        known_since=_Table({member["name"]: _time_of(member["since"]) for member in document["members"]}),
        unanswered=tuple(map(silent_member_of, document["unanswered"])),
    )


def pool_of(document: responses.ChangedPool) -> Pool:
    """Converts a pool in an API response to a `Pool`."""
    return Pool(
        name=document["name"],
        network=document["network"],
        ranges=tuple(map(_range_of, document["ranges"])),
        excluded=tuple(map(_range_of, document["excluded"])),
        reserved=tuple(map(_range_of, document["reserved"])),
        gateways=tuple(map(ip_address, document["gateways"])),
        disabled=document["disabled"],
        settings=_freeze(document["definition"]),
    )


def usage_of(document: responses.ClusterPool) -> PoolUsage:
    """Converts a pool's cluster-wide counts in an API response to a `PoolUsage`."""
    return PoolUsage(
        name=document["name"],
        family=document["family"],
        size=document["size"],
        used=document["used"],
        free=document["free"],
        cooling=document["cooling"],
        set_apart=document["set_apart"],
        unreachable=document["unreachable"],
    )


def _range_of(text: str) -> AddressRange:
    first, _, last = text.partition("-")
    if last:
        return AddressRange(ip_address(first), ip_address(last))
    block = ip_network(text)
    return AddressRange(block.network_address, block.broadcast_address)


def _freeze(value: Any) -> Any:
    if isinstance(value, dict):
        return _Table({name: _freeze(item) for name, item in value.items()})
    return tuple(map(_freeze, value)) if isinstance(value, list) else value


def plain(value: Any) -> Any:
    """Makes a value JSON-serializable: mappings become dicts, tuples lists, and addresses strings."""
    if isinstance(value, Mapping):
        return {name: plain(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return str(value) if isinstance(value, IPAddress | IPNetwork | AddressRange) else value
