"""Parses the daemon's response to `/v1/announcements`: the election results, and the hosts to probe."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple, cast

from weaveipam.routing.model import Address, Port
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.messages import Mode
from weaveipam.routing.services.node_probe import Target

if TYPE_CHECKING:  # not imported at run time, so that the process starts faster
    from weaveipam.client import responses


class Choice(NamedTuple):
    """The result of the daemon's election for one Service address."""

    address: Address
    services: str
    """The Services that use the address, as space-separated `NAMESPACE/NAME`."""
    mode: Mode
    here: bool
    """Whether this node should hold the address now."""
    node: str | None = None
    """The node that announces a local address, or None if there is none."""
    why: str = ""
    """Why that node was elected, or why no node announces the address."""
    length: int | None = None
    """The prefix length on the interface, or None for the default."""
    skips_dad: bool = False
    """Whether to skip duplicate address detection."""
    ports: frozenset[Port] | None = None
    """The ports of all Services that use the address, or None if they are not known."""
    device: str | None = None
    """
    The interface for a local address, if this node is elected. It is set even before `here` becomes true.
    """
    reason: str = ""
    """A one-word reason why no node serves the address, or an empty string if one does."""
    is_own: bool = False
    """Whether the address is this node's own node IP, as Kubernetes or the other members know it."""
    previous: Address | None = None
    """The IP of the node to which this host forwards the address's unknown TCP connections, if any."""
    is_fast: bool = False
    """Whether the address is from a pool with `fast_failover`."""
    rechecks: bool = False
    """
    Whether to keep probing for another holder after adding the address, because this node may be isolated.
    """
    has_second_node: bool = False
    """Whether the other host that responds for the address is a node of this cluster."""
    other_devices: tuple[str, ...] = ()
    """The interfaces on which a `layer2` address is announced in addition to `device`."""
    is_node_address: bool = False
    """Whether the address is the node IP of any node."""

    @property
    def is_routed(self) -> bool:
        """Whether clients reach the address through a router, instead of ARP or NDP."""
        return self.mode in {"bgp", "remote"}


class Response(NamedTuple):
    """A response of the daemon. `Announcements` in the API documents the fields."""

    version: str | None = None
    known: bool = False
    choices: Sequence[Choice] = ()
    removed: Sequence[Address] | None = None
    """The deleted addresses if `choices` are only the changes, and otherwise None."""
    members: str = ""
    watched: Sequence[Target] = ()
    calico: Sequence[Detection] = ()
    checks_proxy_rules: bool = False


def parse_response(document: responses.Announcements) -> Response:
    """Converts the JSON form of a response."""
    return Response(
        document["version"],
        document["known"],
        [_parse_choice(entry, document["name"]) for entry in document["addresses"]],
        [*map(ip_address, document["removed"])] if document.get("since") else None,
        document["members"],
        [*map(_parse_target, document["watched"])],
        [Detection(it["version"], it["method"], it["address"]) for it in document.get("calico", ())],
        document.get("checks_proxy_rules", False),
    )


def _parse_target(entry: responses.WatchedLink) -> Target:
    return Target(
        address=ip_address(entry["address"]),
        source=ip_address(entry["source"]),
        is_fast=entry.get("is_fast", False),
        node=entry["node"],
        hardware=entry["hardware"],
        device=entry["device"],
        is_needed=entry["is_needed"],
    )


def _parse_port(text: str) -> Port:
    number, _, protocol = text.partition("/")
    return Port(protocol.lower(), int(number))


def _parse_choice(entry: responses.Announcement, own_name: str) -> Choice:
    ports = entry["ports"]
    return Choice(
        ports=None if ports is None else frozenset(map(_parse_port, ports)),
        address=ip_address(entry["address"]),
        services=" ".join(entry["services"]),
        mode=cast("Mode", entry["mode"]),
        other_devices=tuple(entry.get("other_devices", ())),
        device=entry["device"] if entry["chosen"] == own_name and entry["reason"] != "NoNode" else None,
        previous=ip_address(entry["previous"]) if entry["previous"] else None,
        is_own=entry["owner"] == own_name,
        is_node_address=bool(entry["owner"]),
        is_fast=entry.get("is_fast", False),
        has_second_node=bool(entry.get("second")),
        rechecks=entry.get("rechecks", False),
        here=entry["here"],
        node=entry["node"],
        why=entry["why"],
        length=entry["length"],
        skips_dad=entry["skips_dad"],
        reason=entry["reason"],
    )
