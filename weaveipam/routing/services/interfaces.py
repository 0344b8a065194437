"""Tracks which of this host's interfaces can hold Service addresses, and whether their links are up."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import Link, LinkState
from weaveipam.routing.model import (
    IPVS_DEVICE,
    POD_DEVICES,
    TUNNEL_DEVICE,
    Address,
    DeviceState,
    Interface,
    Prefix,
)
from weaveipam.routing.services.messages import SKIPPED_DEVICE, HostFacts, Places

TOLERANCE_S = 3.0
"""
Seconds for which a link may be set down, or lack its carrier, its address in a subnet or an on-link route.

A network manager can remove each of these briefly, and TCP connections survive that.
"""
RECOVERY_S = 10.0
"""Seconds for which a recovered link has the lowest priority, so that a flapping link moves no addresses."""
ROUTES_S = 300.0
"""Seconds between reads of the routes while the kernel reports no change. There is a route for each node."""
LINK_ROUTES_MAX = 16
"""The most on-link routes that a link reports."""

POD_INTERFACE_PREFIXES = (POD_DEVICES, "cali", "lxc")
"""The name prefixes of pod interfaces: ours, Calico's and Cilium's."""
KUBE_ROUTER_DEVICE = "kube-dummy-if"
"""The device to which kube-router's Service proxy adds all Service addresses. They are not the host's own."""


class Interfaces:
    """The host's interfaces and own addresses, as of the last `update`."""

    def __init__(self, config: RoutesConfig) -> None:
        self._config = config
        self.facts = HostFacts((), {}, None, {}, 0)
        self.own: frozenset[Address] = frozenset()
        self.indices: dict[str, int] = {}
        """The index of every device, by name."""
        self.links: dict[int, Link] = {}
        """The links by index, excluding our own devices, pod interfaces, and bridge and bond ports."""
        self.macvlans: dict[str, str] = {}
        """The parent of each macvlan link through which this host talks to macvlan pods."""
        self.hardware: set[str] = set()
        """The MAC addresses of all devices, because a bond can send with those of its ports."""
        self.bond_ports: tuple[str, ...] = ()
        """See `NodeProfile.bond_ports`."""
        self._on_link: Sequence[tuple[int, Prefix]] = ()
        self.gateways: tuple[Address, ...] = ()
        """The gateways of the default routes."""
        self._default = 0
        """The device index of the best default route. It is kept while there is none, as in a link outage."""
        self.routes_due_at = -math.inf
        self._recovered_at: dict[int, float] = {}
        """When each link that has come back up stops being `recovering`."""
        self._tolerated_until: dict[int, float] = {}
        """When the loss of each `interrupted` link starts to count."""
        self.interrupted: tuple[str, ...] = ()
        """The links that have just lost something. `links` still shows what they had."""

    @property
    def has_ipvs(self) -> bool:
        """Whether kube-proxy runs in IPVS mode, in which it adds all Service addresses to the host."""
        return IPVS_DEVICE in self.indices

    @property
    def due_at(self) -> float:
        """The next time at which a timer changes the state of a link."""
        return min([math.inf, *self._recovered_at.values(), *self._tolerated_until.values()])

    def link(self, name: str | None) -> Link | None:
        """Returns the link with this name, or None if there is none."""
        return self.links.get(self.indices.get(name or "", 0))

    def can_send(self, name: str) -> bool:
        """Returns whether a link uses ARP, and is not down."""
        link = self.link(name)
        return bool(link and link.hardware and link.state != "down")

    def is_interrupted(self, places: Places) -> bool:
        """
        Returns whether an address must wait for an `interrupted` link before it is added in these places.

        The host's own address would otherwise return as a secondary address of the Service address.
        """
        return any(it.mode == "local" and it.device in self.interrupted for it in places)

    def facing_segment(self, places: Places) -> Places:
        """Returns the places to probe and announce in. On a macvlan, that would contradict its parent."""
        devices = {place.device for place in places}
        return frozenset(place for place in places if self.macvlans.get(place.device) not in devices)

    def update(self, facts: HostFacts, now: float) -> bool:
        """Takes the facts, and returns whether they can change where Service addresses belong."""
        before = self.links, self.interrupted, self.has_ipvs, self.facts.own, self.facts.filtering
        self.facts = facts
        if facts.routes:
            hops = facts.routes.default_hops
            self.gateways = tuple(dict.fromkeys(gateway for _, gateway in hops if gateway is not None))
            self._default = hops[0][0] if hops else self._default
            self._on_link = [route for route in facts.routes.on_link if not route[1].is_link_local]
            self.routes_due_at = now + ROUTES_S
        self.indices = {device.name: device.number for device in facts.devices}
        self.hardware = {device.hardware for device in facts.devices}
        self.own = frozenset(
            own.interface.ip for own in facts.own if own.device != self.indices.get(IPVS_DEVICE)
        )
        self._update_links(now)
        self.macvlans = {
            it.name: self.links[it.parent].name
            for it in facts.devices
            if it.parent in self.links and self.can_send(it.name) and self.links[it.number].state != "unused"
        }
        ports = {device.hardware for device in facts.devices if device.hardware and device.port_of == "bond"}
        self.bond_ports = tuple(sorted(ports.difference(link.hardware for link in self.links.values())))
        return before != (self.links, self.interrupted, self.has_ipvs, facts.own, facts.filtering)

    def _update_links(self, now: float) -> None:
        addresses: dict[int, list[Interface]] = {}
        for interface, index in self.facts.own:
            addresses.setdefault(index, []).append(interface)
        links = {}
        ignored = {
            TUNNEL_DEVICE,
            IPVS_DEVICE,
            KUBE_ROUTER_DEVICE,
            SKIPPED_DEVICE,
            self._config.service_device,
        }
        for device in self.facts.devices:
            name, index, hardware = device[:3]
            link = Link(name, tuple(addresses.get(index, ())), hardware, is_default=index == self._default)
            is_port_or_pod = device.port_of or name.startswith(POD_INTERFACE_PREFIXES)
            if name not in ignored and (
                link.networks or (not is_port_or_pod and (hardware or link.addresses))
            ):
                links[index] = self._with_state(self._with_routes(link, index), index, device, now)
        self.links = links
        self._recovered_at = {
            index: at for index, at in self._recovered_at.items() if index in links and now < at
        }
        self._tolerated_until = {index: at for index, at in self._tolerated_until.items() if index in links}
        self.interrupted = tuple(links[index].name for index in self._tolerated_until)

    def _with_routes(self, link: Link, index: int) -> Link:
        """Returns the link with the on-link routes that do not follow from its addresses."""
        subnets = (subnet for device, subnet in self._on_link if device == index and link.hardware)
        routes = [subnet for subnet in dict.fromkeys(subnets) if subnet not in link.networks]
        return link._replace(routes=tuple(routes[:LINK_ROUTES_MAX]))

    def _with_state(self, link: Link, index: int, device: DeviceState, now: float) -> Link:
        """Returns the link with its state, which is debounced with `TOLERANCE_S` and `RECOVERY_S`."""
        patterns = self._config.interfaces
        if patterns and not any(re.fullmatch(pattern, link.name) for pattern in patterns):
            return link._replace(state="unused")
        before, until = self.links.get(index, link), self._tolerated_until.pop(index, now + TOLERANCE_S)
        addresses = tuple(dict.fromkeys((*before.addresses, *link.addresses)))
        remembered = link._replace(addresses=addresses, routes=before.routes, state=before.state)
        is_whole = device.has_carrier and {*before.networks, *before.routes} <= {*link.networks, *link.routes}
        if not is_whole and index in self.links and before.state != "down" and now < until:
            self._tolerated_until[index] = until
            return remembered
        if not device.has_carrier:
            # Linux and network managers remove the addresses of such a link, but it stays on its segment.
            return remembered._replace(state="down")
        if before.state == "down":
            self._recovered_at[index] = now + RECOVERY_S
        state: LinkState = "recovering" if now < self._recovered_at.get(index, now) else "up"
        return link._replace(state=state)
