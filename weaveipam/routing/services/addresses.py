"""
Reads and changes Service addresses in the kernel, and manages the dummy device for `remote` (BGP) addresses.

To distinguish Service addresses from the host's own, each is added with the metric `SERVICE_METRIC`, which
the kernel stores for both IP versions. It is also flagged as deprecated, so that the host does not use it as
a source address, and it expires unless it is renewed.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Sequence
from ipaddress import IPv4Interface
from typing import NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.rtnl import RTM_DELADDR, RTM_NEWADDR, RTM_NEWLINK

from weaveipam.routing.kernel.addresses import (
    IFA_F_PERMANENT,
    SERVICE_METRIC,
    address_request,
    decode_address,
    expiry_attributes,
    read_addresses,
)
from weaveipam.routing.kernel.links import (
    NO_ARP,
    change_link,
    decode_link,
    delete_link,
    read_link,
    read_links,
)
from weaveipam.routing.kernel.netlink import Netlink, Request, Subscription
from weaveipam.routing.model import Address, DeviceAddress, Prefix

_ALIAS = "addresses of Services, by weaveipam"
"""The interface alias that marks a device as created by weaveipam."""


class HeldAddress(NamedTuple):
    """The state of a Service address in the kernel."""

    left_s: int
    """The remaining lifetime in seconds."""
    is_usable: bool
    """
    COMPAT(0.2.0, stored): False during the kernel's duplicate address detection, which 0.2.0 left enabled.
    """
    is_first: bool
    """
    Whether this is an IPv4 address that precedes the host's own address in its subnet or on its device.

    Linux would then use it as a source address, or a kubelet would take it for the node's address.
    """


class HostAddresses(NamedTuple):
    """This host's addresses with global scope."""

    own: list[DeviceAddress]
    """The host's own addresses, in the kernel's order."""
    held: dict[DeviceAddress, HeldAddress]
    """The Service addresses, each with its state."""


class KnownAddresses:
    """The host's addresses as they were last read from the kernel, with this process's changes since then."""

    def __init__(self) -> None:
        self.own: list[DeviceAddress] = []
        self.held: dict[DeviceAddress, HeldAddress] = {}
        self.places: dict[Address, list[DeviceAddress]] = {}
        """The keys of `held`, by address."""

    def replace(self, present: HostAddresses) -> bool:
        """Takes over what the kernel has. Returns whether that differs in more than the lifetimes."""
        is_same = (
            self.own == present.own
            and set(self.held) == set(present.held)
            and all(held.is_usable and not held.is_first for held in present.held.values())
        )
        self.own, self.held = present
        if not is_same:
            self.places = {}
            for assigned in self.held:
                self.places.setdefault(assigned.interface.ip, []).append(assigned)
        return not is_same

    def within(self, addresses: Iterable[Address]) -> HostAddresses:
        """Returns the host's own addresses, and those of its Service addresses that are in `addresses`."""
        places = (assigned for address in addresses for assigned in self.places.get(address, ()))
        return HostAddresses(self.own, {assigned: self.held[assigned] for assigned in places})

    def are_entangled(self, addresses: Iterable[Address]) -> bool:
        """
        Returns whether removing one of these addresses could make Linux remove other addresses too.

        This happens with the first IPv4 address of a subnet, which is normally the host's own.
        """
        own_subnets = {(own.interface.network, own.device) for own in self.own}
        for (interface, device), held in self.within(addresses).held.items():
            has_subnet = isinstance(interface, IPv4Interface) and interface.network.num_addresses > 1
            if held.is_first or (has_subnet and (interface.network, device) not in own_subnets):
                return True
        return False

    def note_added(self, assigned: DeviceAddress, lifetime_s: int) -> None:
        """Records that this process has added an address."""
        self.held[assigned] = HeldAddress(lifetime_s, is_usable=True, is_first=False)
        self.places.setdefault(assigned.interface.ip, []).append(assigned)

    def note_removed(self, assigned: DeviceAddress) -> None:
        """Records that this process has removed an address."""
        del self.held[assigned]
        address = assigned.interface.ip
        self.places[address].remove(assigned)
        if not self.places[address]:
            del self.places[address]


