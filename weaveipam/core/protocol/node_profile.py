"""
The node profile, which describes a node's interfaces and the Service addresses that it can announce.

One node announces each Service address. Every daemon computes which node that is from the profiles of all
nodes, so they all reach the same result. A node *holds* an address while its kernel responds to ARP or NDP
for it. Nodes also probe each other, and publish the results so that addresses can fail over.

`weaveipam routes` reports the profile to its daemon. The daemon adds the facts that follow from the node's
labels, and publishes the result by gossip. Both steps use JSON, whose keys are the attribute names below, and
readers ignore unknown keys. Gossip omits the `LocalReport`.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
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
from itertools import islice
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar, get_args

from weaveipam.core.protocol.fitness import Effect, Fault

T = TypeVar("T")
Address: TypeAlias = IPv4Address | IPv6Address
Network: TypeAlias = IPv4Network | IPv6Network
LinkState: TypeAlias = Literal["up", "recovering", "down", "unused"]
"""An interface's state. `recovering` was just down or passes no traffic. `unused` never gets addresses."""

HANDOVER_S = 5.0
"""The most seconds for which a node with `responds_in_process` delays its exit, to hand over addresses."""
CONFLICTS_MAX = 64
"""The most conflicts in a published profile. The same limit applies to failures."""
_EXPANDED_BYTES_MAX = 1 << 20
"""The largest size of a compressed profile's JSON."""


class Link(NamedTuple):
    """A network interface of a node."""

    name: str
    addresses: tuple[IPv4Interface | IPv6Interface, ...] = ()
    """The node's own addresses on the interface. While the link is down, these are the last known ones."""
    hardware: str = ""
    """The MAC address, or empty if the interface does not use ARP."""
    state: LinkState = "up"
    is_default: bool = False
    """Whether the default route uses this interface."""
    routes: tuple[Network, ...] = ()
    """The subnets that the interface reaches without a gateway, although it has no address in them."""

    @property
    def networks(self) -> tuple[Network, ...]:
        """The subnets in which the interface has neighbours. This excludes /32 and /128 addresses."""
        return tuple(
            interface_address.network
            for interface_address in self.addresses
            if interface_address.network.prefixlen < interface_address.max_prefixlen
        )


class ProbeResults(NamedTuple):
    """The results of a node's liveness probes. In JSON, they are flattened into the `NodeProfile`."""

    silent: tuple[Address, ...] = ()
    """The addresses of other nodes that have stopped responding."""
    quiet: tuple[Address, ...] = ()
    """Like `silent`, but with the shorter timeout that applies to pools with `fast_failover`."""
    silences: int = 0
    """
    How often an address has become silent or quiet.

    The counter lets other nodes notice an outage that ended before gossip reported it.
    """
    deaf: tuple[Address, ...] = ()
    """The addresses of other nodes that respond at the link layer, but no longer respond to pings."""
    cut_off: tuple[Address, ...] = ()
    """The addresses of live nodes that are `unheard`, although their segment works for this node."""


class LocalReport(NamedTuple):
    """What `weaveipam routes` tells only its own daemon. In JSON, it is flattened into the `NodeProfile`."""

    held: frozenset[Address] = frozenset()
    """The layer 2 addresses that the node holds."""
    draining: frozenset[Address] = frozenset()
    """The layer 2 addresses that the node has given up, while it may still serve connections to them."""
    evidence: tuple[Fault, ...] = ()
    """The faults that the host shows, which the daemon has yet to confirm."""
    observed: Mapping[str, bool] = {}
    """Whether the host has each prerequisite that has been looked for."""
    isolated: tuple[str, ...] = ()
    """The interfaces on which all neighbours have stopped responding."""
    is_deaf: bool = False
    """Whether, on some interface, all neighbours have stopped responding to pings."""
    has_lost_gateway: bool = False
    """Whether a gateway has stopped responding."""
    heard: tuple[Address, ...] = ()
    """The probed nodes and gateways that respond."""
    unheard: tuple[Address, ...] = ()
    """The probed nodes and gateways that respond to no probe, even if they never did."""


_PROBED, _HEARD = ("silent", "quiet", "deaf", "cut_off"), ("heard", "unheard")
"""The attributes of `ProbeResults` and of `LocalReport` that list probed addresses."""
_FAULTS = "faults", "evidence"


