"""Performs the announcer's requests to the kernel. The methods raise OSError if netlink fails."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address
from typing import Protocol

from pyroute2.netlink.rtnl import RTM_DELADDR, RTM_NEWADDR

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
from weaveipam.routing.kernel.routes import RTN_UNICAST, RTPROT_KERNEL, RouteHeader, default_hops, dump_routes
from weaveipam.routing.kernel.sysctls import device_sysctl
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceState
from weaveipam.routing.services.announcer import Announcer
from weaveipam.routing.services.driver.interface_holder import InterfaceHolder
from weaveipam.routing.services.driver.responder import Responder
from weaveipam.routing.services.interfaces import POD_INTERFACE_PREFIXES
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
        self.events = Subscription()
        self.responder = Responder(netlink)
        self._interfaces = InterfaceHolder(netlink, config.service_device)
        self._holders: dict[Holder, set[Mode]] = {
            self.responder: {"layer2"},
            self._interfaces: {"local", "remote"},
        }
        self._can_probe = False
        with suppress(OSError), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0):
            self._can_probe = True

    def forward_changes(self, announcer: Announcer) -> None:
        """Consumes `events`, and passes on those about the announcer's links and addresses, or a new link."""
        links = announcer.host.links
        for event in self.events.drain():
            match event:
                case None:
                    announcer.note_change()
                case (kind, _, _, _, payload) if kind in {RTM_NEWADDR, RTM_DELADDR}:
                    (interface, index), is_service, header, _ = decode_address(payload)
                    is_deleted = kind == RTM_DELADDR
                    ours = self._interfaces.places if is_service else self._interfaces.ipvs.recent
                    if is_deleted and interface.ip in ours:
                        announcer.note_change()
                    elif not is_service and (index in links or header.has_neighbours):
                        announcer.note_change(affects_probes=is_deleted and header.has_neighbours)
                case (_, _, _, _, payload):
                    device = decode_link(payload)
                    if link := links.get(device.number):
                        announcer.note_change(affects_probes=link.hardware != device.hardware)
                    elif device.name == IPVS_DEVICE or (
                        device.is_up and not (device.port_of or _is_pods(device))
                    ):
                        announcer.note_change()

    def read(self, request: ReadHost) -> HostFacts:
        devices = read_links(self._netlink)
        names = {device.number: device.name for device in devices}
        # kube-proxy can have thousands of addresses on its device.
        skipped = {IPVS_DEVICE} - {self._config.service_device}
        entries = read_addresses(
            self._netlink, lambda it: is_global(it) and names.get(it.device) not in skipped
        )
        lease_s = max(holder.read(names, entries) for holder in self._holders)
        own = {it.assigned: bool(it.header.flags & IFA_F_PERMANENT) for it in entries if not it.is_service}
        with_ipv4 = {device for interface, device in own if isinstance(interface, IPv4Address)}
        spare = (it.name for it in devices if it.hardware and it.number not in with_ipv4 and not _is_pods(it))
        return HostFacts(
            devices,
            own,
            self._read_routes() if request.reads_routes else None,
            self._places({address for holder in self._holders for address in holder.places}),
            lease_s,
            {name for name in spare if device_sysctl(name, "rp_filter")},
            self._can_probe,
            self.responder.support or KernelSupport(),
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

    def _read_routes(self) -> LinkRoutes:
        def is_relevant(header: RouteHeader) -> bool:
            is_configured = header.protocol not in (self._config.protocol, RTPROT_KERNEL)
            is_subnet = is_configured and header.length > 0 and not header.is_single
            return header.kind == RTN_UNICAST and (is_subnet or header.is_default)

        routes = [*dump_routes(self._netlink, is_relevant, type=RTN_UNICAST)]
        on_link = [
            (device, it.prefix) for it in routes for device, via in it.hops if it.prefix.prefixlen and not via
        ]
        return LinkRoutes(default_hops(routes), on_link)


def _is_pods(device: DeviceState) -> bool:
    return device.name.startswith(POD_INTERFACE_PREFIXES)
