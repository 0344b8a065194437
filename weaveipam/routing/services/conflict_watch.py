"""
Notices when another host starts to use a layer 2 Service address that this host already holds.

As in RFC 5227, section 2.4, and RFC 4862, section 5.4.4, the host only listens: for ARP packets whose sender
is the address, and for neighbour advertisements of it. So the cost does not depend on the number of
addresses. Such a packet makes the address a *suspect*, which `claims` then probes. The responses are heard
here too, and show whether the conflict lasts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import LoggedProblem
from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.messages import Channel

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
    """Listens for other hosts that use the addresses which this host probes or holds."""

    def __init__(self) -> None:
        self._devices: dict[Address, Collection[str]] = {}
        self._held: set[Address] = set()
        self._counts: Counter[Channel] = Counter()
        self.channels: dict[Channel, range] = {}
        """For each channel, a range with all its addresses, so that the kernel drops most unrelated ARP."""
        self._responses: dict[Address, str] = {}
        self.suspects: dict[Address, _Sighting] = {}

    def listen(self, address: Address, devices: Collection[str], *, is_held: bool) -> None:
        """Sets the devices on which packets from an address count. Only a held one can become a suspect."""
        number = int(address)
        for channel in (Channel("addresses", device, address.version) for device in devices):
            self._counts[channel] += 1
            span = self.channels.get(channel, range(number, number))
            self.channels[channel] = range(min(span.start, number), max(span.stop, number + 1))
        for channel in (Channel("addresses", it, address.version) for it in self._devices.pop(address, ())):
            self._counts[channel] -= 1
            if not self._counts[channel]:
                del self._counts[channel], self.channels[channel]
        if devices:
            self._devices[address] = devices
        if devices and is_held:
            self._held.add(address)
        else:
            self._held.discard(address)
            self.suspects.pop(address, None)

    def take_responses(self) -> dict[Address, str]:
        """Returns the MAC address that has used each address since the last call."""
        responses, self._responses = self._responses, {}
        return responses

    def hear(self, device: str, address: Address, hardware: str, now: float) -> bool:
        """Notes a packet from another host. Returns whether the address has become a suspect."""
        if device not in self._devices.get(address, ()):
            return False
        # If several hosts respond, the result must not depend on their order.
        self._responses[address] = max(hardware, self._responses.get(address, ""))
        if address in self.suspects:
            self.suspects[address] = _Sighting(hardware, self.suspects[address].first_at, now)
        elif address in self._held and len(self.suspects) < SUSPECTS_MAX:
            self.suspects[address] = _Sighting(hardware, now, now)
            return True
        return False

    def review(self, choices: Mapping[Address, Choice], now: float) -> Iterator[Problem]:
        """Forgets the conflicts that are over, and yields a warning for each that lasts."""
        for address, sighting in [*self.suspects.items()]:
            if now >= sighting.last_at + FORGET_S:
                del self.suspects[address]
            elif choices[address].has_second_node:
                self.suspects[address] = sighting._replace(first_at=now)
            elif sighting.last_at >= sighting.first_at + LASTING_S:
                yield _conflict_finding(choices[address], sighting.hardware)


def _conflict_finding(choice: Choice, hardware: str) -> Problem:
    summary = (
        f"the host {hardware} also uses this address, so clients may reach that host instead of the Service."
    )
    steps = (
        "Give that host another address, and exclude the pool from your DHCP server's range.",
        "If that host is a router with proxy ARP, set routes.probe = false instead",
    )
    return LoggedProblem(
        "service-address-conflict",
        summary,
        steps=steps,
        services=tuple(choice.services.split()),
        fields={"address": str(choice.address), "services": choice.services},
    )
