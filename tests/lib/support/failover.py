"""
Nodes with Services on one segment, in virtual time.

Gossip, the election and the announcer are the production code. This module simulates the segment and the
daemon's loop, and `virtual_host` simulates the kernels.
"""

from __future__ import annotations

import hashlib
import itertools
import json
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from typing import Any

from support.cluster import Cluster
from support.virtual_host import GATEWAY, VirtualHost
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.fitness import KUBE_PROXY, Fault
from weaveipam.core.protocol.node_profile import Address, profile_from_document
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import GetMembers, GetServicePools
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.proxy_health import POLL_S, ProxyHealth, Response
from weaveipam.daemon.kubernetes.services.state_machine import ElectionStateMachine, Inputs
from weaveipam.kube.service_status import Announced
from weaveipam.routing.services import choice
from weaveipam.routing.services.messages import (
    NOWHERE,
    Announce,
    Mode,
    Probe,
    ProbeFilter,
    SendReport,
    is_on_interface,
)

NEIGHBOUR_S = 30.0
"""Seconds for which a host keeps sending to a wrong MAC address."""
_FIRST, _FIRST_ADDED = ip_address("10.0.0.100"), ip_address("10.0.1.0")
_ALL_ADDRESSES = parse_pool({"name": "lb", "ranges": ["10.0.0.0/16"], "services": "local"})


def home_among(nodes: Iterable[str], address: Address) -> str:
    """The node to which the hash assigns an address."""
    return min(nodes, key=lambda name: hashlib.sha256(f"{name} {address}".encode()).digest())


@dataclass
class _Daemon:
    """The parts of a daemon that elect nodes."""

    election: ElectionStateMachine
    proxy: ProxyHealth
    inputs: Inputs = field(default_factory=lambda: Inputs(None, None))
    findings: Sequence[Problem] = ()
    seen: object = None
    revision: object = None
    elect_at: float = 0.0
    check_at: float = 0.0


@dataclass
class _Bgp:
    """What the daemons exchange with FRR-K8s."""

    advertised: dict[str, frozenset[str]] = field(default_factory=dict)
    """The `bgp` addresses in each node's FRRConfiguration."""
    withdrawals: int = 0
    faults: dict[str, tuple[Fault, ...]] = field(default_factory=dict)

    def advertise(self, name: str, addresses: frozenset[str]) -> None:
        self.withdrawals += len(self.advertised.get(name, frozenset()) - addresses)
        self.advertised[name] = addresses


