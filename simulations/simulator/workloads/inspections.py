"""
Simulated operators who run network checks, and a stand-in for the part of the daemon that performs them.

In a network check, one daemon asks all members to inspect their nodes, and collects the problems that they
find. A real daemon gets these *findings* from the `weaveipam routes` process on its node. Here each daemon is
given one fixed finding that contains its own name, which reveals a finding that is attributed to the wrong
node.

The checks have nothing to do with addresses. They run alongside the faults so that the ordinary checkers
notice if they disturb allocation.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random

from simulations.simulator.workloads.clients import Clients
from simulations.simulator.world.machine import Machine, RequestResult
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.network import (
    Depth,
    Inspection,
    NodeNetwork,
    PodIsolation,
    ReportNetwork,
)
from weaveipam.core.protocol.requests.pools import PoolPage
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberReport, MemberResponses

PAUSE_S = 10.0
"""The mean time between two checks."""
WORK_S = 0.2
"""The mean time that a daemon needs to inspect its node."""
PODS = ("shop/db", "shop/web")
"""The isolated pods of every node. Some inspections are about the first one, as those of `describe` are."""


class NetworkChecks:
    """Runs network checks at random times, and verifies that each finding is attributed to the right node."""

    def __init__(self, clients: Clients, rng: Random) -> None:
        self._clients = clients
        self._world = clients.world
        self._rng = rng
        self._stopped = False

    def start(self) -> None:
        """Runs checks at random intervals until `stop` is called."""
        self._world.timeline.after(self._rng.expovariate(1 / PAUSE_S), self._check)

    def stop(self) -> None:
        self._stopped = True

    def _check(self) -> None:
        if self._stopped:
            return
        inspection = Inspection(self._rng.choice(list(Depth)), self._rng.getrandbits(63))
        if inspection.depth is Depth.LAST and inspection.number % 2:
            inspection = replace(inspection, pod=PODS[0])
        self._request_reports(inspection)
        for machine in self._world.running():
            self._world.timeline.after(
                self._rng.expovariate(1 / WORK_S), self._submit_finding, machine, inspection
            )
        self._world.timeline.after(2 * WORK_S, self._request_reports, inspection)
        self.start()

    def _request_reports(self, inspection: Inspection) -> None:
        if machines := self._world.running():
            request = AskMembers(GetReport(inspection=inspection, page=PoolPage("", 1)))
            self._send(self._rng.choice(machines), request, inspection)

    def _submit_finding(self, machine: Machine, inspection: Inspection) -> None:
        if machine.running:
            findings = (Problem("forwarding-off", machine.name),)
            isolation = tuple(PodIsolation(pod, "ingress", (machine.name,), 1, 0) for pod in PODS)
            network = NodeNetwork(routes=True, findings=findings, isolation=isolation)
            self._send(machine, ReportNetwork(network, (inspection,)), inspection)

    def _send(self, machine: Machine, request: Request, inspection: Inspection) -> None:
        if not self._stopped:
            machine.ask(self._world.next_request(), request, partial(self._verify_findings, inspection))

    def _verify_findings(self, inspection: Inspection, result: RequestResult | None) -> None:
        if result is None or not isinstance(result.response, MemberResponses):
            return
        for member in result.response.responses:
            if isinstance(member.response, MemberReport) and member.response.network is not None:
                for finding in member.response.network.findings:
                    assert finding.detail == member.peer.name, (
                        f"{member.peer} reports a finding of another node"
                    )
                    self._clients.counters["finding-shown"] += 1
                for it in member.response.network.isolation or ():
                    assert (it.pod, it.policies) == (inspection.pod, (member.peer.name,)), (
                        f"{member.peer} reports the isolation of another pod"
                    )
