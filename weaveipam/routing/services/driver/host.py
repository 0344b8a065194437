"""Performs the announcer's requests to the kernel. The methods raise OSError if netlink fails."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, ip_address
from itertools import product
from typing import Protocol

from pyroute2.netlink.rtnl import (
    RTM_DELADDR,
    RTM_DELROUTE,
    RTM_NEWADDR,
    RTM_NEWROUTE,
    RTMGRP_IPV4_ROUTE,
    RTMGRP_IPV6_ROUTE,
)

from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.kernel.addresses import (
    IFA_F_PERMANENT,
    AddressEntry,
    decode_address,
    is_global,
    read_addresses,
)
from weaveipam.routing.kernel.links import decode_link, read_links
from weaveipam.routing.kernel.netlink import Netlink, Subscription
from weaveipam.routing.kernel.routes import (
    MAIN_TABLE,
    RTN_UNICAST,
    RTPROT_KERNEL,
    RouteHeader,
    decode_route,
    default_hops,
    dump_routes,
    look_up,
    route_header,
)
from weaveipam.routing.kernel.sysctls import device_sysctl, read_sysctl
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceState
from weaveipam.routing.services.announcer import Announcer
from weaveipam.routing.services.driver.interface_holder import InterfaceHolder
from weaveipam.routing.services.driver.responder import Responder
from weaveipam.routing.services.interfaces import KUBE_ROUTER_DEVICE, POD_INTERFACE_PREFIXES
from weaveipam.routing.services.messages import (
    NOWHERE,
    Held,
    Hold,
    HostFacts,
    KernelSupport,
    LinkRoutes,
    Mode,
    Places,
    ReadHost,
)

_BRIDGE_SYSCTLS = {4: "bridge-nf-call-iptables", 6: "bridge-nf-call-ip6tables"}
_FAR_AWAY = tuple(map(ip_address, ("192.0.2.1", "203.0.113.1", "2001:db8::1", "3fff::1")))
"""Destinations for route lookups. There are two for each IP version, because a lab may use one."""


class Holder(Protocol):
    """The kernel's side of one way to hold addresses."""

    places: dict[Address, Places]

    def read(self, names: Mapping[int, str], entries: Sequence[AddressEntry], /) -> float:
        """Refreshes `places`, given the host's devices and addresses. Returns `HostFacts.lease_s`."""

    def update(self, wanted: Mapping[Address, Places], request: Hold) -> dict[Address, str]:
        """Replaces the places of some addresses, and returns why the kernel has rejected new ones."""

    def renew(self, lease_s: float) -> None:
        """Replaces the lease of all addresses."""