class NodeProfile(NamedTuple):
    """The facts about a node that determine which Service addresses it announces."""

    links: tuple[Link, ...] = ()
    gateways: tuple[Address, ...] = ()
    conflicts: Mapping[Address, str] = {}
    """The addresses that another host responds for, each with that host's MAC address (empty if unknown)."""
    failures: Mapping[Address, str] = {}
    """The addresses that this node cannot hold, each with the reason. Other nodes announce them."""
    ignores_label: bool = False
    """The setting `ignore_exclude_label` in `[routes]`."""
    needs_endpoints: bool = False
    """The setting `remote_needs_endpoints` in `[routes]`."""
    is_running: bool = True
    """False if `weaveipam routes` is not running, or if the daemon does not know the Services."""
    is_excluded: bool = False
    """Whether the node has the label that excludes it from announcing, and does not ignore that label."""
    selectors: tuple[int, ...] = ()
    """The CRC-32 of each announcer selector that matches the node."""
    is_ready: bool = True
    """Whether the daemon's pod is ready, and is not being deleted."""
    is_holding: bool = False
    """Whether the node holds layer 2 addresses, and keeps them even if its pod is not ready."""
    local: LocalReport = LocalReport()
    probe_results: ProbeResults = ProbeResults()
    terms: Mapping[str, int] | None = None
    """
    The published form of `local.held`, which maps each address to its election term.

    If two nodes hold the same address, the node with the higher term keeps it. None means that the node
    chooses announcers by hash alone, because its terms do not fit into its profile.
    """
    is_cordoned: bool = False
    """Whether the node may be shut down soon."""
    bond_ports: tuple[str, ...] = ()
    """The MAC addresses of bond ports that no link has. A `balance-alb` bond responds to ARP with them."""
    responds_in_process: bool = False
    """Whether `weaveipam routes` responds for `layer2` addresses, because the kernel cannot."""
    faults: tuple[Fault, ...] | None = None
    """Why the node is unfit. None until the daemon has judged it, which differs from an empty verdict."""
    prerequisites: tuple[str, ...] = ()
    """The prerequisites for serving addresses that the node has now (see `fitness`)."""
    drain_ranks: Mapping[str, int] = {}
    """The published form of `local.draining`. The node that gave up an address last has the highest rank."""
    can_forward: bool = False
    """Whether the node can keep TCP connections open when an address moves to it or away from it."""
    offered: str | None = None
    """The address that the node is handing over to its home node."""
    knows_homes: bool = False
    """Whether the daemon elects by homes. COMPAT(0.13.0, running): that release prefers endpoints."""

    def with_local(self, **changes: Any) -> NodeProfile:
        """Returns the profile with some attributes of `local` replaced."""
        return self._replace(local=self.local._replace(**changes))


def _flatten(profile: NodeProfile) -> dict[str, Any]:
    values = profile._asdict() | profile.probe_results._asdict() | profile.local._asdict()
    del values["probe_results"], values["local"]
    return values


_DEFAULTS = _flatten(NodeProfile())


def profile_to_document(profile: NodeProfile) -> dict[str, Any]:
    """Converts a profile to a JSON document, omitting the keys that have their default values."""
    values = _flatten(profile)
    document = values | {
        **{key: list(map(str, values[key])) for key in ("gateways", *_PROBED, *_HEARD)},
        "held": sorted(map(str, profile.local.held)),
        "draining": sorted(map(str, profile.local.draining)),
        "links": list(map(_format_link, profile.links)),
        "conflicts": {str(address): hardware for address, hardware in profile.conflicts.items()},
        "failures": {str(address): why for address, why in profile.failures.items()},
        **{
            key: [it._asdict() | {"addresses": sorted(it.addresses)} for it in values[key] or ()]
            for key in _FAULTS
        },
    }
    return {key: value for key, value in document.items() if values[key] != _DEFAULTS[key]}


def profile_from_document(document: Any) -> NodeProfile:
    """
    Converts a JSON document from `profile_to_document` back to a profile.

    Raises:
        ValueError: The document is malformed.
    """
    try:
        values = _DEFAULTS | document
        flags = ("ignores_label", "needs_endpoints", "is_running", "is_excluded", "is_ready", "is_holding")
        return NodeProfile(
            links=tuple(_parse_link(*entry[: len(Link._fields)]) for entry in values["links"]),
            gateways=tuple(map(_parse_address, values["gateways"])),
            # COMPAT(0.13.0, running): that release wraps each MAC address in a list.
            conflicts={
                _parse_address(address): _require_type(str, entry[0] if isinstance(entry, list) else entry)
                for address, entry in values["conflicts"].items()
            },
            failures={
                _parse_address(address): _require_type(str, why)
                for address, why in values["failures"].items()
            },
            selectors=tuple(_require_type(int, number) for number in values["selectors"]),
            terms=_parse_terms(values["terms"]),
            is_cordoned=_require_type(bool, values["is_cordoned"]),
            responds_in_process=_require_type(bool, values["responds_in_process"]),
            bond_ports=tuple(_require_type(str, hardware) for hardware in values["bond_ports"]),
            faults=None if values["faults"] is None else tuple(map(_parse_fault, values["faults"])),
            prerequisites=tuple(_require_type(str, name) for name in values["prerequisites"]),
            can_forward=_require_type(bool, values["can_forward"]),
            offered=values["offered"] and str(_parse_address(values["offered"])),
            drain_ranks=_parse_terms(values["drain_ranks"]) or {},
            knows_homes=_require_type(bool, values["knows_homes"]),
            probe_results=ProbeResults(
                silences=_require_type(int, values["silences"]),
                **{key: tuple(map(_parse_address, values[key])) for key in _PROBED},
            ),
            local=LocalReport(
                held=frozenset(map(_parse_address, values["held"])),
                draining=frozenset(map(_parse_address, values["draining"])),
                evidence=tuple(map(_parse_fault, values["evidence"])),
                observed={name: _require_type(bool, has) for name, has in values["observed"].items()},
                isolated=tuple(_require_type(str, name) for name in values["isolated"]),
                is_deaf=_require_type(bool, values["is_deaf"]),
                has_lost_gateway=_require_type(bool, values["has_lost_gateway"]),
                **{key: tuple(map(_parse_address, values[key])) for key in _HEARD},
            ),
            **{key: _require_type(bool, values[key]) for key in flags},
        )
    except (TypeError, LookupError, AttributeError) as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None


