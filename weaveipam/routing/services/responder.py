"""
Makes the kernel respond to ARP and NDP for `layer2` addresses, without adding them to an interface.

`responder_rules` builds the nftables tables that do so. They outlast this process for the rest of their
*lease*, so a new process takes over the addresses that it finds there. After that, this module's own record
is authoritative, and it replaces the tables if another program has changed them.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address

from weaveipam.core.protocol.node_profile import Link
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.nft_schema import INET, NETDEV
from weaveipam.routing.kernel.own_table import Element, OwnTable
from weaveipam.routing.model import Address
from weaveipam.routing.services import responder_rules as rules
from weaveipam.routing.services.claims import LIFETIME_S, RENEWAL_S
from weaveipam.routing.services.multicast import join_groups, set_groups
from weaveipam.routing.services.responder_rules import Layout, Listener


class Responder:
    """The `layer2` addresses of this host. The methods raise OSError if the kernel rejects a change."""

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self.devices: dict[Address, frozenset[int]] = {}
        """The indexes of the devices that respond for each address."""
        self.texts: dict[Address, str] = {}
        """The string form of each address in `devices`."""
        self._links: Mapping[int, Link] | None = None
        """The host's Ethernet links, or None before the first `repair`."""
        self._layout: Layout | None = None
        """The layout of the tables, or None if this process has not installed any."""
        self._expires_at = -math.inf
        self._responses = OwnTable(NETDEV, rules.TABLE)
        self._filters = OwnTable(INET, rules.TABLE)

    def repair(self, links: Mapping[int, Link], now: float) -> bool:
        """
        Adapts the tables to the host's links, and undoes the changes of other programs.

        Returns whether `devices` has changed: at the start, after the lease has expired, or with a link.
        """
        is_first, before = self._links is None, dict(self.devices)
        self._links = {index: link for index, link in links.items() if link.hardware}
        if not (self._inherit(now) if is_first else self.devices):
            return False
        usable = frozenset(self._links if now < self._expires_at else ())
        self._record({key: devices & usable for key, devices in self.devices.items() if devices - usable})
        if before != self.devices or self._layout != self._plan({}) or not self._is_intact():
            try:
                self._install({}, now)
            except OSError:  # `update` will try again, and its caller reports the error for each address
                self._record(dict.fromkeys(self.devices, frozenset()))
                self._layout = None
        set_groups(self._netlink, self.devices)
        return before != self.devices

    def update(self, wanted: Mapping[Address, Collection[int]], now: float) -> None:
        """Atomically sets the devices that respond for some addresses. No device withdraws an address."""
        changes = {
            address: frozenset(devices)
            for address, devices in wanted.items()
            if frozenset(devices) != self.devices.get(address, frozenset())
        }
        if not changes:
            return
        if not self.devices:
            self._expires_at = now + LIFETIME_S
        is_last = not any(changes.values()) and len(changes) == len(self.devices)
        if is_last or self._layout != self._plan(changes) or not self._try_update(changes):
            self._install(changes, now)
        self._record(changes)
        (set_groups if is_last else join_groups)(self._netlink, changes)

    def renew(self, now: float) -> None:
        """Extends the lease of all addresses, unless it is recent or has already expired."""
        if self.devices and now < self._expires_at < now + RENEWAL_S:
            self._expires_at = now + LIFETIME_S
            if not self._try_update({}, LIFETIME_S):
                self._install({}, now)

    def _inherit(self, now: float) -> bool:
        """Takes over the addresses of the previous process. Returns whether it has left tables."""
        elements, lease_s = self._responses.read()
        self._record(_devices(elements))
        self._expires_at = now + lease_s
        return bool(elements)

    def _record(self, changes: Mapping[Address, frozenset[int]]) -> None:
        for address, devices in changes.items():
            if devices:
                self.devices[address], self.texts[address] = devices, str(address)
            else:
                del self.devices[address], self.texts[address]

    def _plan(self, added: Mapping[Address, Collection[int]]) -> Layout:
        """Returns the layout for the current links, with the installed listeners and those for `added`."""
        links = self._links or {}
        keys: set[tuple[int, int]] = {
            (device, address.version) for address, devices in added.items() for device in devices
        }
        keys.update(listener[:2] for listener in (self._layout.listeners if self._layout else ()))
        listeners = frozenset(
            Listener(device, version, links[device].name, links[device].hardware)
            for device, version in keys
            if device in links
        )
        uplinks = {listener.name for listener in listeners}
        uplinks.update(link.name for link in links.values() if link.is_default)
        hosts: dict[int, Address] = {}
        for link in sorted(links.values(), key=lambda link: (link.state == "down", link.name not in uplinks)):
            for own in link.addresses:
                hosts.setdefault(own.version, own.ip)
        return Layout(listeners, frozenset(uplinks), tuple(hosts.values()))

    def _is_intact(self) -> bool:
        """Returns whether the kernel has the expected elements, the lease, and all rules."""
        layout = self._plan({})
        return self._responses.has(rules.responses(layout)) and self._filters.has(rules.filters(layout))

    def _try_update(self, changes: Mapping[Address, frozenset[int]], lease_s: float = 0) -> bool:
        before = _elements({address: self.devices.get(address, ()) for address in changes})
        with suppress(OSError):
            for table, old, new in zip(
                (self._filters, self._responses), before, _elements(changes), strict=True
            ):
                table.update(new - old, old - new, lease_s)
            return True
        return False

    def _install(self, changes: Mapping[Address, frozenset[int]], now: float) -> None:
        """Replaces the tables, without extending the lease. A host without addresses has no tables."""
        devices = {**self.devices, **changes}
        layout = self._plan(devices) if any(devices.values()) else None
        if layout:
            filtered, responding = _elements(devices)
            self._filters.install(rules.filters(layout), self._expires_at - now, filtered)
            self._responses.install(rules.responses(layout), self._expires_at - now, responding)
        else:
            self._responses.remove()
            self._filters.remove()
        self._layout = layout


def read_responding() -> dict[Address, frozenset[int]]:
    """Returns the addresses that the kernel responds for now, each with the indexes of its devices."""
    elements, lease_s = OwnTable(NETDEV, rules.TABLE).read()
    return _devices(elements) if lease_s else {}


def remove_responder(netlink: Netlink) -> Iterator[str]:
    """Removes the tables and leaves their multicast groups. Yields a message if there were tables."""
    set_groups(netlink, {})
    if OwnTable(NETDEV, rules.TABLE).remove() | OwnTable(INET, rules.TABLE).remove():
        yield f"removed the nftables tables {rules.TABLE}"


def _devices(elements: Iterable[Element]) -> dict[Address, frozenset[int]]:
    result: dict[Address, frozenset[int]] = {}
    for name, key in elements:
        if device := rules.device_of(name):
            address = ip_address(key)
            result[address] = result.get(address, frozenset()) | {device}
    return result


def _elements(devices: Mapping[Address, Collection[int]]) -> tuple[set[Element], set[Element]]:
    pairs = [(address, device) for address, where in devices.items() for device in where]
    filtered = {(rules.set_name(it.version), it.packed) for it, _ in pairs}
    return filtered, {(rules.set_name(it.version, device), it.packed) for it, device in pairs}
