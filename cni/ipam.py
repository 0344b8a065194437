"""
Parses the `ipam` block of a network configuration: the requested addresses, and settings for the result.

Besides weaveipam's own keys, the block accepts those of the host-local, static and whereabouts plugins. The
parsed block is translated into one `Want`, the allocator's description of a requested address, for each
address that the interface needs.

As in host-local, a *range set* is a list of address ranges from which one address is allocated. Each range is
a `Span` (see `cni.ranges`).

Sources: the CNI specification 1.1.0, CONVENTIONS.md, and the documentation of those three plugins.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase

from cni.environ import Arguments
from cni.fields import Block, interface_of, reject_config
from cni.knownkeys import ADDRESS, DNS, IPAM, ROUTE, reject_unknown_keys
from cni.netconf import SINGLE_ADDRESS_VERSIONS, Network
from cni.ranges import RangeSet, Span, exclude_implicit_gateways, needs_gateways, read_range_sets
from cni.whereabouts import read_whereabouts
from ring.address import Family, Range, format_address
from weaveipam.config.pool_settings import NAME
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes

IPS_MAX = 16
"""The maximum number of addresses for one interface. The allocator has the same limit."""

_FAMILIES: Mapping[str, tuple[Family, ...]] = {
    "": (),
    "4": (Family.V4,),
    "6": (Family.V6,),
    "dual": (Family.V4, Family.V6),
    "all": (),
}
_ROUTE_NUMBERS = ("mtu", "advmss", "priority", "table", "scope")


@dataclass(frozen=True, slots=True)
class Route:
    """A route for the container, from the configuration."""

    dst: str
    gw: str
    """The next hop. If it is empty, the main plugin decides, and normally uses the address's gateway."""
    numbers: tuple[tuple[str, int], ...]
    """Numeric attributes such as `mtu`, as pairs of name and value, in the CNI library's order."""


@dataclass(frozen=True, slots=True)
class Ipam:
    """The addresses that an ADD requests, and the settings for the rest of its result."""

    pools: tuple[str, ...]
    """The pools to try, in order. If it is empty, any pool can be used."""
    range_sets: tuple[RangeSet, ...]
    """
    The range sets, each of which provides one address. If it is empty, the pools' whole ranges are used.
    """
    static_addresses: tuple[Span, ...]
    """The static plugin's `addresses`. Without range sets, no other address is chosen from the pools."""
    requested: tuple[tuple[Family, int], ...]
    """The static IPs that the runtime requests, in the given order and without duplicates."""
    families: tuple[Family, ...]
    """The families that each get one address. If it is empty, `all_families` decides."""
    gateway: tuple[Family, int] | None
    """The gateway that replaces the pool's. None if there are range sets, which have their own gateways."""
    routes: tuple[Route, ...]
    dns: Attributes | None
    """The DNS settings, or None to read them from `resolv_conf`."""
    resolv_conf: str
    """The path of a resolv.conf file on the host, or "" if there is none."""
    sticky: tuple[str, ...] = ()
    """Glob patterns for the `NAMESPACE/NAME` of pods that keep their addresses when they are recreated."""
    needs_gateways: bool = False
    """Whether the main plugin needs a gateway for every address."""
    all_families: bool = False
    """Whether to allocate an address of each family that the pools have. Otherwise IPv4 is preferred."""
    network: str = ""
    """The weaveipam network (address space) to allocate in. If it is empty, `network_name` decides."""
    network_name: str = ""
    """whereabouts' equivalent of `network`. If no network has this name, the default network is used."""
    shared_ranges: bool = False
    """Whether all nodes use the ranges, as with whereabouts. With host-local, each node has its own."""

    @property
    def other_families(self) -> bool:
        """Whether to also request an address of each family that `wants` does not cover."""
        if self.all_families and self.pools:
            return True
        return bool(self.requested) and not (
            self.pools or self.range_sets or self.static_addresses or self.families
        )

    @property
    def spans(self) -> tuple[Span, ...]:
        """All static addresses and ranges in the configuration."""
        return (*self.static_addresses, *(span for range_set in self.range_sets for span in range_set))

    def is_sticky_pod(self, name: str) -> bool:
        """Returns whether the pod with this `NAMESPACE/NAME` keeps its addresses when it is recreated."""
        return any(fnmatchcase(name, pattern) for pattern in self.sticky)

    def link_settings(self, family: Family, address: int) -> tuple[int, int | None] | None:
        """Returns the configured prefix length and gateway for an address, or None if no span contains it."""
        for span in self.spans:
            if span.can_provide(family, address):
                return span.prefix_length, span.gateway
        return None

    def wants(self) -> tuple[Want, ...]:
        """
        Returns the requests for the allocator, one for each address.

        An empty result requests one address of each family that the pools have.

        Raises:
            CniError: code 7; a static IP is in no range, or its family was not requested.
        """
        unused = list(self.requested)
        if self.range_sets:
            wants = self._wants_of_ranges(unused)
        elif self.static_addresses:
            wants, unused = [exact_want(address, self.pools) for address in unused], []
        else:
            wants = self._wants_of_families(unused)
        wants += [Want(span.family, self.pools, (span.addresses,)) for span in self.static_addresses]
        if unused:
            names = ", ".join(format_address(*address) for address in unused)
            reject_config(
                "ips",
                f"no range can provide {names}; each range set provides one address, and never its gateway",
            )
        if not wants and self.pools:
            wants = [Want(pools=self.pools)]
        # All nodes share the configuration, so it may list one pool for each rack. Each node should then
        # prefer the pools that are meant for it.
        return tuple(replace(want, local_first=len(self.pools) > 1) for want in wants)

    def _wants_of_ranges(self, unused: list[tuple[Family, int]]) -> list[Want]:
        """Returns one request for each range set, and removes the static IPs that it uses from `unused`."""
        wants: list[Want] = []
        for range_set in self.range_sets:
            family = range_set[0].family
            requested = next(
                (address for address in unused if any(span.can_provide(*address) for span in range_set)), None
            )
            if requested is None:
                free = tuple(free for span in range_set for free in span.free)
                wants.append(Want(family, self.pools, free, ranged=True, shared=self.shared_ranges))
            else:
                unused.remove(requested)
                wants.append(exact_want(requested, self.pools))
        return wants

    def _wants_of_families(self, unused: list[tuple[Family, int]]) -> list[Want]:
        """Returns the requests for each family, and removes the static IPs that it uses from `unused`."""
        wants: list[Want] = []
        for family in self.families or Family:
            requested = [address for address in unused if address[0] is family]
            wants += [exact_want(address, self.pools) for address in requested]
            if not requested and self.families:
                wants.append(Want(family, self.pools))
            for address in requested:
                unused.remove(address)
        return wants


