"""
The results of `Client` and `AsyncClient`, and how they are read from the daemon's answers.

Unknown fields of later releases are ignored. Fields that the release before lacks have a default.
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

if TYPE_CHECKING:  # so that the client starts sooner
    from weaveipam.client import responses

IPAddress: TypeAlias = IPv4Address | IPv6Address
IPNetwork: TypeAlias = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class AddressRange:
    """The addresses from `first` to `last`. `address in range` works, and `str` gives a CIDR if it is one."""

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
        if self.size.bit_count() == 1 and int(self.first) % self.size == 0:
            return f"{self.first}/{self.first.max_prefixlen - self.size.bit_length() + 1}"
        return f"{self.first}-{self.last}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Dns:
    """The settings for the resolver that a pool gives with its addresses."""

    nameservers: tuple[IPAddress, ...] = ()
    domain: str | None = None
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A route that a pool gives with its addresses."""

    destination: IPNetwork
    gateway: IPAddress | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Address:
    """
    One address or block of an allocation, with the settings of its pool.

    Attributes:
        address: The address, or the first one of the block.
        block: All that was allocated. For one address, this is a /32 or /128.
        prefix_length: Of the subnet.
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
        """The address with the length of its subnet, as `ip address add` takes it."""
        return ip_interface(f"{self.address}/{self.prefix_length}")


class _Table(dict[str, Any]):
    """A `dict` that cannot be changed. Unlike `MappingProxyType`, it works with `hash`, json and pickle."""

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
    The addresses of a key.

    Attributes:
        node: The daemon that has it. None: the one that you have asked.
        name: The name that the addresses stay with.
        ttl: In seconds. None: for ever.
        since: When the key got the addresses, by the clock of its host. None: not known.
        expires_at: When it ends unless it is renewed, by the same clock. None: never.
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
    A member that did not answer, and may know more.

    Attributes:
        state: `alive`, `suspect`, `dead` or `left`.
        earlier: Whether it is an earlier identity of a daemon, which may run.
        advice: What to do about a dead member, as the end of a sentence; or empty.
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
    An address, a key or a pod, as the members know it.

    Attributes:
        pool: The pool of the address.
        owner: The daemon that owns the address. None: no daemon yet.
        unanswered: If it is empty, `allocations` is complete.
    """

    allocations: tuple[Allocation, ...] = ()
    pool: str | None = None
    owner: str | None = None
    unanswered: tuple[SilentMember, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """
    An allocation that a daemon has or had.

    Attributes:
        until: When it ended, by the clock of its host. None: it has not.
        ended: Why, such as `released` or `expired`.
    """

    allocation: Allocation
    until: datetime | None = None
    ended: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """
    Present and ended allocations, newest first.

    Attributes:
        more: Whether older entries are left out.
        known_since: How far back each member that has answered knows, by its name.
    """

    entries: tuple[HistoryEntry, ...]
    more: bool
    known_since: Mapping[str, datetime]
    unanswered: tuple[SilentMember, ...]


@dataclass(frozen=True, slots=True)
class Change:
    """An event of `watch`. After a release, `allocation` is what the key had."""

    kind: Literal["present", "allocated", "changed", "released"]
    allocation: Allocation


@dataclass(frozen=True, slots=True, kw_only=True)
class Pool:
    """A pool. `settings` has all keys of its configuration, as `replace_pool` takes them."""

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
    The counts of addresses of one pool and family, in the whole cluster.

    Attributes:
        size: How many the cluster can give out.
        cooling: Released a short time ago.
        set_apart: Reserved, gateways, or withheld because of a conflict.
        unreachable: Owned by members that have not answered, or being transferred.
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
    """Reads an *allocation*."""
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


@lru_cache(maxsize=64)  # long lists have few gateways
def _gateway_of(text: str | None) -> IPAddress | None:
    return ip_address(text) if text else None


def _time_of(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def silent_member_of(document: responses.SilentMember) -> SilentMember:
    """Reads an entry of `unanswered`."""
    return SilentMember(
        name=document["name"],
        incarnation=document["incarnation"],
        state=document["state"],
        why=document["why"],
        earlier=document["earlier"],
        advice=document["advice"],
    )


def lookup_of(document: responses.ClusterFinding) -> Lookup:
    """Reads a *finding* of the whole cluster."""
    return Lookup(
        allocations=tuple(map(allocation_of, document["found"])),
        pool=document["pool"],
        owner=document["owner"],
        unanswered=tuple(map(silent_member_of, document["unanswered"])),
    )


def local_lookup_of(document: responses.Finding) -> Lookup:
    """Reads a *finding* of one daemon."""
    return lookup_of({**document, "found": [*filter(None, [document["allocation"]])], "unanswered": []})


def history_of(document: responses.History) -> History:
    """Reads a *history*."""
    entries = (
        HistoryEntry(
            allocation=allocation_of(each["allocation"]), until=_time_of(each["until"]), ended=each["ended"]
        )
        for each in document["entries"]
    )
    return History(
        entries=tuple(entries),
        more=document["more"],
        known_since=_Table({member["name"]: _time_of(member["since"]) for member in document["members"]}),
        unanswered=tuple(map(silent_member_of, document["unanswered"])),
    )


def pool_of(document: responses.ChangedPool) -> Pool:
    """Reads a *pool*."""
    return Pool(
        name=document["name"],
        network=document["network"],
        ranges=tuple(map(_range_of, document["ranges"])),
        excluded=tuple(map(_range_of, document["excluded"])),
        reserved=tuple(map(_range_of, document["reserved"])),
        gateways=tuple(map(ip_address, document["gateways"])),
        disabled=document["disabled"],
        settings=_frozen(document["definition"]),
    )


def usage_of(document: responses.ClusterPool) -> PoolUsage:
    """Reads a *cluster pool*."""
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


def _frozen(value: Any) -> Any:
    if isinstance(value, dict):
        return _Table({name: _frozen(item) for name, item in value.items()})
    return tuple(map(_frozen, value)) if isinstance(value, list) else value


def plain(value: Any) -> Any:
    """A value as JSON has it: with lists, dictionaries, and addresses as strings."""
    if isinstance(value, Mapping):
        return {name: plain(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return str(value) if isinstance(value, IPAddress | IPNetwork | AddressRange) else value
