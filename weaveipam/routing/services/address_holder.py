"""Makes this host's kernel hold the addresses of Services that the daemon has chosen it for."""

from __future__ import annotations

import errno
import math
import socket
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_interface
from typing import NamedTuple

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.abilities import Abilities
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.chains import Port
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import Netlink
from weaveipam.routing.services.address_probe import Probes
from weaveipam.routing.services.addresses import HostAddresses, drop, hold, keep_dummy, read_all
from weaveipam.routing.services.gratuitous_arp import GratuitousArp, unsent_report
from weaveipam.routing.services.interfaces import IPVS_DEVICE, Interfaces
from weaveipam.routing.underlay import DeviceAddress
from weaveipam.system.log import PlainLog

LOCAL_S = 60
"""Lifetime of a local address. It outlasts an upgrade. The next node waits until it has ended."""
REMOTE_S = 60
"""Lifetime of a remote address. It outlasts a restart, so that routers notice nothing."""
RENEWED_BELOW = 0.75
"""The addresses are renewed when one has this share of its lifetime left."""
OVERLAP_S = 2.0
"""Seconds for which a node keeps an address that moves, because the next node may learn of it later."""
RETRY_S = 60.0
"""Seconds for which this node leaves an address that the kernel has refused to other nodes."""
SETTLING_S = 3.0
"""
Seconds until an address without a node is reported.

Daemons that start or fail over need a moment. And the previous node can look like another host: if it runs an
earlier release, or if its bond answers with the hardware address of a port.
"""
_KUBELET = (
    "the kubelet has taken it for the node's own address. Give the kubelet --node-ip, or on Talos set "
    "machine.kubelet.nodeIP.validSubnets without the pool. Then restart the weaveipam pod of this node"
)


class Choice(NamedTuple):
    """The daemon's answer for one address."""

    address: Address
    services: str
    is_remote: bool
    here: bool
    node: str | None = None
    why: str = ""
    length: int | None = None
    skips_dad: bool = False
    ports: frozenset[Port] | None = None
    """The ports of all its Services. None: not known."""
    device: str | None = None
    """The interface for a local address if this node is chosen, also while another host has the address."""
    reason: str = ""
    """Why no node announces it, in one word; empty if one does."""
    is_own: bool = False
    """Whether Kubernetes or the members know this node by the address."""
    previous: Address | None = None
    """The own address of the running node from which it comes here."""


