"""
Nodes with Services on one segment, in virtual time.

Gossip, the election, the node probes and the claims are the production code. This module simulates the
kernels, and the loops that connect these parts.
"""

from __future__ import annotations

import io
import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address, ip_interface
from typing import Any

from support.cluster import Cluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.node_profile import Address, Link, NodeProfile
from weaveipam.core.protocol.reports import Level
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import GetMembers, GetServicePools
from weaveipam.daemon.kubernetes.services.election_state import ElectionState, Inputs
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.proxy_health import POLL_S, ProxyHealth, Response
from weaveipam.kube.service_status import Announced
from weaveipam.routing.services.choice import choices_in, targets_in
from weaveipam.routing.services.claims import LIFETIME_S, Claims
from weaveipam.routing.services.loop import WAIT_S
from weaveipam.routing.services.node_probe import Channel, NodeProbes, Target
from weaveipam.system.log import PlainLog

GATEWAY = ip_address("10.0.0.254")
STEP_S = 0.05
"""The maximum number of seconds until a daemon notices what gossip has brought."""


@dataclass
class _Processes:
    """The daemon and `weaveipam routes` of one node."""

    election: ElectionState
    nodes: NodeProbes
    proxy: ProxyHealth
    claims: Claims = field(default_factory=Claims)
    inputs: Inputs = field(default_factory=lambda: Inputs(None, None))
    seen: object = None
    response: Any = None
    version: str = ""
    """The version of the last response that `weaveipam routes` has applied."""
    targets: list[Target] = field(default_factory=list)
    responses: dict[Address, str] = field(default_factory=dict)
    elect_at: float = 0.0
    turn_at: float = 0.0
    probe_at: float = 0.0
    check_at: float = 0.0


class _Prober:
    def __init__(self, segment: Segment, name: str, channel: Channel) -> None:
        self._segment, self._name, self._is_ping = segment, name, channel.is_ping
        self._answers: list[tuple[Address, str]] = []

    def probe_host(self, address: Address, hardware: str, _source: Address) -> None:
        segment = self._segment
        segment.packets[self._name] += 1
        if hardware in segment.unprobed:
            return
        if segment.reaches(self._name, hardware) and not (
            self._is_ping and (segment.drops_pings or {self._name, hardware} & segment.deaf)
        ):
            segment.packets[hardware] += 1
            self._answers.append((address, hardware))

    def responses(self) -> Iterable[tuple[Address, str]]:
        responses, self._answers = self._answers, []
        return responses

    def close(self) -> None:
        """Does nothing, because there is no socket to close."""