def read_host_addresses(netlink: Netlink) -> HostAddresses:
    """
    Reads the host's global addresses, and separates the Service addresses from the host's own.

    Raises:
        OSError: the kernel rejects the request.
    """
    result = HostAddresses([], {})
    # The remaining lifetime of each Service address, whether it is usable, and how many of the host's own
    # addresses the kernel lists before it.
    states: dict[DeviceAddress, tuple[int, bool, int]] = {}
    for entry in read_addresses(netlink):
        if entry.is_service:
            states[entry.assigned] = entry.left_s, True, len(result.own)
        else:
            result.own.append(entry.assigned)
    by_device: dict[int, list[tuple[int, Prefix]]] = {}
    for position, own in enumerate(result.own):
        if isinstance(own.interface, IPv4Interface):
            by_device.setdefault(own.device, []).append((position, own.interface.network))
    for assigned, (left_s, is_usable, position) in states.items():
        on_device = (
            by_device.get(assigned.device, []) if isinstance(assigned.interface, IPv4Interface) else []
        )
        # Compare with the host's first address in the same subnet or, if there is none, on the same device.
        neighbours = [entry for entry in on_device if assigned.interface in entry[1]] or on_device
        result.held[assigned] = HeldAddress(
            left_s, is_usable, bool(neighbours) and neighbours[0][0] >= position
        )
    return result


def read_leftovers(
    netlink: Netlink, own: Sequence[DeviceAddress], addresses: Container[Address]
) -> list[DeviceAddress]:
    """
    Returns those of the host's `own` addresses that are in `addresses`, and look like a virtual IP.

    kube-vip adds a permanent /32 or /128 to an interface that has a subnet. A node's real address either has
    the subnet's prefix, or is alone on its interface, or expires because it comes from DHCPv6.

    Raises:
        OSError: the kernel rejects the request.
    """
    with_subnet = {
        (device, interface.version) for interface, device in own if interface.network.num_addresses > 1
    }
    suspects = [
        single
        for single in own
        if single.interface.ip in addresses and single.interface.network.num_addresses == 1
        if (single.device, single.interface.version) in with_subnet
    ]
    if not suspects:
        return []
    permanent = [entry.assigned for entry in read_addresses(netlink) if entry.header.flags & IFA_F_PERMANENT]
    return [assigned for assigned in suspects if assigned in permanent]


def add_request(assigned: DeviceAddress, lifetime_s: int, *, has_route: bool) -> Request:
    """Returns the request that adds or renews a Service address, with a prefix route if `has_route`."""
    values = expiry_attributes(lifetime_s, has_route=has_route)
    return address_request(RTM_NEWADDR, assigned, *values, ("IFA_RT_PRIORITY", SERVICE_METRIC))


def remove_request(assigned: DeviceAddress) -> Request:
    """Returns the request that removes an address."""
    return address_request(RTM_DELADDR, assigned)


def ensure_dummy(netlink: Netlink, name: str) -> int:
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
    Removes all Service addresses and the devices that `ensure_dummy` created. Yields a message for each step.

    Raises:
        OSError: the kernel rejects a request.
    """
    if held := read_host_addresses(netlink).held:
        for assigned in held:
            netlink.apply(remove_request(assigned), errno.EADDRNOTAVAIL)
        yield f"removed {len(held)} addresses of Services"
    for link in read_links(netlink):
        if link.alias == _ALIAS:
            delete_link(netlink, link.number)
            yield f"removed the device {link.name}"


class LinkEvents(Subscription):
    """A subscription to changes of links and addresses."""

    def __init__(self) -> None:
        super().__init__()

    def consume(self, devices: Collection[int], is_held: Callable[[DeviceAddress], bool]) -> bool:
        """
        Consumes the pending notifications, and returns whether any of them may affect `devices`.

        A Service address counts only if it was removed although `is_held` is still true for it.
        """
        is_changed = False
        for change in self.drain():
            if change is None:
                is_changed = True
                continue
            kind, _, _, _, entry = change
            if kind not in {RTM_NEWADDR, RTM_DELADDR}:
                is_changed |= decode_link(entry).number in devices
            elif (address := decode_address(entry)).is_service:
                is_changed |= kind == RTM_DELADDR and is_held(address.assigned)
            else:
                is_changed |= address.header.device in devices
        return is_changed
