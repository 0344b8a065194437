"""
Keeps `local` and `remote` addresses on this host's interfaces.

Each has the metric `SERVICE_METRIC`, which distinguishes it from the host's own addresses. It is deprecated,
so that the host does not use it as a source address, and it expires unless it is renewed.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_interface

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.rtnl import RTM_DELADDR, RTM_NEWADDR, RTM_NEWLINK

from weaveipam.routing.kernel.addresses import (
    SERVICE_METRIC,
    AddressEntry,
    address_request,
    expiry_attributes,
    read_addresses,
)
from weaveipam.routing.kernel.links import NO_ARP, change_link, delete_link, read_link, read_links
from weaveipam.routing.kernel.netlink import Netlink, Request, encode_change
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceAddress, Interface, Prefix
from weaveipam.routing.services.driver.ipvs import IpvsReturns
from weaveipam.routing.services.messages import NOWHERE, SKIPPED_DEVICE, Hold, Place, Places

_ALIAS = "addresses of Services, by weaveipam"
"""The interface alias that marks a device as created by weaveipam."""


class InterfaceHolder:
    """The `Holder` of `local` and `remote` addresses."""

    def __init__(self, netlink: Netlink, service_device: str) -> None:
        self._netlink = netlink
        self._dummies = service_device, SKIPPED_DEVICE
        self._indices: dict[str, int] = {}
        self.ipvs = IpvsReturns(netlink)
        self.places: dict[Address, Places] = {}

    def read(self, names: Mapping[int, str], entries: Sequence[AddressEntry]) -> float:
        self._indices = {name: index for index, name in names.items()}
        held = [entry for entry in entries if entry.is_service and entry.assigned.device in names]
        places: dict[Address, Places] = {}
        for interface, index in (entry.assigned for entry in held):
            place = Place(
                "remote" if names[index] in self._dummies else "local",
                names[index],
                interface.network.prefixlen,
            )
            places[interface.ip] = places.get(interface.ip, NOWHERE) | {place}
        self.places = places
        if device := self._indices.get(IPVS_DEVICE):
            self.ipvs.repeat(device, places)
        lease_s = max((entry.left_s for entry in held), default=0)
        if self._misordered(entries):
            while ahead := self._misordered(read_addresses(self._netlink)):
                _remove(self._netlink, reversed(ahead))
            self.renew(lease_s)
        return lease_s

    def update(self, wanted: Mapping[Address, Places], request: Hold) -> dict[Address, str]:
        before = {address: self.places.pop(address, NOWHERE) for address in wanted}
        # Linux can delete further addresses with the first of a subnet. It reports that, which restores them.
        _remove(
            self._netlink, (self._assigned(key, it) for key in wanted for it in before[key] - wanted[key])
        )
        self.places |= {address: places for address, places in wanted.items() if places}
        errors = self._add(wanted, request.lease_s)
        for address in errors:
            del self.places[address]
        if device := self._indices.get(IPVS_DEVICE):
            self.ipvs.add(device, [it for it in request.proxied if wanted.get(it) == NOWHERE])
        return errors

    def renew(self, lease_s: float) -> None:
        self._add(self.places, lease_s)

    def _add(self, wanted: Mapping[Address, Places], lease_s: float) -> dict[Address, str]:
        """Adds or renews addresses, and returns the error for each that the kernel rejects."""
        pairs = [(address, place) for address, places in wanted.items() for place in places]
        refused = {}
        for name in {place.device for _, place in pairs if place.mode == "remote"}:
            try:
                self._indices[name] = _ensure_dummy(self._netlink, name)
            except OSError as error:
                refused[name] = f"the kernel refuses {name}: {error.strerror}"
        lifetime_s = max(1, round(lease_s))
        requests = [_add_request(key, it, self._indices.get(it.device, 0), lifetime_s) for key, it in pairs]
        return {
            address: refused.get(place.device, f"the kernel rejected a change: {error.strerror}")
            for (address, place), error in zip(pairs, self._netlink.change(requests), strict=True)
            if error
        }

    def _assigned(self, address: Address, place: Place) -> DeviceAddress:
        return DeviceAddress(ip_interface((address, place.length)), self._indices[place.device])

    def _misordered(self, entries: Sequence[AddressEntry]) -> list[DeviceAddress]:
        """
        Returns the IPv4 addresses that precede the host's own address in their subnet, or else device.

        This happens when a DHCP client adds the host's address again. Linux would then use such an address as
        a source address, or a kubelet would take it for the node's address.
        """
        dummies = {self._indices.get(name) for name in self._dummies}
        ipv4 = [
            it for it in entries if it.header.family == socket.AF_INET and it.header.device not in dummies
        ]
        own: dict[int, list[tuple[int, Prefix]]] = {}
        for position, ((interface, device), is_service, *_) in enumerate(ipv4):
            if not is_service:
                own.setdefault(device, []).append((position, interface.network))

        def first_own(interface: Interface, device: int) -> int:
            on_device = own.get(device, [(0, interface.network)])
            return next(
                (position for position, network in on_device if interface in network), on_device[0][0]
            )

        return [it.assigned for at, it in enumerate(ipv4) if it.is_service and at < first_own(*it.assigned)]


@lru_cache(maxsize=1 << 13)  # renewals repeat the same requests, which pyroute2 encodes slowly
def _add_request(address: Address, place: Place, device: int, lifetime_s: int) -> bytes:
    values = expiry_attributes(lifetime_s, has_route=place.mode == "remote")
    assigned = DeviceAddress(ip_interface((address, place.length)), device)
    return encode_change(address_request(RTM_NEWADDR, assigned, *values, ("IFA_RT_PRIORITY", SERVICE_METRIC)))


def _remove(netlink: Netlink, addresses: Iterable[DeviceAddress]) -> None:
    for assigned in addresses:
        netlink.apply(address_request(RTM_DELADDR, assigned), errno.EADDRNOTAVAIL)


def _ensure_dummy(netlink: Netlink, name: str) -> int:
    """
    Returns the index of a device for remote addresses, which is created and brought up if necessary.

    Raises:
        OSError: the kernel rejects a request.
    """
    link = read_link(netlink, name)
    if link is None:
        try:
            netlink.apply(_create_request(name, "dummy"))
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            netlink.apply(_create_request(name, "bridge"))  # a bridge without ports also drops all packets
        link = read_link(netlink, name)
        if link is None:
            raise OSError(errno.ENODEV, f"another program has deleted the device {name}")
        change_link(netlink, link.number, ("IFLA_IFALIAS", _ALIAS))
    elif not link.is_up:
        change_link(netlink, link.number)
    return link.number


def _create_request(name: str, kind: str) -> Request:
    values = [("IFLA_IFNAME", name), ("IFLA_LINKINFO", {"attrs": [["IFLA_INFO_KIND", kind]]})]
    return Request(RTM_NEWLINK, NO_ARP, values, NLM_F_CREATE | NLM_F_EXCL)


def remove_all(netlink: Netlink) -> Iterator[str]:
    """
    Removes all Service addresses and our dummy devices. Yields a message for each step.

    Raises:
        OSError: the kernel rejects a request.
    """
    if held := [entry.assigned for entry in read_addresses(netlink) if entry.is_service]:
        _remove(netlink, held)
        yield f"removed {len(held)} addresses of Services"
    for link in read_links(netlink):
        if link.alias == _ALIAS:
            delete_link(netlink, link.number)
            yield f"removed the device {link.name}"