class AddressHolder:
    """The addresses of Services on this host. Each method raises an OSError if the kernel refuses."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: PlainLog) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._present = HostAddresses([], {})
        self.interfaces = Interfaces(config, netlink)
        self._probes = Probes(netlink)
        self._reported: frozenset[Address] = frozenset()
        """The conflicts in the last report, which the daemon has taken into account."""
        self.own: frozenset[Address] = frozenset()
        """The host's own addresses at the last `look`."""
        self._dummy = 0
        self._announced: set[DeviceAddress] = set()
        self._leaving: dict[DeviceAddress, float] = {}
        """When addresses that move are removed."""
        self._arp = GratuitousArp(log, last_s=LOCAL_S + 1.0)
        self._failures: dict[Address, tuple[float, str]] = {}
        """Until when this node does not take an address, and why."""
        self._unannounced: dict[Address, float] = {}
        """From when each address without a node is reported."""

    def look(self, now: float) -> Abilities:
        """Reads the kernel's interfaces and addresses. Returns the report for the daemon."""
        self._present = read_all(self._netlink)
        self.interfaces.read(self._present.own, now)
        indices = self.interfaces.indices
        self._dummy = indices.get(self._config.service_device, 0)
        self.own = frozenset(
            own.interface.ip for own in self._present.own if own.device != indices.get(IPVS_DEVICE)
        )
        self._reported = frozenset(self._probes.conflicts)
        return Abilities(
            tuple(self.interfaces.links.values()),
            self.interfaces.gateways,
            dict(self._probes.conflicts),
            {address: why for address, (_, why) in self._failures.items()},
            self._config.ignore_exclude_label,
            self._config.remote_needs_endpoints,
            is_holding=any(held.device != self._dummy for held in self._present.held),
        )

    def remote_prefixes(self) -> frozenset[Prefix]:
        """The networks of the remote addresses at the last `look`."""
        return frozenset(held.interface.network for held in self._present.held if held.device == self._dummy)

    def held(self) -> frozenset[Address]:
        """The addresses of Services that the host had at the last `look`."""
        return frozenset(held.interface.ip for held in self._present.held)

    def repeat_arp(self, now: float) -> None:
        """Tells the neighbours of all local addresses, as another node may have announced them meanwhile."""
        for assigned in self._announced:
            self._start_arp(assigned, now)

    def keep(self, choices: Sequence[Choice], now: float) -> float:
        """
        Adds, renews and removes addresses. Returns when it must be called again.

        The choices must be the daemon's answer to the report of the last `look`.
        """
        by_address = {choice.address: choice for choice in choices}
        held, failures = self.held(), set(self._failures)
        self._failures = {
            address: failure
            for address, failure in self._failures.items()
            if address in by_address and now < failure[0]
        }
        for address in held - self.own:
            if address in by_address and by_address[address].is_own:
                self._failures[address] = math.inf, _KUBELET
        places = self._places([choice for choice in choices if choice.here or choice.device], now)
        wanted = self._without_duplicates(places, now)
        self._withdraw(wanted, by_address, now)
        self._step_back(wanted)
        self._announced &= {assigned for assigned in self._present.held if assigned in wanted}
        self._hold(wanted, now)
        self._arp.send_due(self._announced, now)
        self._warn(choices, now)
        if failures != self._failures.keys() or self._reported != self._probes.conflicts.keys():
            return now  # the daemon needs a new report
        return min([self._probes.due_at, self._arp.due_at, *self._leaving.values()])

    def _places(self, choices: Sequence[Choice], now: float) -> dict[DeviceAddress, Choice]:
        """Where the addresses belong. Notes a failure for each that has no place."""
        why = "another program has put it on this node"
        if any(choice.is_remote for choice in choices):
            try:
                self._dummy = keep_dummy(self._netlink, self._config.service_device)
            except OSError as error:
                self._dummy, why = 0, f"the kernel refuses {self._config.service_device}: {error.strerror}"
        taken = {(own.interface.ip, own.device) for own in self._present.own}
        places = {}
        for choice in choices:
            place = self._remote_place(choice) if choice.is_remote else self._local_place(choice)
            if place is None or choice.address in self._failures:
                continue
            if not place.device or (choice.address, place.device) in taken:
                self._failures[choice.address] = now + RETRY_S, why
            else:
                places[place] = choice
        return places

    def _local_place(self, choice: Choice) -> DeviceAddress | None:
        """Where a local address belongs. None if the daemon has chosen an interface from an old report."""
        device = self.interfaces.indices.get(choice.device or "")
        if device is None or device not in self.interfaces.links:
            return None
        # With the length of the host's own address, Linux makes an IPv4 address a secondary one.
        lengths = self._lengths_around(choice.address, device)
        length = choice.length or max(lengths) if lengths else choice.address.max_prefixlen
        return DeviceAddress(ip_interface((choice.address, length)), device)

    def _lengths_around(self, address: Address, device: int) -> list[int]:
        """The prefix lengths of the host's networks on a device that contain an address."""
        link = self.interfaces.links.get(device)
        return [network.prefixlen for network in (link.networks if link else ()) if address in network]

    def _remote_place(self, choice: Choice) -> DeviceAddress:
        interface = ip_interface((choice.address, choice.length or choice.address.max_prefixlen))
        networks = (network for link in self.interfaces.links.values() for network in link.networks)
        if any(interface.network.overlaps(network) for network in networks):
            interface = ip_interface(choice.address)  # its route would cut off neighbours
        return DeviceAddress(interface, self._dummy)

    def _without_duplicates(
        self, places: Mapping[DeviceAddress, Choice], now: float
    ) -> dict[DeviceAddress, Choice]:
        """Probes for the new local addresses. Returns the addresses that the host may have now."""
        used = {place.interface.ip for place, held in self._present.held.items() if held.is_usable}
        new = {
            choice.address: place.device
            for place, choice in places.items()
            if self._config.probe and not (choice.is_remote or choice.skips_dad or choice.address in used)
            if self.interfaces.links[place.device].hardware
        }
        report = None
        try:
            self._probes.keep(new, now)
        except OSError as error:  # a Service without this check is better than none
            new, report = {}, unsent_report(error)
            self._probes.keep({}, now)
        if new or report:
            self._log.update("probes", report)
        # If the daemon says `here` in spite of a conflict, the other host is the previous node.
        cleared = self._probes.free | self._reported
        return {
            place: choice
            for place, choice in places.items()
            if choice.here and (choice.address not in new or choice.address in cleared)
        }

    def _withdraw(
        self, wanted: Collection[DeviceAddress], choices: Mapping[Address, Choice], now: float
    ) -> None:
        leaving = {}
        unwanted = [
            assigned
            for assigned, held in self._present.held.items()
            if assigned not in wanted or not held.is_usable
        ]
        for assigned in unwanted:
            address = assigned.interface.ip
            choice = choices.get(address)
            moves = choice is not None and choice.node is not None and not choice.here
            # If the host has lost its own address, it would get it back as a secondary one of ours.
            is_single = assigned.interface.network.num_addresses == 1
            if moves and (is_single or self._lengths_around(address, assigned.device)):
                until = self._leaving.get(assigned, now + OVERLAP_S)
                if now < until:
                    leaving[assigned] = until
                    continue
            self._netlink.demand(drop(assigned), errno.EADDRNOTAVAIL)
            why = "no Service has it" if choice is None else choice.why
            if choice is not None and (moves or choice.here):
                why = f"it moves to {choice.node if moves else 'another interface or prefix'}"
            self._log(Report.info("address-withdrawn", address=str(assigned.interface), why=why))
        self._leaving = leaving
        if len(unwanted) > len(leaving):  # Linux may delete the other addresses of their networks with them
            self._present = read_all(self._netlink)

    def _step_back(self, wanted: Mapping[DeviceAddress, Choice]) -> None:
        """Removes local addresses that come before the host's own, as after DHCP has set that again."""
        while ahead := [
            assigned
            for assigned, held in self._present.held.items()
            if held.is_first and assigned in wanted and not wanted[assigned].is_remote
        ]:
            for assigned in reversed(ahead):
                self._netlink.demand(drop(assigned), errno.EADDRNOTAVAIL)
            self._present = read_all(self._netlink)

    def _hold(self, wanted: Mapping[DeviceAddress, Choice], now: float) -> None:
        """Adds and renews addresses."""
        held = self._present.held
        lifetimes = {place: REMOTE_S if choice.is_remote else LOCAL_S for place, choice in wanted.items()}
        # All are renewed together, because after each renewal Linux reports all multicast groups of IPv6.
        is_due = any(held[place].left_s < RENEWED_BELOW * lifetimes[place] for place in held.keys() & wanted)
        requests = {
            place: hold(place, lifetimes[place], has_route=choice.is_remote)
            for place, choice in wanted.items()
            if is_due or place not in held
        }
        errors = dict(zip(requests, self._netlink.change([*requests.values()]), strict=True))
        for assigned, choice in wanted.items():
            if error := errors.get(assigned):
                self._failures[choice.address] = now + RETRY_S, f"the kernel refuses: {error.strerror}"
            else:
                self._note_announced(assigned, choice, now)

    def _warn(self, choices: Sequence[Choice], now: float) -> None:
        """Reports the addresses that this node cannot hold, and those with endpoints that no node has."""
        lost = [choice for choice in choices if choice.reason not in {"", "NoEndpoints"}]
        self._unannounced = {
            choice.address: self._unannounced.get(choice.address, now + SETTLING_S) for choice in lost
        }
        whys = {choice.address: choice.why for choice in lost if now >= self._unannounced[choice.address]}
        whys |= {address: why for address, (_, why) in self._failures.items()}
        reports = {
            str(address): Report.warning("address-not-announced", address=str(address), why=why)
            for address, why in whys.items()
        }
        self._log.update_all("address", reports)

    def _note_announced(self, assigned: DeviceAddress, choice: Choice, now: float) -> None:
        if assigned in self._announced:
            return
        self._announced.add(assigned)
        self._start_arp(assigned, now)
        address, device = str(assigned.interface), socket.if_indextoname(assigned.device)
        self._log(Report.info("address-announced", address=address, device=device, services=choice.services))

    def _start_arp(self, assigned: DeviceAddress, now: float) -> None:
        if self._config.gratuitous and assigned.device != self._dummy:
            self._arp.start(assigned, now)
