"""
The profile of a node: its interfaces, and which addresses of Services it can announce.

`weaveipam routes` reports it to its daemon. The daemon adds what the labels of the node mean, and publishes
it as its profile. Both use JSON, and a reader ignores the keys that it does not know.
"""

from __future__ import annotations

import json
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
)
from itertools import islice
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar, get_args

T = TypeVar("T")
Address: TypeAlias = IPv4Address | IPv6Address
Network: TypeAlias = IPv4Network | IPv6Network
LinkState: TypeAlias = Literal["up", "recovering", "down", "unused"]
"""`recovering`: it was down a moment ago. `unused`: it never gets addresses of Services."""

TROUBLES_MAX = 64
"""Conflicts in a profile, and as many failures."""


class Link(NamedTuple):
    """An interface of a node."""

    name: str
    addresses: tuple[IPv4Interface | IPv6Interface, ...] = ()
    """The node's own addresses on it. While the link is down, the last ones that it had."""
    hardware: str = ""
    """Its Ethernet address. Empty if it does not use ARP."""
    state: LinkState = "up"
    is_default: bool = False
    """Whether it has the default route."""

    @property
    def networks(self) -> tuple[Network, ...]:
        """The networks in which the interface has neighbours: all but single addresses."""
        return tuple(own.network for own in self.addresses if own.network.prefixlen < own.max_prefixlen)


class ProbeResults(NamedTuple):
    """The findings of a node's probes. In JSON, its keys are beside those of `NodeProfile`."""

    silent: tuple[Address, ...] = ()
    """Addresses of other nodes that have stopped answering."""
    quiet: tuple[Address, ...] = ()
    """The same, but only long enough for pools with `fast_failover`."""
    silences: int = 0
    """How often either has happened. So nodes also learn of a silence that ended before gossip told them."""
    deaf: tuple[Address, ...] = ()
    """Addresses of other nodes that answer on the link, but have stopped answering pings."""
    isolated: tuple[str, ...] = ()
    """The interfaces on which no neighbour answers any more. Not published."""
    is_deaf: bool = False
    """Whether no neighbour on some interface answers pings any more. Not published."""
    has_lost_gateway: bool = False
    """Whether a gateway has stopped answering. Not published."""


class NodeProfile(NamedTuple):
    """The profile of a node."""

    links: tuple[Link, ...] = ()
    gateways: tuple[Address, ...] = ()
    conflicts: Mapping[Address, str] = {}
    """Addresses that another host answers for, with its Ethernet address. That is empty if it gave none."""
    failures: Mapping[Address, str] = {}
    """Why this node cannot hold some addresses. Other nodes announce them."""
    ignores_label: bool = False
    """As `ignore_exclude_label` in `[routes]`."""
    needs_endpoints: bool = False
    """As `remote_needs_endpoints` there."""
    is_running: bool = True
    """False if `weaveipam routes` does not run, or the daemon does not know the Services."""
    is_excluded: bool = False
    """Whether the node has the label that excludes it, and does not ignore it."""
    selectors: tuple[int, ...] = ()
    """The CRC-32 of each selector for announcers that the node matches."""
    is_ready: bool = True
    """Whether the daemon's pod is ready, and is not being deleted."""
    is_holding: bool = False
    """Whether the node has local addresses, and keeps them although its pod may not be ready."""
    held: frozenset[Address] = frozenset()
    """These addresses. Not published."""
    probe_results: ProbeResults = ProbeResults()
    terms: Mapping[str, int] | None = None
    """
    The published form of `held`. Of two nodes with the same address, the one with the higher term keeps it.

    None: the node chooses announcers by hash alone, as all daemons up to 0.3.0 do.
    """
    is_cordoned: bool = False
    """Whether the node has local addresses and may be shut down soon."""


def _flat(profile: NodeProfile) -> dict[str, Any]:
    values = profile._asdict() | profile.probe_results._asdict()
    del values["probe_results"]
    return values


_DEFAULTS = _flat(NodeProfile())


