"""
Simulates how daemons form a cluster on Kubernetes, using the real `Node` and a model of the API server.

The daemons agree through one ConfigMap on a *founder*, which creates the cluster that the others join. They
find each other through a list of pods that can be stale. The API server can be down, and the ConfigMap can be
lost or restored from a backup. Hosts crash, lose their disks, and are partitioned. Despite these faults,
there must never be two clusters.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from random import Random
from typing import Any

from simulations.simulator.kubernetes_model import FAILED, ApiServer, Controller
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.network import Network, Quality
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import Trace
from weaveipam.config.pools import parse_pool
from weaveipam.controller.nodes.removal import NodeInfo
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.settings import SetInit, SetJoin
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.daemon.kubernetes.formation import (
    CountAgents,
    FormationPlanner,
    FormCluster,
    ListAgents,
    Pause,
    ReadEntry,
    Step,
    WriteEntry,
)
from weaveipam.kube.discovery import Agent, Entry

FAULTS_S = 60.0
"""The duration of the phase with faults."""
QUIET_S = 150.0
"""Seconds allowed for recovery. This exceeds the time that the founder waits for pods without an address."""
FAULTS = ("crash", "lost-disk", "replacement", "hibernation", "partition", "outage", "restore")
"""The names of the available faults."""


class Bootstrap:
    """A model of `weaveipam.daemon.kubernetes.bootstrap.Bootstrap`, for one daemon process."""

    def __init__(self, machine: Machine, server: ApiServer, timeline: Timeline, rng: Random) -> None:
        self.formation = FormationPlanner(rng)
        self.is_over = False
        """Whether the daemon's process has exited, which ends the polling."""
        self._machine = machine
        self._server = server
        self._timeline = timeline
        self._numbers = count(rng.getrandbits(60))
        self._poll()

    def _poll(self) -> None:
        self._ask(GetFormationStatus(), self._decide)

    def _ask(self, request: Request, callback: Callable[[RequestResult | None], None]) -> None:
        if self._machine.running and not self.is_over:
            self._machine.ask(next(self._numbers), request, callback)

    def _decide(self, result: RequestResult | None) -> None:
        if result is None:  # the daemon is taking a new identity
            self._timeline.after(0.1, self._poll)
            return
        node = result.response
        assert isinstance(node, FormationStatus)
        step = self.formation.next_step(node)
        endpoints = self.formation.endpoints(node)
        if endpoints:
            self._ask(SetJoin(endpoints), lambda _result: self._perform(step, node))
        else:
            self._perform(step, node)

    def _perform(self, step: Step, node: FormationStatus) -> None:
        formation, server = self.formation, self._server
        match step:
            case Pause(seconds):
                self._timeline.after(seconds, self._poll)
            case FormCluster():
                self._ask(SetInit((node.peer.name,), is_first=True), lambda _result: self._poll())
            case ReadEntry():
                server.ask(lambda: server.entry, self._result_handler(formation.entry_read))
            case ListAgents():
                server.ask(server.list_agents, self._result_handler(formation.agents_listed))
            case CountAgents():
                server.ask(lambda: server.wanted, self._result_handler(formation.agents_counted))
            case WriteEntry(entry):
                server.ask(lambda: server.write(entry), self._result_handler(formation.entry_written))

    def _result_handler(self, consume: Callable[[Any], None]) -> Callable[[Any], None]:
        def on_result(result: Any) -> None:
            if result is FAILED:
                self.formation.failed("no response")
            else:
                consume(result)
            self._poll()

        return on_result


