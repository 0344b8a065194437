"""A simulated kernel and firewall, and the driver that runs the real announcer on them in virtual time."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Mapping
from ipaddress import ip_address, ip_interface
from typing import Any, Literal, Protocol

from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.model import Address, DeviceAddress, DeviceState
from weaveipam.routing.services import messages
from weaveipam.routing.services.announcer import Announcer
from weaveipam.routing.services.choice import Response
from weaveipam.routing.services.messages import (
    NOWHERE,
    Announce,
    Channel,
    HostFacts,
    Places,
    Probe,
    SendReport,
    is_on_interface,
)

DEVICE, INDEX = "eth0", 2
GATEWAY = ip_address("10.0.0.254")


class Network(Protocol):
    """What a host needs from its segment and its daemon."""

    changes: list[tuple[float, str, str, Address]]
    flushed: set[str]

    def send(self, name: str, packet: Probe | Announce) -> None: ...

    def find_filtered(self, name: str, probe: messages.ProbeFilter) -> list[Address] | None: ...

    def report(self, name: str, request: SendReport) -> Response | None:
        """Returns the response of the host's daemon, or None if that is down."""


class VirtualHost:
    """A host with one interface."""

    def __init__(self, network: Network, name: str, number: int, *, has_gateway: bool) -> None:
        self._network = network
        self.name = name
        self.interface = ip_interface(f"10.0.0.{number}/16")
        self.address = self.interface.ip
        self.device = DeviceState(DEVICE, INDEX, hardware=name)
        self.other_devices: list[DeviceState] = []
        self._routes = messages.LinkRoutes([(INDEX, GATEWAY if has_gateway else None)])
        self._has_default_route = True
        self.has_address = True
        self.uses_policy_table = False
        """Whether the default route is outside the main table."""
        self.bound: Collection[Address] = ()
        """The addresses that a Service proxy has added to a device of its own."""
        self.bridged: list[tuple[str, int, Address]] = []
        self.rejects = False
        """Whether the kernel rejects new addresses."""
        self.places: dict[Address, Places] = {}
        self._expires_at = -math.inf
        self._rules = messages.SetRules()
        self.support = messages.KernelSupport()
        self.connections: set[Address] = set()
        """The addresses to which outside clients have open connections through this host."""
        self.can_forward = True
        """Whether the kernel has the modules for forwarding. Only a new announcer notices their loss."""
        self.conntrack: Literal["works", "fails", "missing"] = "works"
        """What happens when the announcer reads the connections."""
        self.delays: dict[type, float] = {}
        """The seconds that each kind of action takes."""
        self.announcer: Announcer | None = None
        """None while `weaveipam routes` is down."""
        self.counts: Counter[type] = Counter()
        """The number of actions of each kind."""
        self._listening = messages.Listen({})
        self._jobs: list[tuple[float, messages.Action]] = []

    @property
    def wake_at(self) -> float:
        """When `run` is due."""
        return min([self.announcer.wake_at, *(at for at, _ in self._jobs)]) if self.announcer else math.inf

    @property
    def forwarding(self) -> Mapping[Address, Address]:
        """For each address, the host to which the firewall forwards unknown connections."""
        return self._rules.moved if self.can_forward else {}

    def power_off(self) -> None:
        """Loses the addresses, connections and forwarding rules."""
        self.flush()
        self.connections.clear()
        self._rules = self._rules._replace(moved={})

    def start(self) -> None:
        """Starts `weaveipam routes`."""
        self.announcer = Announcer(RoutesConfig())
        self._listening = messages.Listen({})
        self._jobs = []

    def stop(self) -> None:
        """Ends `weaveipam routes`, and the addresses that it responds for itself."""
        self.announcer = None
        self.places = {
            key: it for key, it in self.places.items() if self.support.responds or is_on_interface(it)
        }

    def change_device(self, **attributes: Any) -> None:
        """Changes the interface, which the kernel reports."""
        self.device = self.device._replace(**attributes)
        if self.announcer:
            self.announcer.note_change(affects_probes="hardware" in attributes)

    def set_default_route(self, *, exists: bool) -> None:
        """Adds or deletes the default route, which the kernel reports."""
        self._has_default_route = exists
        self.change_device()

    def set_address(self, *, exists: bool) -> None:
        """Adds the host's own address, or deletes it with its secondary addresses and its routes."""
        self.has_address = exists
        self.places = {key: it for key, it in self.places.items() if exists or not _is_secondary(it)}
        if self.announcer:
            self.announcer.note_change(affects_probes=not exists)

    def flush(self) -> None:
        """Deletes the Service addresses, as another program can. The kernel reports no change of nftables."""
        if any(map(is_on_interface, self.places.values())):
            self.change_device()
        self.places = {}

    def receive(self, kind: Any, address: Address, hardware: str, now: float) -> None:
        """Passes a packet to the announcer, if its sockets would."""
        channel = Channel(kind, DEVICE, address.version)
        senders = self._listening.channels.get(channel, ())
        if self.announcer and (senders is None or int(address) in senders):
            self.announcer.hear(channel, address, hardware, now)

    def expire(self, now: float) -> None:
        """Drops the addresses if their lease is over."""
        if now >= self._expires_at:
            self._set_places(dict.fromkeys(self.places, NOWHERE), now)

    def run(self, now: float) -> None:
        """Performs everything that is due."""
        for _ in range(1000):
            if self.announcer is None or now < self.wake_at:
                return
            due = [action for at, action in self._jobs if at <= now]
            self._jobs = [job for job in self._jobs if job[0] > now]
            for action in due:
                self._finish(self.announcer, action, now)
            for action in self.announcer.step(now):
                self.counts[type(action)] += 1
                if isinstance(action, messages.Listen):
                    self._listening = action
                elif isinstance(action, Probe | Announce):
                    self._network.send(self.name, action)
                else:
                    self._jobs.append((now + self.delays.get(type(action), 0), action))
        raise AssertionError(f"the announcer of {self.name} never rests")

    def _finish(self, announcer: Announcer, action: messages.Action, now: float) -> None:
        match action:
            case messages.ReadHost():
                announcer.note_facts(self._read(action, now), now)
            case messages.Hold():
                announcer.note_held(action, self._hold(action, now), now)
            case messages.SendReport() if response := self._network.report(self.name, action):
                announcer.note_response(response, now)
            case messages.SendReport():
                announcer.note_report_error(0.5, now)
            case messages.SetRules():
                self._jobs = [
                    job
                    for job in self._jobs
                    if not (isinstance(job[1], messages.SetRules) and job[1].serial < action.serial)
                ]
                self._rules = action
                announcer.note_rules(action.serial, now)
            case messages.ReadProxyRules():
                announcer.note_proxy_rules({4: self.name not in self._network.flushed}, now)
            case messages.ReadConnections():
                announcer.note_connections(action, self._read_connections(action), now)
            case messages.TryForwarding():
                announcer.note_forwarding(action, now, works=self.can_forward)
            case messages.ProbeFilter() if (
                found := self._network.find_filtered(self.name, action)
            ) is not None:
                announcer.note_filtered(action, found, now)

    def _read(self, request: messages.ReadHost, now: float) -> HostFacts:
        has_route = self._has_default_route and self.has_address
        routes = self._routes if has_route and not self.uses_policy_table else messages.LinkRoutes([])
        return HostFacts(
            [self.device, *self.other_devices],
            {DeviceAddress(self.interface, INDEX): True} if self.has_address else {},
            routes if request.reads_routes else None,
            dict(self.places),
            max(0, self._expires_at - now),
            support=self.support,
            bridged=self.bridged,
            default_versions=[4] if has_route else [],
            foreign=self.bound,
        )

    def _read_connections(self, request: messages.ReadConnections) -> messages.Connections | None:
        if self.conntrack == "fails":
            return None
        if self.conntrack == "missing":
            return messages.Connections(frozenset(), is_supported=False)
        found = frozenset(self.connections)
        return messages.Connections(found if request.addresses is None else found & request.addresses)

    def _hold(self, request: messages.Hold, now: float) -> messages.Held:
        if request.renews or not self.places:
            self._expires_at = now + request.lease_s
        rejected = [
            key for key, it in request.places.items() if self.rejects and it and key not in self.places
        ]
        places = {**request.places, **dict.fromkeys(rejected, NOWHERE)}
        self._set_places(places, now, is_repair=request.is_repair)
        return messages.Held(places, dict.fromkeys(rejected, "the kernel has rejected it"))

    def _set_places(self, changes: Mapping[Address, Places], now: float, *, is_repair: bool = False) -> None:
        for address, places in sorted(changes.items()):
            is_filtered = address in (self._rules.services or ())
            assert is_filtered or not is_on_interface(places), f"{address} exposes the ports of {self.name}"
            if bool(places) != bool(self.places.pop(address, None)) and not (places and is_repair):
                self._network.changes.append((now, self.name, "takes" if places else "drops", address))
            if places:
                self.places[address] = places


def _is_secondary(places: Places) -> bool:
    return any(place.mode == "local" and place.length < GATEWAY.max_prefixlen for place in places)
