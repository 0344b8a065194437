"""The daemon asks the routes process for its findings."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import asdict
from pathlib import Path
from typing import Any

from support.patience import PATIENCE_S
from weaveipam.config.options import ROUTES_SOCKET_NAME
from weaveipam.core.protocol.effects import Notify
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.notifications import InspectionRequested
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.conflicts import Check
from weaveipam.core.protocol.requests.network import Depth, Inspection, NodeNetwork, ReportNetwork
from weaveipam.core.state.inspections import Inspections
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.check.network import Inspector
from weaveipam.routing.check.server import remove_socket, serve


async def inspected(api: Path, *, on_kubernetes: bool = False) -> NodeNetwork:
    """The state after an inspection by a daemon that has just started."""
    inspector = Inspector(api, restart_s=0, on_kubernetes=on_kubernetes)
    inspections, done = Inspections(), asyncio.Event()
    inspection = Inspection(Depth.HOST, 7)

    async def ask(request: Request) -> Response:
        assert isinstance(request, ReportNetwork)
        if inspection in request.done:
            inspections.store_report(request)
            done.set()
        return Check(())

    assert Notify(InspectionRequested(inspection)) in inspections.request(inspection)
    inspector.schedule(inspection)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(inspector.run(ask, Findings().complete))
        await asyncio.wait_for(done.wait(), PATIENCE_S)
        running.cancel()
    return inspections.network


async def test_the_findings_of_the_process_reach_the_node(tmp_path: Path) -> None:
    """The routes process is told the depth of the inspection, and its findings reach the node."""

    def answer(request: Any) -> dict[str, object]:  # COMPAT(0.13.0, running)
        return {"findings": [["a-kind", request["depth"]]], "settings": [], "addresses": [], "probes": []}

    serve(str(tmp_path / "api.sock"), answer)

    assert NodeNetwork(True, (Problem("a-kind", "host"),)) == await inspected(tmp_path / "api.sock")


async def test_a_finding_of_the_process_keeps_its_parts(tmp_path: Path) -> None:
    """The summary, the steps and what a finding concerns reach the node as the routes process states them."""
    problem = Problem("a-kind", "One. Two.", "p", steps=("Three. Four.", "Five"), pools=("p",))
    document = {"problems": [asdict(problem)], "settings": [], "addresses": [], "probes": []}
    serve(str(tmp_path / "api.sock"), lambda _: document)

    assert NodeNetwork(True, (problem,)) == await inspected(tmp_path / "api.sock")


async def test_a_process_that_has_ended_is_a_finding_until_it_is_removed(tmp_path: Path) -> None:
    """An exited routes process is reported until its socket is removed, as on a host that needs no routes."""
    with socket.socket(socket.AF_UNIX) as ended:
        ended.bind(str(tmp_path / ROUTES_SOCKET_NAME))

    (finding,) = (await inspected(tmp_path / "api.sock")).findings
    assert (finding.kind, "has exited" in finding.detail) == ("routes-stopped", True)
    (in_pod,) = (await inspected(tmp_path / "api.sock", on_kubernetes=True)).findings
    assert ["systemctl" in problem.detail for problem in (finding, in_pod)] == [True, False]
    remove_socket(str(tmp_path / "api.sock"))
    assert NodeNetwork() == await inspected(tmp_path / "api.sock")