def check_address_count(network: Network, wants: tuple[Want, ...]) -> None:
    """
    Rejects more addresses than the result can hold. Up to CNI 0.2.0, it holds only one per family.

    Raises:
        CniError: code 7; too many addresses are requested.
    """
    if network.version not in SINGLE_ADDRESS_VERSIONS:
        return
    families = [want.family for want in wants]
    if len(families) > len(set(families)):
        reject_config(
            "cniVersion",
            f"{network.version} supports at most one address of each family; set a later version",
        )


def exact_want(requested: tuple[Family, int], pools: tuple[str, ...]) -> Want:
    """Returns the request for one specific address. If `pools` is empty, the address can be in any pool."""
    family, address = requested
    return Want(family, pools, (Range(address, address + 1),))


def read_ipam(network: Network, args: Arguments) -> Ipam:
    """
    Parses the `ipam` block of an ADD, together with the runtime's requests.

    The static IPs are those in `runtimeConfig.ips`, plus those in `args.cni.ips` or, failing that, those in
    the `IP` key of `CNI_ARGS`. Their prefix lengths are ignored, because the range or the pool has its own.

    Raises:
        CniError: code 7; the message gives the path of the invalid value and the problem.
    """
    document = network.document
    ipam = document.table("ipam")
    if not ipam.values:
        reject_config("ipam", "missing")
    reject_unknown_keys(ipam, IPAM)
    runtime, cni_args = document.table("runtimeConfig"), document.table("args").table("cni")
    range_sets = read_range_sets(ipam, runtime, read_whereabouts(ipam))
    needs_gateway = needs_gateways(document)
    if ipam.get("exclude") and not any(ipam.get(key) for key in ("subnet", "range", "ipRanges")):
        ipam.reject(
            "exclude",
            "has no meaning without ipam.range or ipam.subnet; with ipam.ranges, set it in each range",
        )
    ipam.switch("skipDad")  # only validated here, because the CNI binary uses it
    requested = (*runtime.texts("ips"), *cni_args.texts("ips"))
    static_addresses = () if requested else _read_static_addresses(ipam)
    return Ipam(
        pools=tuple(ipam.texts("pools")),
        range_sets=exclude_implicit_gateways(range_sets) if needs_gateway else range_sets,
        static_addresses=static_addresses,
        # The specification says that `args` overrides `IP` of CNI_ARGS.
        requested=_parse_requested(requested if cni_args.get("ips") else requested + args.ips),
        families=_read_families(ipam, alone=not range_sets and not static_addresses),
        all_families=ipam.get("family") == "all",
        gateway=None if range_sets else ipam.address("gateway"),
        routes=_read_routes(ipam),
        dns=_read_dns(ipam, runtime),
        resolv_conf=ipam.text("resolvConf"),
        sticky=_read_sticky(ipam),
        needs_gateways=needs_gateway,
        shared_ranges=bool(ipam.get("range") or ipam.get("ipRanges")),
        network=_read_network(ipam),
        network_name=ipam.text("network_name"),
    )


