"""Makes this host's kernel hold the addresses of Services that the daemon has chosen it for."""

from __future__ import annotations

import errno
import math
import re
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import IPv6Address, ip_interface
from typing import NamedTuple

from weaveipam.config.routes import RoutesConfig
from weaveipam.protocol.reports import Report
from weaveipam.routing.chains import Port
from weaveipam.routing.gratuitous import tell_neighbours
from weaveipam.routing.log import Log
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import Netlink
from weaveipam.routing.service_addresses import Addresses, drop, hold, keep_dummy, read_all
from weaveipam.routing.tunnel import DEVICE as TUNNEL
from weaveipam.routing.underlay import Assigned

LOCAL_S = 10
"""Lifetime of a local address. Another node takes over if the daemon is gone, so it is short."""
REMOTE_S = 60
"""Lifetime of a remote address. It outlasts a restart, so that routers notice nothing."""
RENEWED_BELOW = 0.75
"""An address is renewed when this share of its lifetime is left."""
OVERLAP_S = 2.0
"""Seconds for which a node keeps an address that moves, because the next node may hear of it later."""
TELL_AT_S = (0.0, 0.5, 1.5, 3.0, LOCAL_S + 1.0)
"""When the neighbours are told of an address. At the last time, the previous node no longer has it."""
_CHECKING_S = 0.1
"""Seconds between two looks at an address while the kernel looks for duplicates."""
_IPVS_DEVICE = "kube-ipvs0"
"""In IPVS mode, kube-proxy puts the addresses of all Services on this device."""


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
    """Those of all its Services. None: not known."""