class ServiceHost:
    """This host's kernel. Only `forward_changes` may be called while another method runs."""

    def __init__(self, config: RoutesConfig, netlink: Netlink) -> None:
        self._config = config
        self._netlink = netlink
        self.events = Subscription(RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE)
        self.responder = Responder(netlink)
        self._interfaces = InterfaceHolder(netlink, config.service_device)
        self._holders: dict[Holder, set[Mode]] = {
            self.responder: {"layer2"},
            self._interfaces: {"local", "remote"},
        }
        self._main_versions: set[int] = set()
        """The IP versions that have a default route in the main table."""
        self._can_probe = False
        with suppress(OSError), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0):
            self._can_probe = True

    def forward_changes(self, announcer: Announcer) -> None:
        """Consumes `events`, and passes on those about a new link, or about anything that `read` uses."""
        for event in self.events.drain():
            match event:
                case None:
                    announcer.note_change()
                case (kind, _, _, _, payload) if kind in {RTM_NEWADDR, RTM_DELADDR}:
                    self._forward_address(announcer, payload, is_deleted=kind == RTM_DELADDR)
                case (kind, _, _, _, payload) if kind in {RTM_NEWROUTE, RTM_DELROUTE}:
                    self._forward_route(announcer, payload)
                case (_, _, _, _, payload):
                    _forward_link(announcer, decode_link(payload))

    def _forward_address(self, announcer: Announcer, payload: bytes, *, is_deleted: bool) -> None:
        (interface, index), is_service, header, _ = decode_address(payload)
        ours = self._interfaces.places if is_service else self._interfaces.ipvs.recent
        if is_deleted and interface.ip in ours:
            announcer.note_change()
        elif not is_service and (index in announcer.host.links or header.has_neighbours):
            announcer.note_change(affects_probes=is_deleted and header.has_neighbours)
        elif is_deleted and (interface, index) in announcer.host.facts.own:
            announcer.note_change()  # another load balancer may have withdrawn a `remote` address

    def _forward_route(self, announcer: Announcer, payload: bytes) -> None:
        if self._is_relevant(header := route_header(payload)):
            on_link = (device for device, via in decode_route(payload).hops if not via)
            if not header.length or not announcer.host.links.keys().isdisjoint(on_link):
                announcer.note_change()

    def read(self, request: ReadHost) -> HostFacts:
        devices = read_links(self._netlink)
        names = {device.number: device.name for device in devices}
        # kube-proxy can have thousands of addresses on its device.
        skipped = {IPVS_DEVICE} - {self._config.service_device}
        found = read_addresses(self._netlink, lambda it: names.get(it.device) not in skipped)
        entries = [
            it
            for it in found
            if is_global(it.header) and (it.is_service or names.get(it.header.device) != KUBE_ROUTER_DEVICE)
        ]
        lease_s = max(holder.read(names, entries) for holder in self._holders)
        own = {it.assigned: bool(it.header.flags & IFA_F_PERMANENT) for it in entries if not it.is_service}
        with_ipv4 = {device for interface, device in own if isinstance(interface, IPv4Address)}
        spare = (it.name for it in devices if it.hardware and it.number not in with_ipv4 and not _is_pods(it))
        routes = self._read_routes() if request.reads_routes else None
        return HostFacts(
            devices,
            own,
            routes,
            self._places({address for holder in self._holders for address in holder.places}),
            lease_s,
            {name for name in spare if device_sysctl(name, "rp_filter")},
            self._can_probe,
            self.responder.support or KernelSupport(),
            self._read_bridged(it for it in devices if it.name in request.probed),
            self._find_default_versions(entries),
            {it.assigned.interface.ip for it in found if not it.is_service},
            read_sysctl("nf_conntrack_tcp_loose", "netfilter") == 1,
        )

    def hold(self, request: Hold) -> Held:
        """Applies a request. An address keeps the place of its old mode until it has that of the new one."""
        errors: dict[Address, str] = {}
        removals = {}
        for holder, modes in self._holders.items():
            wanted = {
                key: frozenset(it for it in places if it.mode in modes)
                for key, places in request.places.items()
            }
            errors |= holder.update({key: places for key, places in wanted.items() if places}, request)
            removals[holder] = [key for key, places in wanted.items() if not places and key in holder.places]
        for holder, addresses in removals.items():
            holder.update({address: NOWHERE for address in addresses if address not in errors}, request)
            if request.renews:
                holder.renew(request.lease_s)
        return Held(self._places(request.places), errors)

    def _places(self, addresses: Iterable[Address]) -> dict[Address, Places]:
        return {key: NOWHERE.union(*(it.places.get(key, ()) for it in self._holders)) for key in addresses}

    def _is_relevant(self, header: RouteHeader) -> bool:
        is_configured = header.protocol not in (self._config.protocol, RTPROT_KERNEL)
        is_subnet = is_configured and header.length > 0 and not header.is_single
        return header.kind == RTN_UNICAST and (is_subnet or header.is_default)

    def _read_routes(self) -> LinkRoutes:
        routes = [*dump_routes(self._netlink, self._is_relevant, type=RTN_UNICAST)]
        on_link = [
            (device, it.prefix) for it in routes for device, via in it.hops if it.prefix.prefixlen and not via
        ]
        self._main_versions = {it.prefix.version for it in routes if not it.prefix.prefixlen}
        return LinkRoutes(default_hops(routes), on_link)

    def _find_default_versions(self, entries: Sequence[AddressEntry]) -> set[int]:
        """Returns `HostFacts.default_versions`. Every read asks again, because rules are not watched."""
        versions = set(self._main_versions)
        own = (it.assigned.interface.ip for it in entries if not it.is_service)
        for sender, target in product(dict.fromkeys(own), _FAR_AWAY):
            if sender.version == target.version and target.version not in versions:
                route = look_up(self._netlink, target, sender).route
                if route and route.prefixlen <= 1:  # VPN clients split the default route into halves
                    versions.add(target.version)
        return versions

    def _read_bridged(self, devices: Iterable[DeviceState]) -> set[tuple[str, int, Address]]:
        """Returns `HostFacts.bridged`."""
        bridges = [it for it in devices if it.kind == "bridge"]
        versions = [key for key, name in _BRIDGE_SYSCTLS.items() if bridges and read_sysctl(name, "bridge")]
        return {
            (bridge.name, route.prefix.version, via)
            for bridge in (bridges if versions else ())
            for route in dump_routes(self._netlink, lambda it: it.length > 0, MAIN_TABLE, type=RTN_UNICAST)
            for device, via in route.hops
            if via and device == bridge.number and route.prefix.version in versions
        }


def _forward_link(announcer: Announcer, device: DeviceState) -> None:
    if link := announcer.host.links.get(device.number):
        announcer.note_change(affects_probes=link.hardware != device.hardware)
    elif device.name == IPVS_DEVICE or (device.is_up and not (device.port_of or _is_pods(device))):
        announcer.note_change()


def _is_pods(device: DeviceState) -> bool:
    return device.name.startswith(POD_INTERFACE_PREFIXES)