def _read_network(ipam: Block) -> str:
    name = ipam.text("network")
    if name and not NAME.fullmatch(name):
        ipam.reject("network", f"{name!r} is not the name of a network; a CIDR belongs in subnet or range")
    return name


def _read_families(ipam: Block, *, alone: bool) -> tuple[Family, ...]:
    family = ipam.get("family")
    if family is None:
        return ()
    families = _FAMILIES.get(str(family)) if isinstance(family, (str, int)) else None
    if families is None:
        ipam.reject("family", "expected 4, 6, dual or all")
    if str(family) and not alone:
        ipam.reject(
            "family", "has no meaning together with ranges or addresses, which each provide one address"
        )
    return families


def _read_static_addresses(ipam: Block) -> tuple[Span, ...]:
    """Parses `addresses`, in the format of the static plugin."""
    spans: list[Span] = []
    for entry in ipam.tables("addresses"):
        reject_unknown_keys(entry, ADDRESS)
        family, address, length = entry.interface("address")
        gateway = entry.address("gateway")
        if gateway is not None and gateway[0] is not family:
            entry.reject("gateway", "is not of the address's family")
        addresses = Range(address, address + 1)
        spans.append(Span(family, addresses, length, None if gateway is None else gateway[1]))
    if len(spans) > IPS_MAX:
        ipam.reject("addresses", f"at most {IPS_MAX} addresses can be requested")
    return tuple(spans)


def _read_sticky(ipam: Block) -> tuple[str, ...]:
    value = ipam.get("sticky")
    if isinstance(value, bool):
        return ("*",) if value else ()
    return tuple(ipam.texts("sticky"))


def _parse_requested(texts: tuple[str, ...]) -> tuple[tuple[Family, int], ...]:
    # The runtime can repeat each address in all three sources that `read_ipam` lists.
    if len(texts) > 3 * IPS_MAX:
        reject_config("ips", f"at most {IPS_MAX} addresses can be requested")
    return tuple(dict.fromkeys(interface_of(ip, "ips", needs_length=False)[:2] for ip in texts))


def _read_routes(ipam: Block) -> tuple[Route, ...]:
    routes: list[Route] = []
    for route in ipam.tables("routes"):
        reject_unknown_keys(route, ROUTE)
        route.interface("dst")
        route.address("gw")
        values = ((name, route.get(name)) for name in _ROUTE_NUMBERS)
        numbers = tuple((name, value) for name, value in values if value is not None)
        for name, value in numbers:
            if type(value) is not int:
                route.reject(name, f"expected a whole number, not {value!r}")
        routes.append(Route(route.text("dst"), route.text("gw"), numbers))
    return tuple(routes)


def _read_dns(ipam: Block, runtime: Block) -> Attributes | None:
    """Returns the runtime's DNS settings, or else those in the `ipam` block, or None if neither has any."""
    settings = runtime.table("dns")
    requested = Attributes(
        tuple(settings.texts("servers")),
        search=tuple(settings.texts("searches")),
        resolver_options=tuple(settings.texts("options")),
    )
    if requested != NO_ATTRIBUTES:  # containerd sends empty lists for a pod without its own settings
        return requested
    own = ipam.table("dns")
    if not own.values:
        return None
    reject_unknown_keys(own, DNS)
    search, options = tuple(own.texts("search")), tuple(own.texts("options"))
    return Attributes(tuple(own.texts("nameservers")), own.text("domain"), search, options)