class Segment:
    """
    A network segment whose nodes are letters, which are also their first hardware addresses.

    Each node is the home of one Service, and has its endpoint. With `fast`, the first Service's address
    is in a pool with `fast_failover`.
    """

    def __init__(
        self,
        names: str,
        seed: int = 1,
        *,
        has_gateway: bool = True,
        fast: bool = False,
        mode: Mode = "layer2",
    ) -> None:
        self.names, self.mode, self.bgp = names, mode, _Bgp()
        self.addresses: dict[str, Address] = {name: self._address_for(name, _FIRST) for name in names}
        """The address of the Service that started on each node."""
        self.endpoints = {name: name for name in names}
        """The nodes with an endpoint of each Service."""
        self.changed: dict[str, dict[str, Any]] = {}
        """The attributes in which each Service differs from an ordinary one."""
        self.proxies: dict[str, Response] = dict.fromkeys(names, "closed")
        """How the health port of each node's kube-proxy responds."""
        self.flushed: set[str] = set()
        """Nodes that have lost the rules of their kube-proxy."""
        self.unwatching: set[str] = set()
        """Nodes whose daemon cannot reach the API server."""
        self.filtered: set[str] = set()
        """Nodes whose packets from Service addresses are dropped, except those from the `allowed` ones."""
        self.allowed: set[Address] = set()
        self._snapshots: dict[str, dict[str, AnnouncedService]] = {}
        self.cordoned, self.off = set[str](), set[str]()
        self.deaf: set[str] = set()
        """Nodes that drop all incoming IP packets."""
        self.drops_pings = False
        self.unprobed: set[str] = set()
        """Hosts that no node probe reaches, although their links work."""
        self.dead_links: set[str] = set()
        """Nodes whose link passes no frames, while their gossip uses another network."""
        self.stalled: set[str] = set()
        """Nodes whose `weaveipam routes` gets no processor time."""
        self.speakers: dict[Address, str] = {}
        """The node on which another load balancer responds for each address."""
        self.settings: dict[str, Any] = {}
        """The attributes of a pool with all addresses, if there is one."""
        self.observers: list[Callable[[], None]] = []
        """Called after every step."""
        self.packets = dict.fromkeys([*names, ""], 0)
        """The number of node probes that each host has sent or responded to."""
        self.elections = self.publications = 0
        self.changes: list[tuple[float, str, str, Address]] = []
        """Time, node, `takes` or `drops`, and address."""
        self.hosts = {
            name: VirtualHost(self, name, at, has_gateway=has_gateway) for at, name in enumerate(names, 1)
        }
        self.announced: dict[Address, str] = {}
        """The MAC address to which the gateway sends each Service's traffic. Only announcements change it."""
        self._misled: dict[tuple[str, str], float] = {}
        """Until when one host has a wrong MAC address for another."""
        self._names = {GATEWAY: ""} | {host.address: name for name, host in self.hosts.items()}
        self._stopped: dict[str, _Daemon] = {}
        """The previous daemon of each node, which stands for its files."""
        self._running: dict[str, _Daemon] = {}
        self.cluster = Cluster(seed)
        """The daemons' cluster. The nodes in its `cut` reach only each other."""
        self._form(fast=fast)

    def _form(self, *, fast: bool) -> None:
        self.cluster.preset = "lan"
        self.cluster.drop = lambda name, send: not self._delivers(name, send.target.host)
        table = {
            "name": "lb",
            "ranges": [str(self.addresses[self.names[0]])],
            "services": "local",
            "fast_failover": fast,
        }
        self.cluster.form(self.names, parse_pool(table))
        self.cluster.run(5)
        for name in self.names:
            self._start_election(name)
            self.hosts[name].start()
        self.run(20 + self.cluster.rng.random())
        self.changes.clear()

    def _address_for(self, home: str, after: Address) -> Address:
        addresses = (after + offset for offset in itertools.count(1))
        return next(it for it in addresses if home_among(self.names, it) == home)

    def reaches(self, name: str, other: str) -> bool:
        """Whether a node exchanges frames with another one, or with the gateway, which has an empty name."""
        if {name, other} & self.dead_links or not self._have_carrier(name, other):
            return False
        return other not in self.off and (name in self.cluster.cut) == (other in self.cluster.cut)

    def holders(self, service: str) -> str:
        """The nodes that have the address of a Service."""
        return "".join(name for name in self.names if self.addresses[service] in self.hosts[name].places)

    def entry(self, name: str, service: str) -> Any:
        """What a daemon says about the address of a Service."""
        return next(it for it in self.response(name)["addresses"] if service in it["services"])

    def why(self, name: str, service: str) -> str:
        """The reason that `describe service` gives on a node for the announcer of a Service."""
        return self._running[name].election.results.explain(None)[str(self.addresses[service])].why

    def response(self, name: str) -> Any:
        """What a daemon responds to `GET /v1/announcements`."""
        return json.loads(self._running[name].election.table.encode())

    def assert_calm(self) -> None:
        """Asserts that each address has exactly one holder, on which all daemons and the gateway agree."""
        for service in self.names:
            entries = (self.entry(name, service) for name in self.names)
            holder = self.holders(service)
            assert {(holder, None)} == {(it["node"], it["second"]) for it in entries}, (
                f"{service} is on {holder!r}"
            )
            hardware = self.announced.get(self.addresses[service])
            assert self.hosts[holder].device.hardware == hardware, f"the clients of {service} use {hardware}"

    def cut(self, names: str, seconds: float) -> None:
        """Isolates these nodes from the others for a while. Their links stay up."""
        self.cluster.cut = {*names}
        self.run(seconds)
        self.cluster.cut = set()

    def findings(self) -> list[tuple[str, str]]:
        """The node and the kind of each finding."""
        return sorted((name, it.kind) for name, daemon in self._running.items() for it in daemon.findings)

    def outages(self) -> set[int]:
        """The values that the daemons export as the number of unannounced addresses."""
        return {len(daemon.election.table.outages() or ()) for daemon in self._running.values()}

    def add_service(self, service: str, nodes: str, home: str = "") -> None:
        """Creates a Service with endpoints on these nodes. By default, the first of them is its home."""
        last = max(_FIRST_ADDED, next(reversed(self.addresses.values())), key=int)
        self.addresses[service] = self._address_for(home or nodes[0], last)
        self.endpoints[service] = nodes

    def prefer(self, names: str) -> None:
        """Makes these nodes the preferred announcers of all addresses."""
        self.settings["preferred_announcers"] = f"name in ({','.join(names)})" if names else ""

    def change(self, service: str, **attributes: Any) -> None:
        """Changes some attributes of an `AnnouncedService`."""
        self.changed[service] = self.changed.get(service, {}) | attributes

    def restart(self, names: str, pause_s: float = 5) -> None:
        """Restarts the processes of one node after the other, as a rollout does."""
        for name in names:
            self.stop(name)
            self.run(5)
            self.start(name)
            self.run(pause_s)

    def drain(self, name: str, target: str) -> None:
        """Cordons a node, and moves its endpoints to another one."""
        self.cordoned.add(name)
        self.endpoints = {service: nodes.replace(name, target) for service, nodes in self.endpoints.items()}

    def stop(self, name: str) -> None:
        """Ends the processes of a node."""
        self.hosts[name].stop()
        self.stop_daemon(name)

    def stop_daemon(self, name: str) -> None:
        """Ends only the daemon of a node."""
        self._stopped[name] = self._running.pop(name)
        self.cluster.crash(name)
        if announcer := self.hosts[name].announcer:
            announcer.note_version(None, self.cluster.now)

    def power_off(self, name: str) -> None:
        """Stops a node's processes and its kernel."""
        self.stop(name)
        self.off.add(name)
        self.hosts[name].power_off()

    def start(self, name: str) -> None:
        """Starts the processes of a node that are down."""
        self.off.discard(name)
        if name not in self._running:
            self.cluster.start(name)
            self._start_election(name)
        if self.hosts[name].announcer is None:
            self.hosts[name].start()

    def run(self, seconds: float) -> None:
        """Lets time pass."""
        until = self.cluster.now + seconds
        hosts = [host for name, host in self.hosts.items() if name not in self.stalled]
        services = (
            dict(self.endpoints),
            dict(self.changed),
            self.mode,
            dict(self.bgp.faults),
            {**self.settings},
        )
        advance: Callable[..., None] = self.cluster.run
        while (now := self.cluster.now) < until:
            for host in self.hosts.values():
                host.expire(now)
            for name, daemon in self._running.items():
                self._serve(name, daemon, services, now)
            for host in hosts:
                host.run(now)
            for observe in self.observers:
                observe()
            due = [until, *(host.wake_at for host in hosts)]
            due += (min(daemon.elect_at, daemon.check_at) for daemon in self._running.values())
            advance(max(0, min(due) - now) + 1e-9, self._has_news)
            advance = self.cluster.resume
            self.cluster.sent.clear()

    def send(self, name: str, packet: Probe | Announce) -> None:
        """Delivers a host's packet, and the responses to it."""
        host, now = self.hosts[name], self.cluster.now
        if isinstance(packet, Probe) and packet.channel.kind != "addresses":
            self._probe_node(host, packet)
            return
        others = [
            other for other in self.hosts.values() if other is not host and self.reaches(name, other.name)
        ]
        if isinstance(packet, Announce):
            addresses = [address for address in packet.addresses if self._passes(name, address)]
            for other, address in itertools.product(others, addresses):
                other.receive("addresses", address, host.device.hardware, now)
            if self.reaches(name, ""):
                self.announced |= dict.fromkeys(addresses, host.device.hardware)
            return
        for other in others if packet.sender == host.device.hardware else ():
            has_address = packet.address in other.places or self.speakers.get(packet.address) == other.name
            if has_address and self._passes(other.name, packet.address):
                host.receive("addresses", packet.address, other.device.hardware, now)

    def find_filtered(self, name: str, probe: ProbeFilter) -> list[Address] | None:
        """Returns the result of a probe. Like Linux, a peer ignores ARP from an address on its interface."""
        peers = [self.hosts[self._names[address]] for address in probe.peers]
        peers = [it for it in peers if self.reaches(name, it.name) and it.name not in self.unprobed]
        peers = [it for it in peers if it.has_address]
        dropped = [
            address
            for address in probe.addresses
            if not self._passes(name, address)
            or all(address in it.bound or is_on_interface(it.places.get(address, NOWHERE)) for it in peers)
        ]
        if not peers:
            return None
        return dropped if probe.addresses[0] in dropped else []

    def _passes(self, name: str, source: Address) -> bool:
        return name not in self.filtered or source in self.allowed

    def report(self, name: str, request: SendReport) -> choice.Response | None:
        """Passes a report to a daemon, as `ElectionDriver.poll` does."""
        if (daemon := self._running.get(name)) is None:
            return None
        report, now = profile_from_document(request.document), self.cluster.now
        if report != daemon.inputs.report or not daemon.election.acknowledge(now):
            # The daemon recognizes a new report by its time, and a real clock advances between two reports.
            at = max(now, math.nextafter(daemon.inputs.reported_at, math.inf))
            daemon.inputs = daemon.inputs._replace(report=report, reported_at=at)
            self._elect(name, daemon, now)
        return choice.parse_response(json.loads(daemon.election.table.encode(request.since)))

    def _probe_node(self, host: VirtualHost, probe: Probe) -> None:
        name, other = host.name, self._names[probe.address]
        self.packets[name] += 1
        assert host.has_address, f"{name} probes from an address that it has lost"
        if other in self.unprobed or not (self.reaches(name, other) and self._have_address(other)):
            return
        if probe.channel.kind == "pings":
            if self.drops_pings or not (self._delivers(name, other) and self._delivers(other, name)):
                return
        elif other and probe.receiver != self.hosts[other].device.hardware:
            return
        elif probe.sender == host.device.hardware:
            self._misled.pop((other, name), None)
        else:
            self._misled[other, name] = self.cluster.now + NEIGHBOUR_S
            return
        self.packets[other] += 1
        host.receive(probe.channel.kind, probe.address, probe.receiver, self.cluster.now)

    def _have_carrier(self, *names: str) -> bool:
        return all(self.hosts[name].device.has_carrier for name in names if name)

    def _have_address(self, *names: str) -> bool:
        return all(self.hosts[name].has_address for name in names if name)

    def _delivers(self, name: str, other: str) -> bool:
        """Whether an IP packet arrives, unless there is a partition."""
        is_misled = self.cluster.now < self._misled.get((name, other), 0)
        are_up = self._have_carrier(name, other) and self._have_address(name, other)
        return other not in self.deaf and not is_misled and are_up

    def _has_news(self) -> bool:
        return any(self.cluster.running(name).revision != it.revision for name, it in self._running.items())

    def _start_election(self, name: str) -> None:
        now = self.cluster.now
        last = self._stopped.get(name) or _Daemon(
            ElectionStateMachine(name, {}, now), ProxyHealth("", None, now)
        )
        election = ElectionStateMachine(
            name, last.election.hosts, now, last.election.prerequisites, last.election.forwarded
        )
        self._running[name] = _Daemon(election, ProxyHealth(KUBE_PROXY, last.proxy.memory, now))

    def _serve(self, name: str, daemon: _Daemon, services: object, now: float) -> None:
        if now >= daemon.check_at:
            daemon.proxy.note_response(self.proxies[name], now)
            daemon.check_at = now + POLL_S
        daemon.revision = self.cluster.running(name).revision
        seen = daemon.revision, services, name in self.cordoned, name in self.unwatching, daemon.proxy.status
        if seen != daemon.seen or now >= daemon.elect_at:
            daemon.seen = seen
            self._elect(name, daemon, now)

    def _elect(self, name: str, daemon: _Daemon, now: float) -> None:
        services = [
            AnnouncedService(
                service,
                [Announced(str(address), self.mode)],
                is_local=False,
                ports=["80/TCP"],
                endpoints=[*self.endpoints[service]],
            )._replace(**self.changed.get(service, {}))
            for service, address in self.addresses.items()
        ]
        snapshot = self._snapshots[name] if name in self.unwatching else {it.name: it for it in services}
        daemon.proxy.note_services(snapshot, self._snapshots.get(name, {}), now)
        self._snapshots[name] = snapshot
        known, members = daemon.election.results.services, daemon.inputs.members
        pools = replace(self.cluster.answer(name, GetServicePools()), labels=(("name", name),))
        if self.settings:
            pools = replace(pools, pools=(replace(_ALL_ADDRESSES, **self.settings),))
        daemon.inputs = daemon.inputs._replace(
            services={key: service for key, service in snapshot.items() if service != known.get(key)},
            proxies=[daemon.proxy.status],
            is_watching=name not in self.unwatching,
            is_cordoned=name in self.cordoned,
            bgp_faults=self.bgp.faults.get(name, ()),
            members=self.cluster.answer(name, GetMembers(members.revision if members else None)),
            pools=pools,
        )
        outcome = daemon.election.step(daemon.inputs, now)
        daemon.elect_at = outcome.wake_at
        daemon.findings = outcome.findings
        if outcome.advertising:
            self.bgp.advertise(name, outcome.advertising.addresses)
        if announcer := self.hosts[name].announcer:
            announcer.note_version(daemon.election.table.version, now)
        self.elections += 1
        if outcome.profile is not None:
            self.publications += 1
            self.cluster.ask(name, SetProfile(outcome.profile))