class KubernetesFormation:
    """A Kubernetes cluster on which weaveipam is being installed."""

    def __init__(self, seed: int, *, faults: Sequence[str] = ()) -> None:
        self.rng = Random(seed)
        self.timeline = Timeline()
        quality = Quality(loss=self.rng.choice((0.0, 0.1)))
        self.network = Network(self.timeline, Random(f"{seed}/network"), quality)
        self.server = ApiServer(self.timeline, Random(f"{seed}/server"))
        self.machines: dict[str, Machine] = {}
        """The machines whose Nodes exist, by name."""
        self.stored: dict[str, str] = {}
        """The cluster ID on each machine's disk, by machine name."""
        self.problems: list[str] = []
        """A description of each moment at which two clusters existed."""
        self._seed = seed
        # Use only some kinds of fault per run, so that failures which need the same kind three times in a
        # row are found sooner.
        self._faults = self.rng.sample(faults, self.rng.randint(1, len(faults))) if faults else []
        self._bootstraps: dict[str, Bootstrap] = {}
        self._numbers = count(1)
        self.was_reset = False
        """Whether an operator had to empty the ConfigMap."""
        for _ in range(self.rng.choice((1, 2, 3, 5))):
            self._add()
        Controller(self.server, self.machines, self.timeline, Random(f"{seed}/controller"))

    @property
    def settled(self) -> bool:
        """Whether all daemons are running and belong to the same cluster."""
        all_running = all(machine.running for machine in self.machines.values())
        return (
            all_running and self.stored.keys() == self.machines.keys() and len({*self.stored.values()}) == 1
        )

    def run(self) -> None:
        """Injects faults, repairs them, and then follows the advice of `weaveipam status` if needed."""
        while self.timeline.now < FAULTS_S and not self.problems:
            self.timeline.run(self.timeline.now + self.rng.expovariate(0.5))
            if self._faults:
                self._inject_fault(self.rng.choice(self._faults))
        self.network.heal()
        self.server.is_up = True
        self._settle()
        if not self.stored:
            # The founder's disk was lost, so the status tells the operator to empty the ConfigMap.
            self.was_reset = True
            self.server.store(Entry(""))
            self._settle()

    def hibernate(self) -> None:
        """Replaces all nodes at the same time."""
        for name in sorted(self.machines):
            self._replace(name)

    def _settle(self) -> None:
        until = self.timeline.now + QUIET_S
        while self.timeline.now < until and not self.settled:
            for name in self.machines:
                self._start(name)
            self.timeline.run(self.timeline.now + 5.0)

    def _add(self) -> None:
        """Adds a Node. Its daemon's pod gets an address after a delay, and starts after another delay."""
        number = next(self._numbers)
        name, endpoint = f"node-{number}", Endpoint(f"192.0.2.{number}", 6783)
        settings = NodeSettings(
            endpoint=endpoint,
            pools=(parse_pool({"name": "pods", "ranges": ["10.32.0.0/16"]}),),
            gossip=GossipSettings.preset("lan"),
            allocation=AllocationSettings.preset("lan"),
        )
        trace = Trace(lambda: self.timeline.now)
        machine = Machine(name, settings, self.timeline, self.network, trace, f"{self._seed}/{name}")
        machine.on_report = self._on_report
        self.machines[name] = machine
        self._register()
        self.server.wanted = len(self.machines)
        self.timeline.after(self.rng.uniform(0, 3), self._publish_agent, Agent(name, endpoint))

    def _publish_agent(self, agent: Agent) -> None:
        if agent.name in self.machines:
            self.server.agents = (*self.server.agents, agent)
            self.timeline.after(self.rng.uniform(0.5, 4), self._start, agent.name)

    def _on_report(self, machine: Machine, report: Report) -> None:
        if report.event != "cluster-joined" or machine.name not in self.machines:
            return
        self.stored[machine.name] = str(dict(report.fields)["cluster"])
        if len({*self.stored.values()}) > 1:
            self.problems.append(f"{self.timeline.now:.3f}: two clusters: {self.stored}")

    def _start(self, name: str) -> None:
        machine = self.machines.get(name)
        if machine is not None and not machine.running:
            machine.start()
            rng = Random(f"{self._seed}/{name}/{self.timeline.now}")
            self._bootstraps[name] = Bootstrap(machine, self.server, self.timeline, rng)

    def _stop(self, name: str, *, wipe: bool = False) -> None:
        if name in self._bootstraps:
            self._bootstraps[name].is_over = True
            self.machines[name].kill()
        if wipe:
            self.machines[name].disk.wipe()
            self.stored.pop(name, None)

    def _replace(self, name: str) -> None:
        """Deletes a Node together with its host, and adds a new one."""
        self._stop(name, wipe=True)
        del self.machines[name]
        self.server.agents = tuple(agent for agent in self.server.agents if agent.name != name)
        self._add()

    def _register(self) -> None:
        self.server.hosts = tuple(NodeInfo(name, f"uid-{name}", 0.0) for name in self.machines)
        self.server.register()

    def _inject_fault(self, fault: str) -> None:
        # Prefer the first node by name, because it is the one that founds a cluster.
        first, *others = sorted(self.machines)
        name = self.rng.choice((first, self.rng.choice((first, *others))))
        match fault:
            case "crash" | "lost-disk":
                self._stop(name, wipe=fault == "lost-disk")
                self.timeline.after(self.rng.uniform(0, 8), self._start, name)
            case "replacement":
                self._replace(name)
            case "hibernation" if not self.rng.randrange(8):  # rare, to give a cluster time to form
                self.hibernate()
            case "partition":
                rest = {*self.machines} - {name}
                self.network.cut({name}, rest)
                self.network.cut(rest, {name})
                self.timeline.after(self.rng.uniform(0, 20), self.network.heal)
            case "outage":
                self.server.is_up = not self.server.is_up
            case "restore":
                self.server.restore()
