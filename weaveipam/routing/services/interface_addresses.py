"""
Keeps `local` and `remote` addresses on this host's interfaces, as `address_holder` decides.

A `local` address is on the interface to its subnet, and a `remote` address is on a dummy device. The host's
*own* addresses are all addresses that are not Service addresses.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Collection, Iterable, Mapping
from ipaddress import ip_interface

from weaveipam.routing.kernel.netlink import Netlink, encode_change
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceAddress, Prefix
from weaveipam.routing.services.addresses import (
    HeldAddress,
    HostAddresses,
    KnownAddresses,
    add_request,
    ensure_dummy,
    read_host_addresses,
    remove_request,
)
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import LIFETIME_S, RENEWAL_S
from weaveipam.routing.services.interfaces import SKIPPED_DEVICE, Interfaces


class InterfaceAddresses:
    """The addresses on this host's interfaces. The methods raise OSError if a netlink request fails."""

    def __init__(self, netlink: Netlink, interfaces: Interfaces, service_device: str) -> None:
        self._netlink = netlink
        self._interfaces = interfaces
        self._service_device = service_device
        self.known = KnownAddresses()
        self.scope = HostAddresses([], {})
        """The part of `known` that the current reconciliation covers."""
        self.own: frozenset[Address] = frozenset()
        """The host's own addresses, as of the last `read`."""
        self.local: dict[Address, str] = {}
        """The `local` addresses, each with its string form."""
        self._remote: frozenset[Prefix] | None = None
        """The cached result of `remote_prefixes`."""
        self._dummies: set[int] = set()
        """The indexes of the dummy devices that hold remote addresses."""
        self._renewals: dict[DeviceAddress, bytes] = {}
        """The addresses that are renewed, each with the request that does so."""
        self._has_read = False
        """Whether the addresses have been read from the kernel since the last `apply`."""
        self._valid_until = -math.inf
        """The time before which no address in `_renewals` expires."""

    def read(self, now: float, *, reads_addresses: bool) -> bool:
        """
        Reads the interfaces and addresses, and returns whether they have changed unexpectedly.

        Without `reads_addresses`, only this object is assumed to have changed addresses since the last read.
        """
        before = self._interfaces.links, self._dummies
        present = read_host_addresses(self._netlink) if reads_addresses else None
        self._interfaces.read(present.own if present else self.known.own, now)
        indices = self._interfaces.indices
        self._dummies = {indices.get(name, 0) for name in (self._service_device, SKIPPED_DEVICE)}
        if present is not None:
            # Do not read the kernel again, because the other program may have deleted more addresses by now.
            present.held.update(self._restore(present, now))
        has_changed = present is not None and self._replace_known(present)
        if before == (self._interfaces.links, self._dummies):
            return has_changed
        self._derive_all()
        if not reads_addresses:  # no notification has announced the addresses of a new link
            self.read(now, reads_addresses=True)
        return True

    def _restore(self, present: HostAddresses, now: float) -> dict[DeviceAddress, HeldAddress]:
        """
        Adds the local addresses again that another program has deleted, and returns their states.

        A network manager does so when it restarts. If the daemon heard of that, it would elect another node.
        """
        if now >= self._valid_until:
            return {}
        links = self._interfaces.links
        own = {own.interface.ip for own in present.own if own.device in links}
        missing = [
            assigned
            for assigned in self._renewals.keys() - present.held.keys()
            if assigned.device in links and links[assigned.device].state != "down"
            if self._can_stay(assigned) and assigned.interface.ip not in own
        ]
        state = HeldAddress(math.ceil(self._valid_until - now), is_usable=True, is_first=False)
        errors = self._netlink.change([add_request(it, state.left_s, has_route=False) for it in missing])
        return {assigned: state for assigned, error in zip(missing, errors, strict=True) if not error}

    def _replace_known(self, present: HostAddresses) -> bool:
        """Takes over the addresses that were read from the kernel. Returns whether they are unexpected."""
        ipvs = self._interfaces.indices.get(IPVS_DEVICE)
        self.own = frozenset(own.interface.ip for own in present.own if own.device != ipvs)
        self._has_read = True
        # kube-proxy puts all Service addresses on that device, so do not handle them in each reconciliation.
        relevant = [own for own in present.own if own.device != ipvs or ipvs in self._dummies]
        if not self.known.replace(present._replace(own=relevant)):
            return False
        self._derive_all()
        return True

    def _derive_all(self) -> None:
        """Derives everything from `known` again."""
        self._remote, self.local = None, {}
        for assigned in self.known.held:
            self._note_change(assigned)
        for assigned in self._renewals.keys() - self.known.held.keys():
            del self._renewals[assigned]

    def _note_change(self, assigned: DeviceAddress) -> None:
        """Updates `local` and `remote_prefixes` after an address was added or removed."""
        address = assigned.interface.ip
        if assigned.device in self._dummies:
            self._remote = None
        elif any(place.device not in self._dummies for place in self.known.places.get(address, ())):
            self.local[address] = str(address)
        else:
            del self.local[address]

    def remote_prefixes(self) -> frozenset[Prefix]:
        """Returns the prefixes of the remote addresses."""
        if self._remote is None:
            places = (place for place in self.known.held if place.device in self._dummies)
            self._remote = frozenset(place.interface.network for place in places)
        return self._remote

    def has(self, assigned: DeviceAddress) -> bool:
        """Returns whether this object believes that the host has an address in this place."""
        return assigned in self.known.held

    def select(self, addresses: Iterable[Address]) -> None:
        """Limits `scope`, and so the next `apply`, to these addresses."""
        self.scope = self.known.within(addresses)

    def ensure_dummy(self, name: str) -> int:
        """Returns the index of a device for remote addresses, which is created if necessary."""
        device = ensure_dummy(self._netlink, name)
        self._dummies.add(device)
        return device

    def local_target(self, choice: Choice, device: int) -> DeviceAddress:
        """Returns where to put a local address."""
        # With the same prefix length as the host's own address, Linux makes an IPv4 address a secondary
        # address.
        lengths = self._subnet_lengths(choice.address, device)
        length = (choice.length or max(lengths)) if lengths else choice.address.max_prefixlen
        return DeviceAddress(ip_interface((choice.address, length)), device)

    def _subnet_lengths(self, address: Address, device: int) -> list[int]:
        """Returns the prefix lengths of the host's subnets on `device` that contain `address`."""
        link = self._interfaces.links.get(device)
        return [network.prefixlen for network in (link.networks if link else ()) if address in network]

    def remote_target(self, choice: Choice, device: int) -> DeviceAddress:
        """Returns where to put a remote address: on the dummy `device`, with a safe prefix length."""
        interface = ip_interface((choice.address, choice.length or choice.address.max_prefixlen))
        networks = (network for link in self._interfaces.links.values() for network in link.networks)
        if any(interface.network.overlaps(network) for network in networks):
            # A route for the whole prefix would make neighbours unreachable.
            interface = ip_interface(choice.address)
        return DeviceAddress(interface, device)

    def apply(
        self, desired: Mapping[DeviceAddress, Choice], leaving: Collection[Address], now: float
    ) -> dict[Address, OSError]:
        """
        Adds the desired addresses, removes the others in `scope`, and renews all addresses if that is due.

        The `leaving` addresses stay, but are not renewed. Returns the error for each rejected address.
        """
        self._withdraw(desired, leaving)
        self._remove_misordered(desired)
        for assigned in self.scope.held.keys() - desired.keys():
            self._renewals.pop(assigned, None)
        return self._add(desired) | self._renew(now)

    def _withdraw(self, desired: Collection[DeviceAddress], leaving: Collection[Address]) -> None:
        """Removes unwanted and unusable addresses, except those that stay for a moment during a handover."""
        unwanted = [
            assigned
            for assigned, held in self.scope.held.items()
            if assigned not in desired or not held.is_usable
            if assigned.interface.ip not in leaving or not self._can_stay(assigned)
        ]
        is_entangled = self.known.are_entangled(assigned.interface.ip for assigned in unwanted)
        for assigned in unwanted:
            self._remove(assigned)
        if is_entangled:
            self._read_again()

    def _remove(self, assigned: DeviceAddress) -> None:
        self._netlink.apply(remove_request(assigned), errno.EADDRNOTAVAIL)
        self.known.note_removed(assigned)
        self._note_change(assigned)
        self._renewals.pop(assigned, None)

    def _read_again(self) -> None:
        """Finds out which other addresses Linux has deleted with those just removed. Needs a full pass."""
        self._replace_known(read_host_addresses(self._netlink))
        self.select(self.known.places)

    def _can_stay(self, assigned: DeviceAddress) -> bool:
        """
        Returns whether an address may stay here although the daemon has not confirmed that.

        It may not if the host has lost its own address in the same subnet. When that address returned, Linux
        would make it a secondary address of the Service address.
        """
        is_single = assigned.interface.network.num_addresses == 1
        return is_single or bool(self._subnet_lengths(assigned.interface.ip, assigned.device))

    def _remove_misordered(self, desired: Mapping[DeviceAddress, Choice]) -> None:
        """
        Removes local addresses that precede the host's own address, so that they are added again after it.

        The wrong order arises, for example, when a DHCP client removes and re-adds the host's address. See
        `HeldAddress.is_first` for why it matters.
        """
        while ahead := [
            assigned
            for assigned, held in self.scope.held.items()
            if held.is_first and assigned in desired and not desired[assigned].is_remote
        ]:
            for assigned in reversed(ahead):
                self._remove(assigned)
            self._read_again()

    def _add(self, desired: Mapping[DeviceAddress, Choice]) -> dict[Address, OSError]:
        """Adds the addresses that are not renewed yet. One that exists is renewed."""
        requests = {
            target: encode_change(add_request(target, LIFETIME_S, has_route=choice.is_remote))
            for target, choice in desired.items()
            if target not in self._renewals
        }
        errors = self._send(requests)
        for assigned, request in requests.items():
            if assigned.interface.ip in errors:
                continue
            if assigned not in self.known.held:
                self.known.note_added(assigned, LIFETIME_S)
                self._note_change(assigned)
            self._renewals[assigned] = request
        return errors

    def _renew(self, now: float) -> dict[Address, OSError]:
        """Renews all addresses together, because Linux reports all IPv6 multicast groups after a renewal."""
        if not self._has_read:
            return {}
        self._has_read, self._valid_until = False, now + RENEWAL_S
        is_due = any(self.known.held[assigned].left_s < RENEWAL_S for assigned in self._renewals)
        return self._send(self._renewals) if is_due else {}

    def _send(self, requests: Mapping[DeviceAddress, bytes]) -> dict[Address, OSError]:
        errors = zip(requests, self._netlink.change([*requests.values()]), strict=True)
        return {assigned.interface.ip: error for assigned, error in errors if error}
