"""
Notices when another host starts to use a layer 2 Service address that this host already holds.

As in RFC 5227, section 2.4, and RFC 4862, section 5.4.4, the host only listens: for ARP packets whose sender
is the address, and for neighbour advertisements of it. So the cost does not depend on the number of
addresses. Such a packet makes the address a *suspect*, which `claims` then probes. The responses are heard
here too, and show whether the conflict lasts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from socket import if_indextoname
from typing import NamedTuple

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.probe_sockets import ProbeSockets

LASTING_S = 10.0
"""Seconds for which another host must use an address before that is reported. A handover is shorter."""
FORGET_S = 20.0
"""Seconds without a packet from the other host after which a conflict is over. This spans several rounds."""
SUSPECTS_MAX = 64
"""The most suspects at a time, which limits the probes that other hosts can cause."""


class _Sighting(NamedTuple):
    """Another host's use of an address."""

    hardware: str
    first_at: float
    last_at: float


class ConflictWatch:
    """Listens on each link and IP version in which this host holds addresses."""

    def __init__(self) -> None:
        self._devices: dict[Address, Collection[int]] = {}
        """The device indexes of each watched address."""
        self._counts: Counter[tuple[int, int]] = Counter()
        """The number of watched addresses, by device index and IP version."""
        self.sockets: dict[tuple[int, int], ProbeSockets] = {}
        """The sockets, with the same keys. Call `read` when one of them is readable."""
        self.suspects: dict[Address, _Sighting] = {}

    def watch(self, scope: Iterable[Address], devices: Mapping[Address, Collection[int]]) -> None:
        """Watches the addresses in `devices`, and stops watching the other addresses in `scope`."""
        for address in scope:
            self._counts.subtract((device, address.version) for device in self._devices.pop(address, ()))
            if address in devices:
                self._devices[address] = devices[address]
                self._counts.update((device, address.version) for device in devices[address])
            else:
                self.suspects.pop(address, None)
        self._counts = +self._counts  # drops the zeros
        for key in self.sockets.keys() - self._counts.keys():
            self.sockets.pop(key).close()
        for key in self._counts:
            with suppress(OSError):  # the probes report a missing capability
                self._listen(*key, devices if key in self.sockets else self._devices)

    def _listen(self, device: int, version: int, devices: Mapping[Address, Collection[int]]) -> None:
        """Lets a link's socket receive the packets for these addresses too, but not all the segment's ARP."""
        sockets = self.sockets.pop((device, version), None) or ProbeSockets(if_indextoname(device), version)
        try:
            if addresses := [key for key in devices if key.version == version and device in devices[key]]:
                sockets.listen_for(addresses)
        except OSError:
            sockets.close()  # its filter would hide conflicts, so the next `watch` starts over
            raise
        self.sockets[device, version] = sockets

    def read(self, own: Collection[str], now: float) -> bool:
        """Reads pending packets, except those from the MACs in `own`. Returns whether a suspect is new."""
        count = len(self.suspects)
        for (device, _), sockets in self.sockets.items():
            with suppress(OSError):  # the link has gone down
                for address, hardware in sockets.responses():
                    if device in self._devices.get(address, ()) and hardware and hardware not in own:
                        self._note(address, hardware, now)
        return len(self.suspects) > count

    def _note(self, address: Address, hardware: str, now: float) -> None:
        if address in self.suspects:
            self.suspects[address] = _Sighting(hardware, self.suspects[address].first_at, now)
        elif len(self.suspects) < SUSPECTS_MAX:
            self.suspects[address] = _Sighting(hardware, now, now)

    def review(self, choices: Mapping[Address, Choice], now: float) -> dict[str, Report]:
        """Forgets the conflicts that are over, and returns a warning for each that lasts, by address."""
        reports = {}
        for address, sighting in [*self.suspects.items()]:
            if now >= sighting.last_at + FORGET_S:
                del self.suspects[address]
            elif choices[address].has_second_node:
                self.suspects[address] = sighting._replace(first_at=now)
            elif sighting.last_at >= sighting.first_at + LASTING_S:
                reports[str(address)] = _conflict_report(choices[address], sighting.hardware)
        return reports


def _conflict_report(choice: Choice, hardware: str) -> Report:
    why = (
        f"the host {hardware} also uses this address, so clients may reach that host instead of the Service. "
        "Give that host another address, and exclude the pool from your DHCP server's range. If that host "
        "is a router with proxy ARP, set routes.probe = false instead"
    )
    return Report.warning(
        "service-address-conflict", address=str(choice.address), services=choice.services, why=why
    )
