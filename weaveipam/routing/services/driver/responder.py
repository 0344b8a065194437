"""
Responds to ARP and NDP for `layer2` addresses, without adding them to an interface.

`responder_rules` builds the nftables tables that do so. They outlast this process for the rest of their
lease, so a new process takes over the addresses that it finds there. If the kernel does not support a table,
a child process or iptables takes its place.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address

from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.nft_netlink import generation
from weaveipam.routing.kernel.nft_schema import INET, NETDEV
from weaveipam.routing.kernel.own_table import Element, OwnTable
from weaveipam.routing.model import Address
from weaveipam.routing.services.driver import responder_rules as rules
from weaveipam.routing.services.driver.multicast import join_groups, set_groups
from weaveipam.routing.services.driver.responder_parts import Devices, ProcessPart, TablePart
from weaveipam.routing.services.driver.responder_rules import Layout, Listener
from weaveipam.routing.services.messages import NOWHERE, Hold, KernelSupport, Place, Places

_NO_RESPONDER = "the mode layer2 cannot be set up: {error}. If this persists, set services: local in the pool"
_UNKNOWN = Layout(frozenset(), frozenset(), ())
"""The layout of tables that must be replaced, because they are inherited or damaged."""


class Responder:
    """The `Holder` of `layer2` addresses."""

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self._parts: list[TablePart | ProcessPart] = [TablePart(INET), TablePart(NETDEV)]
        self.support: KernelSupport | None = None
        """None until the rules have been tried without a transient error."""
        self.places: dict[Address, Places] = {}
        self._layout: Layout | None = None
        """The layout of the tables, or None if there are none."""
        self._indices: dict[str, int] = {}
        self._clean_generation: int | None = None
        """The generation of nftables for which leftover tables were last removed."""

    def read(self, names: Mapping[int, str], _entries: object) -> float:
        is_first = not self._indices
        self._indices = {name: index for index, name in names.items()}
        if self.support is None and not self.places:
            with suppress(OSError):
                self._choose_parts()
        if is_first:
            return self._inherit(names)
        if self._layout and all(part.has(self._layout) for part in self._parts):
            set_groups(self._netlink, self._devices(self.places))
        elif self._layout:
            self.places = {}
            self._layout = _UNKNOWN
        elif (current := generation()) != self._clean_generation:  # a saved ruleset may have been loaded
            self._clean_generation = current
            self._remove()
        return 0

    def update(self, wanted: Mapping[Address, Places], request: Hold) -> dict[Address, str]:
        if not (wanted or self._layout):
            return {}
        before = {address: self.places.get(address, NOWHERE) for address in wanted}
        self._record(wanted)
        try:
            if not self.places:
                self._remove()
            elif self._layout != self._plan(wanted, request) or not self._try_update(before, wanted):
                self._install(self._plan(self.places, request), request.lease_s)
        except OSError as error:
            self._record(before)
            if not any(wanted.values()):
                raise
            return dict.fromkeys(wanted, _NO_RESPONDER.format(error=error.strerror or error))
        join_groups(self._netlink, self._devices(wanted))
        return {}

    def renew(self, lease_s: float) -> None:
        if self._layout and not self._try_update({}, {}, lease_s):
            self._install(self._layout, lease_s)

    def _choose_parts(self) -> None:
        responses, filters = TablePart(NETDEV), TablePart(INET)
        self.support = KernelSupport(responses.is_supported(), filters.is_supported())
        self._parts = [filters] if self.support.filters else []
        self._parts.append(responses if self.support.responds else ProcessPart())

    def _inherit(self, names: Mapping[int, str]) -> float:
        elements, lease_s = OwnTable(NETDEV, rules.TABLE).read()
        for address, devices in devices_in(elements if lease_s else ()).items():
            places = (Place("layer2", names[it], address.max_prefixlen) for it in devices if it in names)
            self._record({address: frozenset(places)})
        if self.places:
            self._layout = _UNKNOWN
        else:
            self._remove()
        return lease_s

    def _record(self, changes: Mapping[Address, Places]) -> None:
        self.places |= changes
        for address in (address for address, places in changes.items() if not places):
            del self.places[address]

    def _devices(self, held: Mapping[Address, Places]) -> Devices:
        indices = self._indices
        return {
            key: [indices[it.device] for it in places if it.device in indices] for key, places in held.items()
        }

    def _plan(self, added: Mapping[Address, Places], request: Hold) -> Layout:
        """Returns the layout for the current links, with the installed listeners and those for `added`."""
        links = {index: link for index, link in request.links.items() if link.hardware}
        keys = {(it.name, it.version) for it in (self._layout or _UNKNOWN).listeners}
        keys.update((place.device, address.version) for address, places in added.items() for place in places)
        listeners = frozenset(
            Listener(index, version, name, links[index].hardware)
            for name, version in keys
            if (index := self._indices.get(name, 0)) in links
        )
        names = {it.name for it in listeners}
        macvlans = frozenset(name for name in names if request.macvlans.get(name) in names)
        uplinks = names | {link.name for link in links.values() if link.is_default}
        hosts: dict[int, Address] = {}
        for link in sorted(links.values(), key=lambda link: (link.state == "down", link.name not in uplinks)):
            for own in link.addresses:
                hosts.setdefault(own.version, own.ip)
        return Layout(listeners, frozenset(uplinks), tuple(hosts.values()), macvlans)

    def _try_update(
        self, before: Mapping[Address, Places], after: Mapping[Address, Places], lease_s: float = 0
    ) -> bool:
        """Changes the existing tables. Returns False if that fails, as after `nft flush ruleset`."""
        with suppress(OSError):
            for part in self._parts:
                part.update(self._devices(before), self._devices(after), lease_s)
            return self._layout is not _UNKNOWN
        return False

    def _install(self, layout: Layout, lease_s: float) -> None:
        self._layout = _UNKNOWN
        # A link may have just gone, whose addresses the same request removes next.
        listening = {listener.device for listener in layout.listeners}
        devices = {address: listening.intersection(it) for address, it in self._devices(self.places).items()}
        for part in self._parts:
            part.install(layout, devices, lease_s)
        self._layout = layout
        set_groups(self._netlink, devices)

    def _remove(self) -> None:
        self._layout = None
        for part in reversed(self._parts):
            try:
                part.remove()
            except OSError:  # the next `read` tries again
                self._clean_generation = None
        set_groups(self._netlink, {})


def remove_responder(netlink: Netlink) -> Iterator[str]:
    """Removes the tables and leaves their multicast groups. Yields a message if there were tables."""
    set_groups(netlink, {})
    if OwnTable(NETDEV, rules.TABLE).remove() | OwnTable(INET, rules.TABLE).remove():
        yield f"removed the nftables tables {rules.TABLE}"


def devices_in(elements: Iterable[Element]) -> dict[Address, frozenset[int]]:
    """Returns the addresses among a table's elements, each with the indexes of its devices."""
    result: dict[Address, frozenset[int]] = {}
    for name, key in elements:
        if device := rules.device_of(name):
            address = ip_address(key)
            result[address] = result.get(address, frozenset()) | {device}
    return result