@lru_cache(maxsize=16)
def decode_profile(profile: bytes) -> NodeProfile | None:
    """
    Decodes a profile that `encode_profile` has encoded. Returns None if the profile is empty.

    A corrupt profile is decoded as a node that is not running, so that the node is never chosen to announce.
    """
    if not profile:
        return None
    try:
        if not profile.startswith(b"{"):
            profile = zlib.decompressobj().decompress(profile, _EXPANDED_BYTES_MAX)
        return profile_from_document(json.loads(profile))
    except (ValueError, RecursionError, zlib.error):
        return NodeProfile(is_running=False)


def _format_link(link: Link) -> list[object]:
    entry = [link.name, list(map(str, link.addresses)), link.hardware, link.state, link.is_default]
    return [*entry, list(map(str, link.routes))] if link.routes else entry


def _parse_link(
    name: Any, addresses: Any, hardware: Any, state: Any, is_default: Any, routes: Any = ()
) -> Link:
    interface_address = tuple(ip_interface(_require_type(str, text)) for text in addresses)
    known_state: LinkState = state if state in get_args(LinkState) else "unused"
    return Link(
        _require_type(str, name),
        interface_address,
        _require_type(str, hardware),
        known_state,
        _require_type(bool, is_default),
        tuple(ip_network(_require_type(str, text)) for text in routes),
    )


def _parse_fault(entry: Any) -> Fault:
    return Fault(
        effect=entry["effect"] if entry["effect"] in get_args(Effect) else "degraded",
        version=_require_type(int, entry["version"]),
        addresses=frozenset(_require_type(str, text) for text in entry["addresses"]),
        **{key: _require_type(str, entry[key]) for key in ("kind", "why", "device", "mode", "needs")},
    )


def _parse_terms(terms: Any) -> dict[str, int] | None:
    return None if terms is None else {address: _require_type(int, term) for address, term in terms.items()}


def _parse_address(text: Any) -> Address:
    return ip_address(_require_type(str, text))


def _require_type(kind: type[T], value: Any) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"expected {kind.__name__}, not {value!r}")
    return value


def encode_profile(profile: NodeProfile, bytes_max: int) -> bytes:
    """
    Encodes a profile for gossip, in at most `bytes_max` bytes.

    If the profile is too large, even when compressed, it first loses redundant interface addresses, then the
    addresses of its faults, then its draining addresses, then its terms, and then links.
    """
    published = profile._replace(
        local=LocalReport(),
        conflicts=dict(islice(profile.conflicts.items(), CONFLICTS_MAX)),
        failures=dict(islice(profile.failures.items(), CONFLICTS_MAX)),
    )
    content = _encode(published)
    if bytes_max < len(content) <= _EXPANDED_BYTES_MAX:
        content = zlib.compress(content)
    if len(content) <= bytes_max:
        return content
    links = sorted(map(_shorten_link, published.links), key=lambda link: not link.is_default)
    published = published._replace(links=tuple(links))
    if published.faults and len(_encode(published)) > bytes_max:
        faults = tuple(fault._replace(addresses=frozenset()) for fault in published.faults)
        published = published._replace(faults=faults)
    if published.drain_ranks and len(_encode(published)) > bytes_max:
        published = published._replace(drain_ranks={})
    if published.terms and len(_encode(published)) > bytes_max:
        published = published._replace(terms=None)
    while len(content := _encode(published)) > bytes_max:
        published = (
            published._replace(links=published.links[: len(published.links) // 2])
            if published.links
            else NodeProfile()
        )
    return content


def _shorten_link(link: Link) -> Link:
    """Returns the link with only the first address of each subnet, and its first /32 or /128."""
    # Iterate backwards, so that the first address of each subnet overwrites the later ones.
    first_by_subnet = {
        interface_address.network if interface_address.network.num_addresses > 1 else None: interface_address
        for interface_address in reversed(link.addresses)
    }
    return link._replace(addresses=tuple(first_by_subnet.values()))


def _encode(profile: NodeProfile) -> bytes:
    return json.dumps(profile_to_document(profile), separators=(",", ":")).encode()
