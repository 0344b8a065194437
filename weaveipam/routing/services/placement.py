"""The ways to hold an address. Each decides where on this host an elected address belongs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Address, ip_network
from typing import NamedTuple, Protocol

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.model import Address
from weaveipam.routing.services.calico import CalicoGuard, Detection, refusal, risk_finding
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import SKIPPED_DEVICE, Place, Places

RETRY_S = 60.0
"""Seconds for which this node leaves an address to other nodes after it has failed to add it."""


class Refusal(NamedTuple):
    """Why this node cannot hold an address. After `lasts_s`, each reconciliation decides again."""

    why: str
    lasts_s: float = RETRY_S


class Placement(Protocol):
    """One way to hold addresses."""

    def place(
        self, choices: Iterable[Choice], calico: Sequence[Detection], /
    ) -> Iterator[tuple[Address, Places | Refusal | Problem]]:
        """Yields the places or the refusal, and any warning, for each elected address of its modes."""

    def can_stay(self, address: Address, place: Place, /) -> bool:
        """Returns whether an address may keep or regain a place, although the daemon has not confirmed it."""


class Layer2Placement:
    """Responds to ARP and NDP for `layer2` addresses, without adding them to an interface."""

    def __init__(self, host: Interfaces) -> None:
        self._host = host

    def place(self, choices: Iterable[Choice], _calico: object) -> Iterator[tuple[Address, Places | Refusal]]:
        for choice in choices:
            if choice.mode != "layer2" or not (link := self._host.link(choice.device)):
                continue
            address = choice.address
            if not link.hardware:
                yield address, Refusal(f"{link.name} does not use ARP. Set services: local in the pool")
                continue
            # Without a route, `rp_filter` drops all IPv4 packets, even in loose mode. Responding on such a
            # link would take clients away from the uplink, if both are on one segment.
            filtering = self._host.facts.filtering if isinstance(address, IPv4Address) else ()
            others = (it for it in choice.other_devices if self._host.can_send(it) and it not in filtering)
            names = {link.name, *others}
            # A local macvlan pod's request arrives only at the host's own macvlan.
            names |= {name for name, parent in self._host.macvlans.items() if parent in names}
            yield address, frozenset(Place("layer2", name, address.max_prefixlen) for name in names)

    def can_stay(self, _address: Address, place: Place) -> bool:
        link = self._host.link(place.device)
        return bool(link and link.hardware)


class InterfacePlacement:
    """Adds a `local` address to the interface of its subnet, and a `remote` address to a dummy device."""

    def __init__(self, config: RoutesConfig, host: Interfaces, holdings: Holdings) -> None:
        self._config = config
        self._host = host
        self._holdings = holdings
        self._declined: dict[Address, Choice] = {}
        """The choices that were refused because Calico could mistake the address for the node's own."""

    def place(
        self, choices: Iterable[Choice], calico: Sequence[Detection]
    ) -> Iterator[tuple[Address, Places | Refusal | Problem]]:
        # A detection without a method is based only on Calico's node annotations. If weaveipam provides the
        # pod network, those are left over from a migration.
        detections = [detection for detection in calico if detection.method or not self._config.pod_network]
        guard = CalicoGuard(detections, self._host, self._holdings)
        declined, self._declined = self._declined, {}
        for current in choices:
            # The daemon stops electing a node that has declined, so the declined choice is evaluated again.
            address, earlier = current.address, declined.get(current.address, current)
            choice = earlier if earlier.mode == current.mode and not current.device else current
            if not (options := self._options(choice)):
                continue
            place = next((option for option in options if guard.allows(address, option)), None)
            if place is None:
                self._declined[address] = choice
                yield address, Refusal(refusal(address), lasts_s=0)
            elif choice is current:
                yield address, frozenset({place})
                # If the preferred device exists, a BGP daemon may be set up to export only that one.
                if options[0].device in self._host.indices and guard.is_at_risk(address, options[0]):
                    yield address, risk_finding(address, options[0].device, place.device)

    def can_stay(self, address: Address, place: Place) -> bool:
        link = self._host.link(place.device)
        if link is None or link.state == "down" or address in self._host.own:
            return place.mode == "remote" and address not in self._host.own
        # If the host has lost its own address in the subnet, that would return as a secondary address.
        return place.length == address.max_prefixlen or any(address in it for it in link.networks)

    def _options(self, choice: Choice) -> list[Place]:
        """Returns the possible places of an address, best first."""
        address = choice.address
        length: int = address.max_prefixlen
        if choice.mode == "remote" and choice.here:
            prefix = ip_network((address, choice.length or length), strict=False)
            # A route for a prefix that overlaps one of the host's subnets would make neighbours unreachable.
            if not any(prefix.overlaps(it) for link in self._host.links.values() for it in link.networks):
                length = prefix.prefixlen
            return [Place("remote", name, length) for name in (self._config.service_device, SKIPPED_DEVICE)]
        if choice.mode != "local" or not (link := self._host.link(choice.device)):
            return []
        # With the prefix length of the host's own address, Linux makes an IPv4 address a secondary address.
        if lengths := [network.prefixlen for network in link.networks if address in network]:
            length = choice.length or max(lengths)
        return [Place("local", link.name, length)]
