"""
Makes the kernel respond to ARP and NDP for `layer2` addresses, without adding them to an interface.

`responder_rules` builds the nftables tables that do so. They outlast this process for the rest of their
*lease*, so a new process takes over the addresses that it finds there. After that, this module's own record
is authoritative, and it replaces the tables if another program has changed them.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.core.protocol.node_profile import Link
from weaveipam.routing.kernel import nft_netlink as nft
from weaveipam.routing.kernel.netlink import Netlink, attributes
from weaveipam.routing.model import Address
from weaveipam.routing.services import responder_rules as rules
from weaveipam.routing.services.claims import LIFETIME_S, RENEWAL_S
from weaveipam.routing.services.multicast import join_groups, set_groups
from weaveipam.routing.services.responder_rules import Element, Layout, Listener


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
        self._generation: int | None = None
        """The nftables generation at which the tables were last found intact."""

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
        before = _elements({address: self.devices.get(address, ()) for address in changes})
        after = _elements(changes)
        difference = [
            *rules.change_elements(nft.DELETE_ELEMENT, before - after),
            *rules.change_elements(nft.NEW_ELEMENT, after - before),
        ]
        is_last = not after and len(changes) == len(self.devices)
        if is_last or self._layout != self._plan(changes) or not _try_commit(difference):
            self._install(changes, now)
        self._record(changes)
        (set_groups if is_last else join_groups)(self._netlink, changes)

    def renew(self, now: float) -> None:
        """Extends the lease of all addresses, unless it is recent or has already expired."""
        if self.devices and now < self._expires_at < now + RENEWAL_S:
            self._expires_at = now + LIFETIME_S
            if not _try_commit([*rules.renew_lease(LIFETIME_S)]):
                self._install({}, now)

    def _inherit(self, now: float) -> bool:
        """Takes over the addresses of the previous process. Returns whether it has left tables."""
        tables = _read_tables()
        self._record(tables.devices())
        self._expires_at = now + tables.lease_s
        return bool(tables.elements)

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
        before, self._generation = self._generation, nft.generation()
        if before == self._generation:
            return True
        tables = _read_tables()
        count = sum(change.kind == nft.NEW_RULE for change in rules.create_tables(self._plan({})))
        has_rules = tables.rule_count in {count, None}
        return has_rules and tables.lease_s > 0 and tables.elements == _elements(self.devices)

    def _install(self, changes: Mapping[Address, frozenset[int]], now: float) -> None:
        """Replaces the tables, without extending the lease. A host without addresses has no tables."""
        devices = {**self.devices, **changes}
        layout = self._plan(devices) if any(devices.values()) else None
        batch = [*rules.delete_tables()]
        if layout:
            batch += rules.create_tables(layout)
            batch += rules.change_elements(nft.NEW_ELEMENT, _elements(devices))
            batch += rules.renew_lease(self._expires_at - now)
        with nft.Connection() as connection:
            connection.commit(batch)
        self._layout = layout


def read_responding() -> dict[Address, frozenset[int]]:
    """Returns the addresses that the kernel responds for now, each with the indexes of its devices."""
    tables = _read_tables()
    return tables.devices() if tables.lease_s else {}


def remove_responder(netlink: Netlink) -> Iterator[str]:
    """Removes the tables and leaves their multicast groups. Yields a message if there were tables."""
    set_groups(netlink, {})
    if _read_tables().elements:
        with nft.Connection() as connection:
            connection.commit(rules.delete_tables())
        yield f"removed the nftables tables {rules.TABLE}"


class _Tables(NamedTuple):
    """What the kernel has in our tables."""

    elements: set[Element]
    lease_s: float
    """The seconds until the lease expires, or 0 if a table has none."""
    rule_count: int | None
    """None if another program's transaction has interrupted the count."""

    def devices(self) -> dict[Address, frozenset[int]]:
        result: dict[Address, frozenset[int]] = {}
        for element in self.elements:
            if device := rules.device_of(element):
                address = ip_address(element.key)
                result[address] = result.get(address, frozenset()) | {device}
        return result


def _read_tables() -> _Tables:
    """Reads our tables. They are empty if they do not exist, or if the kernel has no nftables."""
    elements, leases, count = set(), dict.fromkeys(rules.TABLE_FAMILIES, 0.0), None
    for family in rules.TABLE_FAMILIES:
        with suppress(OSError):
            for name, values in _read_elements(family):
                # Attribute 1 of an element is its key, and 5 is its remaining time in milliseconds.
                if name == rules.LEASE:
                    leases[family] = int.from_bytes(values.get(5, b"")) / 1000
                else:
                    elements.add(Element(family, name, attributes(values[1], 0)[1]))
    with suppress(OSError), nft.Connection() as connection:
        dumps = (connection.request(nft.GET_RULE, key, {1: rules.TABLE}, nft.DUMP) for key in leases)
        count = sum(1 for dump in dumps for _ in dump)
    return _Tables(elements, min(leases.values()), count)


def _read_elements(family: int) -> Iterator[tuple[str, Mapping[int, bytes]]]:
    """Yields each element in one of our tables, with the name of its set."""
    with nft.Connection() as connection:
        for _, values in [*connection.request(nft.GET_SET, family, {1: rules.TABLE}, nft.DUMP)]:
            name = values[2].rstrip(b"\0").decode(errors="replace")
            for _, part in connection.request(nft.GET_ELEMENT, family, {1: rules.TABLE, 2: name}, nft.DUMP):
                yield from ((name, element) for element in nft.items(part.get(3, b"")))


def _elements(devices: Mapping[Address, Collection[int]]) -> set[Element]:
    return {element for address, where in devices.items() for element in rules.elements_of(address, where)}


def _try_commit(changes: list[nft.Change]) -> bool:
    """Applies changes to the existing tables. Returns False if that fails, as after `nft flush ruleset`."""
    with suppress(OSError), nft.Connection() as connection:
        connection.commit(changes)
        return True
    return False
