"""
Asks the routes process for the state of this node's network, and tells the node.

The daemon has no capabilities, and cannot inspect it. It asks at a unix socket beside its own: one line of
JSON in each direction. The socket stays when the process ends, and so shows that routes were kept here.
"""

from __future__ import annotations

import asyncio
import json
import math
import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from ring.address import Family
from weaveipam.config.options import ROUTES_SOCKET_NAME
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.requests.network import (
    Depth,
    Inspection,
    NodeNetwork,
    Probe,
    ReportNetwork,
)
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberReport, MemberResponses
from weaveipam.core.protocol.requests.status import GetMembers, GetStatus, MemberList, Status
from weaveipam.core.retry import Retry
from weaveipam.daemon.probe_targets import choose, targets_of

INTERVAL_S = 10.0
"""Seconds between two requests for the last findings, which cost the routes process nothing."""
ANSWER_S = 12.0
"""Seconds for the routes process to answer."""
RESTART_S = 3.0
"""Seconds for the routes process to come back, as when it starts together with the daemon."""
PATIENCE_S = 15.0
"""Seconds for which a client waits for an inspection. After that it gets the last findings."""
PROBE_AGAIN_S = 60.0
"""Seconds between two probes while packets are lost, so that the finding ends with its cause."""
_ADDRESSES_S = 5.0
"""Seconds for which a probe waits for the addresses of its targets."""
_MEMBERS_PER_S = 1000
"""Limits repeated requests in a large cluster."""
_PAUSES_S = (0.02, 0.5)
"""The first and the longest pause before a request is repeated."""
_ANSWER_BYTES_MAX = 1 << 20

_STOPPED = (
    "weaveipam routes {what}, so this node's routes do not follow changes. See its log, and start it again: "
    "systemctl restart weaveipam-routes. On Kubernetes it is the container routes of the daemon's pod. If "
    "this node needs no routes: weaveipam routes --remove"
)


def new_inspection(depth: Depth) -> Inspection:
    """An inspection that no node has done yet."""
    return Inspection(depth, secrets.randbits(63))


async def inspect_here(ask: Ask) -> None:
    """Returns when this node has looked at its host again, or `PATIENCE_S` is over."""
    request = GetReport(inspection=new_inspection(Depth.HOST))
    with suppress(TimeoutError):
        async with asyncio.timeout(PATIENCE_S):
            while isinstance(response := await ask(request), MemberReport) and response.inspecting:  # noqa: ASYNC110 - the node has no signal
                await asyncio.sleep(_PAUSES_S[0])


async def inspect_members(
    ask: Ask, asked: AskMembers, patience_s: float = PATIENCE_S
) -> MemberResponses | Refusal:
    """
    Asks members for their reports, and asks those again whose inspection is not done.

    A member that is silent at first is not asked again. One that falls silent later, or is not done after
    `patience_s`, has its last answer in the result.
    """
    loop = asyncio.get_running_loop()
    until, retry = loop.time() + patience_s, Retry(*_PAUSES_S)
    first = await ask(asked)
    if not isinstance(first, MemberResponses):
        assert isinstance(first, Refusal), first
        return first
    responses, latest = {response.peer: response for response in first.responses}, first
    while (names := _inspecting(latest)) and loop.time() < until:
        retry.slow_down()
        await asyncio.sleep(max(retry.pause_s, len(names) / _MEMBERS_PER_S))
        again = await ask(AskMembers(asked.request, names, asked.wait_s))
        if not isinstance(again, MemberResponses):
            break
        latest = again
        responses.update(
            (response.peer, response) for response in again.responses if response.peer in responses
        )
    return MemberResponses(tuple(responses.values()), first.silent)


def _inspecting(responses: MemberResponses) -> tuple[str, ...]:
    return tuple(
        response.peer.name
        for response in responses.responses
        if isinstance(response.response, MemberReport) and response.response.inspecting
    )


