"""Reads the daemon's answer to `/v1/announcements`."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any, NamedTuple

from weaveipam.routing.chains import Port
from weaveipam.routing.model import Address
from weaveipam.routing.services.node_probe import Target


class Choice(NamedTuple):
    """The daemon's answer for one address."""

    address: Address
    services: str
    is_remote: bool
    here: bool
    node: str | None = None
    why: str = ""
    length: int | None = None
    skips_dad: bool = False
    ports: frozenset[Port] | None = None
    """The ports of all its Services. None: not known."""
    device: str | None = None
    """The interface for a local address if this node is chosen, also while another host has the address."""
    reason: str = ""
    """Why no node announces it, in one word; empty if one does."""
    is_own: bool = False
    """Whether Kubernetes or the members know this node by the address."""
    previous: Address | None = None
    """The own address of the running node from which it comes here."""
    is_fast: bool = False
    """Whether its pool has `fast_failover`."""
    rechecks: bool = False
    """Whether this node goes on probing for the address while it has it."""


def choices_in(response: Any) -> list[Choice]:
    """One for each address."""
    return [_choice(entry, response["name"]) for entry in response["addresses"]]


def targets_in(response: Any) -> list[Target]:
    """The hosts that this one probes."""
    return [
        Target(
            address=ip_address(entry["address"]),
            source=ip_address(entry["source"]),
            is_fast=entry.get("is_fast", False),
            **{field: entry[field] for field in ("node", "hardware", "device", "is_needed")},
        )
        for entry in response["watched"]
    ]


def _port(text: str) -> Port:
    number, _, protocol = text.partition("/")
    return Port(protocol.lower(), int(number))


def _choice(entry: Any, me: str) -> Choice:
    ports = entry["ports"]
    return Choice(
        ports=None if ports is None else frozenset(map(_port, ports)),
        address=ip_address(entry["address"]),
        services=" ".join(entry["services"]),
        is_remote=entry["mode"] == "remote",
        device=entry["device"] if entry["chosen"] == me and entry["reason"] != "NoNode" else None,
        previous=ip_address(entry["previous"]) if entry["previous"] else None,
        is_own=entry["owner"] == me,
        is_fast=entry.get("is_fast", False),
        rechecks=entry.get("rechecks", False),
        **{field: entry[field] for field in ("here", "node", "why", "length", "skips_dad", "reason")},
    )
