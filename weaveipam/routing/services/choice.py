"""Parses the daemon's response to `/v1/announcements`: the election results, and the hosts to probe."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any, NamedTuple

from weaveipam.routing.model import Address, Port
from weaveipam.routing.services.node_probe import Target


class Choice(NamedTuple):
    """The result of the daemon's election for one Service address."""

    address: Address
    services: str
    """The Services that use the address, as space-separated `NAMESPACE/NAME`."""
    is_remote: bool
    """Whether the address is announced in `remote` (BGP) mode, rather than on layer 2."""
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
    """A one-word reason why no node announces the address, or an empty string if one does."""
    is_own: bool = False
    """Whether the address is this node's own node IP, as Kubernetes or the other members know it."""
    previous: Address | None = None
    """The node IP of the previous announcer, if the address is moving here from a running node."""
    is_fast: bool = False
    """Whether the address is from a pool with `fast_failover`."""
    rechecks: bool = False
    """
    Whether to keep probing for another holder after adding the address, because this node may be isolated.
    """
    has_second_node: bool = False
    """Whether the other host that responds for the address is a node of this cluster."""
    is_layer2: bool = False
    """Whether the mode is `layer2`, in which the address is added to no interface."""
    other_devices: tuple[str, ...] = ()
    """The interfaces on which a `layer2` address is announced in addition to `device`."""


class Choices:
    """The choice for each Service address, kept up to date from complete or changes-only responses."""

    def __init__(self) -> None:
        self.by_address: dict[Address, Choice] = {}
        self.since: str | None = None
        """The version to request the changes since, or None to request all addresses."""

    def update(self, response: Any) -> set[Address]:
        """Applies the response to a request with `since`, and returns the addresses whose choice differs."""
        if response["version"] == self.since:
            return set()
        self.since = response["version"]
        listed = {choice.address: choice for choice in choices_in(response)}
        if response.get("since"):
            removed = {
                address for text in response["removed"] if (address := ip_address(text)) in self.by_address
            }
        else:
            removed = self.by_address.keys() - listed.keys()
        changed = {address for address, choice in listed.items() if choice != self.by_address.get(address)}
        for address in removed:
            del self.by_address[address]
        self.by_address.update(listed)
        return changed | removed


def choices_in(response: Any) -> list[Choice]:
    """Returns the choice for each Service address in a response."""
    return [_parse_choice(entry, response["name"]) for entry in response["addresses"]]


def targets_in(response: Any) -> list[Target]:
    """Returns the hosts that this node probes, according to a response."""
    return [
        Target(
            address=ip_address(entry["address"]),
            source=ip_address(entry["source"]),
            is_fast=entry.get("is_fast", False),
            **{field: entry[field] for field in ("node", "hardware", "device", "is_needed")},
        )
        for entry in response["watched"]
    ]


def _parse_port(text: str) -> Port:
    number, _, protocol = text.partition("/")
    return Port(protocol.lower(), int(number))


def _parse_choice(entry: Any, own_name: str) -> Choice:
    ports = entry["ports"]
    return Choice(
        ports=None if ports is None else frozenset(map(_parse_port, ports)),
        address=ip_address(entry["address"]),
        services=" ".join(entry["services"]),
        is_remote=entry["mode"] == "remote",
        is_layer2=entry["mode"] == "layer2",
        other_devices=tuple(entry.get("other_devices", ())),
        device=entry["device"] if entry["chosen"] == own_name and entry["reason"] != "NoNode" else None,
        previous=ip_address(entry["previous"]) if entry["previous"] else None,
        is_own=entry["owner"] == own_name,
        is_fast=entry.get("is_fast", False),
        has_second_node=bool(entry.get("second")),
        rechecks=entry.get("rechecks", False),
        **{field: entry[field] for field in ("here", "node", "why", "length", "skips_dad", "reason")},
    )