class Holder:
    """The addresses of Services on this host. Each method raises an OSError if the kernel refuses."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: Log) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._present = Addresses([], {})
        self._usable: list[Assigned] = []
        """The host's own addresses on the interfaces for local addresses."""
        self.own: frozenset[Address] = frozenset()
        """The host's own addresses at the last `look`."""
        self._dummy = 0
        self._announced: set[Assigned] = set()
        self._added: set[Assigned] = set()
        """Addresses that were added, and not yet seen in use."""
        self._leaving: dict[Assigned, float] = {}
        """When addresses that move are removed."""
        self._tell_at: dict[Assigned, list[float]] = {}
        self._troubles: dict[Address, str] = {}

    def look(self) -> list[list[Prefix]]:
        """Reads the kernel's addresses. Returns the networks of each interface for local addresses."""
        self._present = read_all(self._netlink)
        names = dict(socket.if_nameindex())
        self._dummy = next((index for index, name in names.items() if name == self._config.service_device), 0)
        self.own = frozenset(
            own.interface.ip for own in self._present.own if names.get(own.device) != _IPVS_DEVICE
        )
        self._usable = [
            own
            for own in self._present.own
            if own.interface.network.num_addresses > 1 and self._is_usable(names.get(own.device, TUNNEL))
        ]
        links: dict[int, dict[Prefix, None]] = {}
        for own in self._usable:
            links.setdefault(own.device, {})[own.interface.network] = None
        return [list(networks) for networks in links.values()]

    def _is_usable(self, name: str) -> bool:
        patterns = self._config.interfaces
        is_ours = name in {TUNNEL, self._config.service_device}
        return not is_ours and (not patterns or any(re.fullmatch(pattern, name) for pattern in patterns))

    def remote_prefixes(self) -> frozenset[Prefix]:
        """The networks of the remote addresses at the last `look`."""
        return frozenset(held.interface.network for held in self._present.held if held.device == self._dummy)

    def held(self) -> frozenset[Address]:
        """The addresses of Services that the host had at the last `look`."""
        return frozenset(held.interface.ip for held in self._present.held)

    def tell_again(self, now: float) -> None:
        """Tells the neighbours of all local addresses, as another node may have announced them meanwhile."""
        for assigned in self._announced:
            self._plan_telling(assigned, now)

    def keep(self, choices: Sequence[Choice], now: float) -> float:
        """Adds, renews and removes addresses; call `look` before. Returns when it must be called again."""
        troubles: dict[Address, str] = {}
        wanted = self._wanted([choice for choice in choices if choice.here], troubles)
        self._withdraw(wanted, {choice.address: choice for choice in choices}, now)
        self._step_back(wanted)
        self._announced &= {held for held in self._present.held if held in wanted}
        self._added &= {*wanted}
        self._tell_at = {held: times for held, times in self._tell_at.items() if held in self._announced}
        is_checking = self._hold(wanted, troubles, now)
        for address, why in troubles.items():
            if self._troubles.get(address) != why:
                self._log(Report.warning("address-not-announced", address=str(address), why=why))
        self._troubles = troubles
        self._tell(now)
        due = [*self._leaving.values(), *(times[0] for times in self._tell_at.values())]
        return min([*due, now + _CHECKING_S if is_checking else math.inf])

    def _wanted(self, choices: Sequence[Choice], troubles: dict[Address, str]) -> dict[Assigned, Choice]:
        """Where the addresses belong. Adds a sentence to `troubles` for each that has no place."""
        if any(choice.is_remote for choice in choices):
            self._dummy = keep_dummy(self._netlink, self._config.service_device)
        taken = {(own.interface.ip, own.device) for own in self._present.own}
        wanted = {}
        for choice in choices:
            place = self._remote_place(choice) if choice.is_remote else self._local_place(choice)
            if place is None:
                troubles[choice.address] = "no interface is in its network. Check routes.interfaces"
            elif (choice.address, place.device) in taken:
                troubles[choice.address] = "another program has put it on this node"
            else:
                wanted[place] = choice
        return wanted

    def _local_place(self, choice: Choice) -> Assigned | None:
        around = [own for own in self._usable if choice.address in own.interface.network]
        if not around:
            return None
        own = max(around, key=lambda own: own.interface.network.prefixlen)
        # With the length of the host's own address, Linux makes an IPv4 address a secondary one.
        length = choice.length or own.interface.network.prefixlen
        return Assigned(ip_interface((choice.address, length)), own.device)

    def _remote_place(self, choice: Choice) -> Assigned:
        interface = ip_interface((choice.address, choice.length or choice.address.max_prefixlen))
        networks = (own.interface.network for own in self._usable)
        if any(interface.network.overlaps(network) for network in networks):
            interface = ip_interface(choice.address)  # its route would cut off neighbours
        return Assigned(interface, self._dummy)

    def _withdraw(self, wanted: Collection[Assigned], choices: Mapping[Address, Choice], now: float) -> None:
        leaving = {}
        unwanted = [held for held in self._present.held if held not in wanted]
        for assigned in unwanted:
            choice = choices.get(assigned.interface.ip)
            moves = choice is not None and choice.node is not None and not choice.here
            if choice is not None and moves and not _is_checked(choice):  # or the next node finds a duplicate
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

    def _step_back(self, wanted: Mapping[Assigned, Choice]) -> None:
        """Removes local addresses that come before the host's own, as after DHCP has set that again."""
        while ahead := [
            assigned
            for assigned, held in self._present.held.items()
            if held.is_first and assigned in wanted and not wanted[assigned].is_remote
        ]:
            for assigned in reversed(ahead):
                self._netlink.demand(drop(assigned), errno.EADDRNOTAVAIL)
            self._present = read_all(self._netlink)

    def _hold(self, wanted: Mapping[Assigned, Choice], troubles: dict[Address, str], now: float) -> bool:
        """Adds and renews addresses. Returns whether some cannot be used yet."""
        requests, is_checking = {}, False
        for assigned, choice in wanted.items():
            held = self._present.held.get(assigned)
            lifetime_s = REMOTE_S if choice.is_remote else LOCAL_S
            if held is not None and held.is_usable:
                self._note_announced(assigned, choice, now)
            elif assigned in self._added and _is_checked(choice) and (held is None or held.is_duplicate):
                troubles[choice.address] = "another host answers for it. The process tries again"
                self._netlink.demand(drop(assigned), errno.EADDRNOTAVAIL)
                held = None
            elif choice.address in self._troubles:
                troubles[choice.address] = self._troubles[choice.address]  # until it is in use
            is_checking |= held is not None and not held.is_usable
            if held is None or held.left_s < RENEWED_BELOW * lifetime_s:
                skips_dad = not _is_checked(choice)
                requests[assigned] = hold(
                    assigned, lifetime_s, has_route=choice.is_remote, skips_dad=skips_dad
                )
        for assigned, error in zip(requests, self._netlink.change([*requests.values()]), strict=True):
            if error is not None:
                troubles[assigned.interface.ip] = f"the kernel refuses: {error.strerror}"
            elif assigned not in self._announced:
                self._added.add(assigned)
                is_checking = True
        return is_checking

    def _note_announced(self, assigned: Assigned, choice: Choice, now: float) -> None:
        if assigned in self._announced:
            return
        self._announced.add(assigned)
        self._added.discard(assigned)
        self._plan_telling(assigned, now)
        address, device = str(assigned.interface), socket.if_indextoname(assigned.device)
        self._log(Report.info("address-announced", address=address, device=device, services=choice.services))

    def _plan_telling(self, assigned: Assigned, now: float) -> None:
        if self._config.gratuitous and assigned.device != self._dummy:
            self._tell_at[assigned] = [now + after_s for after_s in TELL_AT_S]

    def _tell(self, now: float) -> None:
        due = [assigned for assigned, times in self._tell_at.items() if times[0] <= now]
        for assigned in due:
            if later := [at for at in self._tell_at.pop(assigned) if at > now]:
                self._tell_at[assigned] = later
        for device, addresses in _by_device(due).items():
            report = None
            try:
                tell_neighbours(device, addresses)
            except OSError as error:
                advice = ". The process needs the capability NET_RAW" if error.errno == errno.EPERM else ""
                report = Report.warning("neighbours-not-told", why=f"{error.strerror or error}{advice}")
            self._log.update(f"neighbours {device}", report)


def _is_checked(choice: Choice) -> bool:
    """Whether the kernel looks for duplicates before it uses an address."""
    return isinstance(choice.address, IPv6Address) and not choice.skips_dad and not choice.is_remote


def _by_device(addresses: Iterable[Assigned]) -> dict[int, list[Address]]:
    found: dict[int, list[Address]] = {}
    for assigned in addresses:
        found.setdefault(assigned.device, []).append(assigned.interface.ip)
    return found