class Inspector:
    """Does the inspections that the node wants, and keeps its findings up to date."""

    def __init__(self, socket: Path, restart_s: float = RESTART_S) -> None:
        """`socket` is the daemon's own."""
        self._restart_s = restart_s
        self._path = socket.with_name(ROUTES_SOCKET_NAME)
        self._wanted: dict[Depth, list[Inspection]] = {depth: [] for depth in Depth}
        self._due = {depth: asyncio.Event() for depth in Depth}
        self._probing = asyncio.Lock()
        self._probed_at = -math.inf
        """When the last probe began."""

    def want(self, inspection: Inspection) -> None:
        """Does an inspection as soon as possible."""
        self._wanted[inspection.depth].append(inspection)
        self._due[inspection.depth].set()

    async def run(self, ask: Ask, more: Callable[[], Iterable[Problem]] = tuple) -> None:
        """Runs until it is cancelled. `more` returns findings that are added to each report."""
        self._probed_at = asyncio.get_running_loop().time()  # at first, no other member is known
        # Each depth has its own task, because two nodes that send probes wait for each other's addresses.
        await asyncio.gather(*(self._serve(ask, depth, more) for depth in Depth))

    async def _serve(self, ask: Ask, depth: Depth, more: Callable[[], Iterable[Problem]]) -> None:
        """Does one inspection for all that are wanted when it begins."""
        due = self._due[depth]
        while True:
            if depth is not Depth.LAST:
                await due.wait()
            due.clear()
            done, self._wanted[depth] = tuple(self._wanted[depth]), []
            network = await self._inspect(ask, depth)
            await ask(ReportNetwork(replace(network, findings=(*network.findings, *more())), done))
            if depth is Depth.LAST:
                await asyncio.sleep(INTERVAL_S)

    async def _inspect(self, ask: Ask, depth: Depth) -> NodeNetwork:
        """Probes that were lost are sent again at each check, and from time to time."""
        began_at = asyncio.get_running_loop().time()
        first = Depth.HOST if depth is Depth.PACKETS else depth
        network = await self._ask_routes({"depth": first.name.lower()})
        has_losses = any(probe.full_us is None and not probe.skipped for probe in network.probes)
        if not network.routes or depth is Depth.ADDRESSES or not (has_losses or depth is Depth.PACKETS):
            return network
        status = await ask(GetStatus(only_pools=()))
        if depth is not Depth.PACKETS and not (isinstance(status, Status) and status.ready):
            return network  # without members, a probe would end the findings
        async with self._probing:
            if self._probed_at >= began_at - (PROBE_AGAIN_S if depth is Depth.LAST else 0):
                return await self._ask_routes({"depth": "last"})
            self._probed_at = asyncio.get_running_loop().time()
            targets = await _targets(ask)
            return await self._ask_routes({"depth": "packets", "targets": targets})

    async def _ask_routes(self, request: Mapping[str, object]) -> NodeNetwork:
        """The answer of the routes process. Without one, the finding says so, if the process has run here."""
        if not self._path.is_socket():
            return NodeNetwork()
        try:
            async with asyncio.timeout(ANSWER_S):
                reader, writer = await self._connect()
                with closing(writer):
                    writer.write(json.dumps(request).encode() + b"\n")
                    return _network(json.loads(await reader.readline()))
        except TimeoutError:
            what = f"does not answer within {ANSWER_S:g} s"
        except (ConnectionError, FileNotFoundError):
            what = "has ended"
        except (OSError, ValueError, KeyError, TypeError) as error:
            what = f"gives no usable answer at {self._path} ({error})"
        return NodeNetwork(findings=(Problem("routes-stopped", _STOPPED.format(what=what)),))

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        loop = asyncio.get_running_loop()
        until = loop.time() + self._restart_s
        while True:
            try:
                return await asyncio.open_unix_connection(str(self._path), limit=_ANSWER_BYTES_MAX)
            except (ConnectionRefusedError, FileNotFoundError):
                if loop.time() >= until:
                    raise
            await asyncio.sleep(_PAUSES_S[1])


async def _targets(ask: Ask) -> list[dict[str, object]]:
    """Lets this node and some others take addresses for a probe. No client has a say in which."""
    known = await ask(GetMembers())
    members = known.members if isinstance(known, MemberList) else ()
    names = tuple(choose(members))
    if len(names) <= 1:
        return []
    request = GetReport(inspection=new_inspection(Depth.ADDRESSES))
    responses = await inspect_members(ask, AskMembers(request, names), _ADDRESSES_S)
    me = next(member.peer.name for member in members if member.is_self)
    return [] if isinstance(responses, Refusal) else list(targets_of(responses, me))


def _network(document: Any) -> NodeNetwork:
    return NodeNetwork(
        routes=True,
        findings=tuple(Problem(str(kind), str(detail)) for kind, detail in document["findings"]),
        settings=tuple((str(name), str(value)) for name, value in document["settings"]),
        addresses=tuple(map(str, document["addresses"])),
        probes=_probes(document["probes"]),
    )


def _probes(documents: Sequence[Any]) -> tuple[Probe, ...]:
    return tuple(Probe(**{**probe, "family": Family(probe["family"])}) for probe in documents)