class Segment:
    """
    A network segment whose nodes are letters, which are also their hardware addresses.

    Each node starts with the endpoint of one Service. With `fast`, the first Service's address is in a pool
    with `fast_failover`.
    """

    def __init__(self, names: str, seed: int = 1, *, has_gateway: bool = True, fast: bool = False) -> None:
        self.names = names
        self.addresses = {name: ip_address(f"10.0.0.{200 + at}") for at, name in enumerate(names)}
        """The address of the Service that started on each node."""
        self.endpoints = {name: name for name in names}
        """The nodes with an endpoint of each Service."""
        self.changed: dict[str, dict[str, Any]] = {}
        """The attributes in which each Service differs from an ordinary one."""
        self.proxies: dict[str, Response] = dict.fromkeys(names, "closed")
        """How the health port of each node's kube-proxy responds."""
        self.flushed: set[str] = set()
        """Nodes that have lost the rules of their kube-proxy."""
        self._proxy_memory: dict[str, frozenset[str] | None] = {}
        self._snapshots: dict[str, dict[str, AnnouncedService]] = {}
        self.cordoned: set[str] = set()
        self.off: set[str] = set()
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
        self.packets = dict.fromkeys([*names, ""], 0)
        """The number of node probes that each host has sent or responded to."""
        self.elections = self.publications = 0
        self.changes: list[tuple[float, str, str, Address]] = []
        """Time, node, `takes` or `drops`, and address."""
        self._gateways = (GATEWAY,) * has_gateway
        self._held: dict[str, dict[Address, float]] = {name: {} for name in names}
        self._stored: dict[str, Mapping[str, str]] = {}
        self._running: dict[str, _Processes] = {}
        self.cluster = Cluster(seed)
        """The daemons' cluster. The nodes in its `cut` reach only each other."""
        self.cluster.preset = "lan"
        self.cluster.drop = lambda _, send: send.target.host in self.deaf
        table = {"name": "lb", "ranges": ["10.0.0.200"], "services": "local", "fast_failover": fast}
        self.cluster.form(names, parse_pool(table))
        self.cluster.run(5)
        for name in names:
            self._start_processes(name)
        self.run(20 + self.cluster.rng.random())
        self.changes.clear()

    def reaches(self, name: str, other: str) -> bool:
        """Whether a node exchanges frames with another one, or with the gateway, which has an empty name."""
        if {name, other} & self.dead_links:
            return False
        return other not in self.off and (name in self.cluster.cut) == (other in self.cluster.cut)

    def holders(self, service: str) -> str:
        """The nodes that have the address of a Service."""
        return "".join(name for name in self.names if self.addresses[service] in self._held[name])

    def entry(self, name: str, service: str) -> Any:
        """What a daemon says about the address of a Service."""
        return self._running[name].response["addresses"][self.names.index(service)]

    def findings(self) -> list[tuple[str, str]]:
        """The node and the kind of each finding."""
        found = []
        for name, processes in self._running.items():
            is_used_elsewhere = bool(processes.election.results.election.presence.proxying)
            problems = processes.proxy.findings(name, is_used_elsewhere=is_used_elsewhere)
            problems += processes.election.links.findings(self.cluster.now)
            found += [(name, problem.kind) for problem in problems]
        return sorted(found)

    def add_service(self, service: str, nodes: str) -> None:
        """Creates a Service with endpoints on these nodes."""
        self.addresses[service] = ip_address("10.0.0.20") + len(self.addresses)
        self.endpoints[service] = nodes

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
        self._proxy_memory[name] = self._running[name].proxy.memory
        self._stored[name] = self._running.pop(name).election.hosts
        self.cluster.crash(name)

    def power_off(self, name: str) -> None:
        """Stops a node's processes and its kernel."""
        self.stop(name)
        self.off.add(name)
        self._held[name] = {}

    def start(self, name: str) -> None:
        """Starts a node after `stop` or `power_off`."""
        self.off.discard(name)
        self.cluster.start(name)
        self._start_processes(name)

    def run(self, seconds: float) -> None:
        """Lets time pass."""
        until = self.cluster.now + seconds
        while (now := self.cluster.now) < until:
            due = [until, now + STEP_S]
            for name, held in self._held.items():
                self._set_held(name, {address: end for address, end in held.items() if now < end})
            for name, processes in self._running.items():
                self._serve(name, processes, now)
                due += [processes.elect_at, processes.turn_at, processes.probe_at]
            self.cluster.run(min(at for at in due if at > now) - now + 1e-9)
            self.cluster.sent.clear()

    def _start_processes(self, name: str) -> None:
        election = ElectionState(name, self._stored.get(name, {}), self.cluster.now)
        log = PlainLog("json", Level.ERROR, io.StringIO())
        proxy = ProxyHealth(self._proxy_memory.get(name), self.cluster.now)
        self._running[name] = _Processes(election, NodeProbes(partial(_Prober, self, name), log), proxy)

    def _serve(self, name: str, processes: _Processes, now: float) -> None:
        if now >= processes.check_at:
            processes.proxy.note_response(self.proxies[name], now)
            processes.check_at = now + POLL_S
        services = dict(self.endpoints), dict(self.changed)
        seen = self.cluster.running(name).revision, services, name in self.cordoned, processes.proxy.status
        if seen != processes.seen or now >= processes.elect_at:
            processes.seen = seen
            self._elect(name, processes, now)
        if name in self.stalled:
            return
        probe_results = processes.nodes.probe_results
        if now >= processes.probe_at:
            processes.probe_at = processes.nodes.reconcile(processes.targets, now)
        is_news = (
            probe_results != processes.nodes.probe_results
            or processes.version != processes.response["version"]
        )
        if is_news or now >= processes.turn_at:
            self._turn(name, processes, now)

    def _elect(self, name: str, processes: _Processes, now: float) -> None:
        services = [
            AnnouncedService(
                service,
                [Announced(str(address), "local")],
                is_local=False,
                endpoints=[*self.endpoints[service]],
            )._replace(**self.changed.get(service, {}))
            for service, address in self.addresses.items()
        ]
        snapshot = {service.name: service for service in services}
        processes.proxy.note_services(snapshot, self._snapshots.get(name, {}), now)
        self._snapshots[name] = snapshot
        known, members = processes.election.results.services, processes.inputs.members
        processes.inputs = processes.inputs._replace(
            services={service.name: service for service in services if service != known.get(service.name)},
            proxy=processes.proxy.status,
            is_cordoned=name in self.cordoned,
            members=self.cluster.answer(name, GetMembers(members.revision if members else None)),
            pools=self.cluster.answer(name, GetServicePools()),
        )
        outcome = processes.election.step(processes.inputs, now)
        processes.response, processes.elect_at = (
            json.loads(processes.election.table.encode()),
            outcome.wake_at,
        )
        self.elections += 1
        if outcome.profile is not None:
            self.publications += 1
            self.cluster.ask(name, SetProfile(outcome.profile))

    def _report(self, name: str, processes: _Processes) -> NodeProfile:
        link = Link("eth0", (ip_interface(f"10.0.0.{1 + self.names.index(name)}/24"),), name, is_default=True)
        held = frozenset(self._held[name])
        report = NodeProfile((link,), self._gateways, dict(processes.claims.conflicts))
        if name in self.flushed and processes.response["checks_proxy_rules"]:
            report = report._replace(unproxied=(4,))
        return report._replace(is_holding=bool(held), held=held, probe_results=processes.nodes.probe_results)

    def _turn(self, name: str, processes: _Processes, now: float) -> None:
        report, held = self._report(name, processes), self._held[name]
        processes.inputs = processes.inputs._replace(report=report, reported_at=now)
        self._elect(name, processes, now)
        processes.version = processes.response["version"]
        if (targets := targets_in(processes.response)) != processes.targets:
            processes.targets, processes.probe_at = targets, -math.inf
        if not processes.response["known"]:
            processes.turn_at = now + WAIT_S
            return
        steps = processes.claims.step(choices_in(processes.response), held, (), processes.responses, now)
        others = [other for other in self.names if other != name and self.reaches(name, other)]
        processes.responses = {
            key: other
            for key in steps.to_probe
            for other in others
            if key in self._held[other] or self.speakers.get(key) == other
        }
        self._set_held(
            name,
            {key: held[key] for key in steps.leaving} | dict.fromkeys(steps.hold, now + LIFETIME_S),
        )
        processes.turn_at = (
            min(steps.due_at, now + WAIT_S) if report == self._report(name, processes) else now
        )

    def _set_held(self, name: str, held: dict[Address, float]) -> None:
        for address in sorted(held.keys() ^ self._held[name].keys(), key=int):
            self.changes.append((self.cluster.now, name, "takes" if address in held else "drops", address))
        self._held[name] = held