def document_of(profile: NodeProfile) -> dict[str, Any]:
    """The JSON form, without the keys that have their defaults."""
    values = _flat(profile)
    document = values | {
        **{key: list(map(str, values[key])) for key in ("gateways", "silent", "quiet", "deaf")},
        "held": sorted(map(str, profile.held)),
        "links": [[link.name, list(map(str, link.addresses)), *link[2:]] for link in profile.links],
        # COMPAT(0.4.0, running): it expects each Ethernet address in a list.
        "conflicts": {str(address): [hardware] for address, hardware in profile.conflicts.items()},
        "failures": {str(address): why for address, why in profile.failures.items()},
    }
    return {key: value for key, value in document.items() if values[key] != _DEFAULTS[key]}


def profile_from_document(document: Any) -> NodeProfile:
    """
    The reverse of `document_of`.

    Raises:
        ValueError: the document has another form.
    """
    try:
        values = _DEFAULTS | document
        switches = ("ignores_label", "needs_endpoints", "is_running", "is_excluded", "is_ready", "is_holding")
        return NodeProfile(
            links=tuple(_link(*entry[: len(Link._fields)]) for entry in values["links"]),
            gateways=tuple(map(_address, values["gateways"])),
            conflicts={
                _address(address): _typed(str, entry[0]) for address, entry in values["conflicts"].items()
            },
            failures={_address(address): _typed(str, why) for address, why in values["failures"].items()},
            selectors=tuple(_typed(int, number) for number in values["selectors"]),
            held=frozenset(map(_address, values["held"])),
            terms=_terms(values["terms"]),
            is_cordoned=_typed(bool, values["is_cordoned"]),
            probe_results=ProbeResults(
                has_lost_gateway=_typed(bool, values["has_lost_gateway"]),
                silences=_typed(int, values["silences"]),
                isolated=tuple(_typed(str, name) for name in values["isolated"]),
                is_deaf=_typed(bool, values["is_deaf"]),
                **{key: tuple(map(_address, values[key])) for key in ("silent", "quiet", "deaf")},
            ),
            **{key: _typed(bool, values[key]) for key in switches},
        )
    except (TypeError, LookupError, AttributeError) as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None


@lru_cache(maxsize=16)
def decode_profile(profile: bytes) -> NodeProfile | None:
    """The reverse of `content_of`; None for an empty profile. The node of a damaged one is never chosen."""
    try:
        return profile_from_document(json.loads(profile)) if profile else None
    except (ValueError, RecursionError):
        return NodeProfile(is_running=False)


def _link(name: Any, addresses: Any, hardware: Any, state: Any, is_default: Any) -> Link:
    own = tuple(ip_interface(_typed(str, text)) for text in addresses)
    known: LinkState = state if state in get_args(LinkState) else "unused"
    return Link(_typed(str, name), own, _typed(str, hardware), known, _typed(bool, is_default))


def _terms(terms: Any) -> dict[str, int] | None:
    return None if terms is None else {address: _typed(int, term) for address, term in terms.items()}


def _address(text: Any) -> Address:
    return ip_address(_typed(str, text))


def _typed(kind: type[T], value: Any) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"expected {kind.__name__}, not {value!r}")
    return value


def content_of(profile: NodeProfile, bytes_max: int) -> bytes:
    """Encode a profile in at most `bytes_max`. To fit, it loses extra addresses, then terms, then links."""
    short = profile._replace(
        held=frozenset(),
        probe_results=profile.probe_results._replace(isolated=(), is_deaf=False, has_lost_gateway=False),
        conflicts=dict(islice(profile.conflicts.items(), TROUBLES_MAX)),
        failures=dict(islice(profile.failures.items(), TROUBLES_MAX)),
    )
    if len(_encoded(short)) > bytes_max:
        links = sorted(map(_shortened, short.links), key=lambda link: not link.is_default)
        short = short._replace(links=tuple(links))
    if short.terms and len(_encoded(short)) > bytes_max:
        short = short._replace(terms=None)
    while len(content := _encoded(short)) > bytes_max:
        short = short._replace(links=short.links[: len(short.links) // 2]) if short.links else NodeProfile()
    return content


def _shortened(link: Link) -> Link:
    kept = {own.network if own.network.num_addresses > 1 else None: own for own in reversed(link.addresses)}
    return link._replace(addresses=tuple(kept.values()))


def _encoded(profile: NodeProfile) -> bytes:
    return json.dumps(document_of(profile), separators=(",", ":")).encode()
