"""
Runs the network inspections of `weaveipam check`, and reports their results to the node.

The daemon has no Linux capabilities, so it cannot inspect the host's network itself. It queries the
`weaveipam routes` process instead, over a Unix socket next to its own, with one line of JSON in each
direction. The socket file remains when that process exits, which shows that this node is supposed to run one.

An inspection's `Depth` determines how much work it does:

- `LAST` fetches the findings of the previous inspection. It is repeated periodically, and drives the routes
  process's path monitor. If that keeps failing for some nodes, they are probed as with `PACKETS`.
- `HOST` inspects this host's network configuration again.
- `ADDRESSES` obtains the addresses at which other nodes can probe this one.
- `PACKETS` also sends probe packets to other nodes.

An inspection of a pod only reads the counters of the NetworkPolicies, and has a queue of its own.
"""

from __future__ import annotations

import asyncio
import json
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from typing import Any

from ring.address import Family
from weaveipam.config.options import ROUTES_SOCKET_NAME
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.network import (
    Depth,
    Inspection,
    NodeNetwork,
    PodIsolation,
    Probe,
    ReportNetwork,
)
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberReport, MemberResponses
from weaveipam.core.protocol.requests.status import GetMembers, MemberList
from weaveipam.core.retry import Retry
from weaveipam.daemon.check.probe_targets import Suspects, choose_targets, targets_of
from weaveipam.system.tasks import restarting

INTERVAL_S = 10.0
"""Seconds between polls for the cached findings, and so between the rounds of the path monitor."""
RESPONSE_TIMEOUT_S = 12.0
"""Seconds to wait for a response from the routes process."""
RESTART_S = 3.0
"""Seconds to wait for the routes process to accept a connection, in case it is still starting."""
INSPECTION_TIMEOUT_S = 15.0
"""Seconds that a client waits for an inspection before it gets the previous findings instead."""
_ADDRESS_WAIT_S = 5.0
"""Seconds that a probe waits for its targets to report their addresses."""
_MEMBERS_PER_S = 1000
"""The rate at which members are polled again, which limits the load in a large cluster."""
_RETRY_DELAYS_S = (0.02, 0.5)
"""The initial and the maximum delay in seconds before a request is repeated."""
_RESPONSE_BYTES_MAX = 1 << 20

_RESTART_UNIT = (
    "See its log, and start it again: systemctl restart weaveipam-routes.",
    "If this node needs no routes: weaveipam routes --remove",
)
_RESTART_POD = (
    "See the log of the container routes in this node's weaveipam pod.",
    "To restart it, delete that pod",
)


def new_inspection(depth: Depth) -> Inspection:
    """Returns an inspection with a new random number, so that no node regards it as already done."""
    return Inspection(depth, secrets.randbits(63))


async def inspect_local_host(ask: Ask) -> None:
    """Makes this node inspect its host again, and waits up to `INSPECTION_TIMEOUT_S` for the result."""
    request = GetReport(inspection=new_inspection(Depth.HOST))
    with suppress(TimeoutError):
        async with asyncio.timeout(INSPECTION_TIMEOUT_S):
            while isinstance(response := await ask(request), MemberReport) and response.inspecting:  # noqa: ASYNC110 - the node offers no event to wait for
                await asyncio.sleep(_RETRY_DELAYS_S[0])


async def inspect_members(
    ask: Ask, request: AskMembers, timeout_s: float = INSPECTION_TIMEOUT_S
) -> MemberResponses | Refusal:
    """
    Requests reports from members, and polls those that are still inspecting until they have finished.

    A member that does not respond to the first request is not asked again. If a member stops responding
    later, or has not finished after `timeout_s` seconds, the result contains its last response.
    """
    loop = asyncio.get_running_loop()
    deadline, retry = loop.time() + timeout_s, Retry(*_RETRY_DELAYS_S)
    first = await ask(request)
    if not isinstance(first, MemberResponses):
        assert isinstance(first, Refusal), first
        return first
    responses, latest = {response.peer: response for response in first.responses}, first
    while (names := _still_inspecting(latest)) and loop.time() < deadline:
        retry.slow_down()
        await asyncio.sleep(max(retry.pause_s, len(names) / _MEMBERS_PER_S))
        polled = await ask(AskMembers(request.request, names, request.wait_s))
        if not isinstance(polled, MemberResponses):
            break
        latest = polled
        responses.update(
            (response.peer, response) for response in polled.responses if response.peer in responses
        )
    return MemberResponses(tuple(responses.values()), first.silent)


def _still_inspecting(responses: MemberResponses) -> tuple[str, ...]:
    return tuple(
        response.peer.name
        for response in responses.responses
        if isinstance(response.response, MemberReport) and response.response.inspecting
    )


class Inspector:
    """Runs the inspections that the node requests, and keeps the node's network findings up to date."""

    def __init__(self, socket: Path, restart_s: float = RESTART_S, *, on_kubernetes: bool = False) -> None:
        """Creates an inspector. `socket` is the path of the daemon's own API socket."""
        self._restart_s = restart_s
        self._restart_steps = _RESTART_POD if on_kubernetes else _RESTART_UNIT
        self._path = socket.with_name(ROUTES_SOCKET_NAME)
        self._queued: dict[Depth | None, list[Inspection]] = {depth: [] for depth in (*Depth, None)}
        """The waiting inspections by depth. Those of pods are under None."""
        self._due = {depth: asyncio.Event() for depth in self._queued}
        self._probe_lock = asyncio.Lock()
        self._failing: tuple[str, ...] = ()
        """The nodes for which the path monitor keeps failing, according to the last response."""
        self._suspects = Suspects()
        self._drops: Mapping[str, int] = {}
        """The drops of each isolated pod's chain, according to the last inspection of a pod."""
        self.describe_isolation: Callable[[Mapping[str, int]], tuple[PodIsolation, ...] | None] = lambda _: (
            None
        )
        """Returns `NodeNetwork.isolation`, given the drops."""

    def schedule(self, inspection: Inspection) -> None:
        """Schedules an inspection to run as soon as possible."""
        depth = None if inspection.pod else inspection.depth
        self._queued[depth].append(inspection)
        self._due[depth].set()

    async def run(self, ask: Ask, complete: Callable[[NodeNetwork], NodeNetwork]) -> None:
        """Runs inspections until cancelled, and passes each result through `complete` to the node."""
        # Each depth has its own task. Otherwise two nodes that probe each other would block, each waiting for
        # the other's addresses.
        async with asyncio.TaskGroup() as group:
            for depth in self._queued:
                group.create_task(restarting("inspector", partial(self._serve, ask, depth, complete)))

    async def _serve(
        self, ask: Ask, depth: Depth | None, complete: Callable[[NodeNetwork], NodeNetwork]
    ) -> None:
        """Runs the inspections of one depth. Each run satisfies all requests that were queued before it."""
        due = self._due[depth]
        while True:
            if depth is not Depth.LAST:
                await due.wait()
            due.clear()
            inspections, self._queued[depth] = tuple(self._queued[depth]), []
            try:
                network = await self._inspect(ask, depth)
            except Exception:
                # The report also carries the daemon's own findings, including the one about this failure.
                await ask(ReportNetwork(complete(NodeNetwork()), inspections))
                raise
            network = replace(
                network, isolation=self.describe_isolation(self._drops if network.routes else {})
            )
            await ask(ReportNetwork(complete(network), inspections))
            if depth is Depth.LAST:
                await asyncio.sleep(INTERVAL_S)

    async def _inspect(self, ask: Ask, depth: Depth | None) -> NodeNetwork:
        """Runs one inspection, and returns the state of this node's network."""
        if depth is None:
            return await self._ask_routes({"depth": "drops"})
        first = Depth.HOST if depth is Depth.PACKETS else depth
        network = await self._ask_routes({"depth": first.name.lower(), "down": self._suspects.down})
        if network.routes and depth is Depth.PACKETS:
            member_list = await ask(GetMembers())
            members = member_list.members if isinstance(member_list, MemberList) else ()
            return await self._probe(ask, choose_targets(members))
        if network.routes and depth is Depth.LAST and (names := await self._due_suspects(ask, network)):
            await self._ask_routes({"depth": "host"})  # the cause may be on this host
            return await self._probe(ask, names)
        return network

    async def _due_suspects(self, ask: Ask, network: NodeNetwork) -> Sequence[str]:
        # Without a request, no member is contacted, and all of them are listed as `silent` with their state.
        states = await ask(AskMembers(None, self._failing)) if self._failing else None
        return self._suspects.take_due(
            states.silent if isinstance(states, MemberResponses) else (),
            asyncio.get_running_loop().time(),
            has_losses=any(finding.kind.endswith("packets-lost") for finding in network.findings),
        )

    async def _probe(self, ask: Ask, names: Sequence[str]) -> NodeNetwork:
        """Has the members and this node obtain probe addresses, and probes the members."""
        async with self._probe_lock:
            targets: list[dict[str, object]] = []
            if names:
                request = AskMembers(GetReport(inspection=new_inspection(Depth.ADDRESSES)), tuple(names))
                responses = await inspect_members(ask, request, _ADDRESS_WAIT_S)
                targets = [] if isinstance(responses, Refusal) else list(targets_of(responses))
            if not all(target["skipped"] for target in targets):
                await self._ask_routes({"depth": "addresses"})
            return await self._ask_routes({"depth": "packets", "targets": targets})

    async def _ask_routes(self, request: Mapping[str, object]) -> NodeNetwork:
        """
        Sends a request to the routes process, and returns its response.

        If the process does not respond, the result has a `routes-stopped` finding. If the process has no
        socket on this host, the result is empty.
        """
        if not self._path.is_socket():
            return NodeNetwork()
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                reader, writer = await self._connect()
                with closing(writer):
                    writer.write(json.dumps(request).encode() + b"\n")
                    document = json.loads(await reader.readline())
            network = _parse_network(document)
            self._failing = tuple(map(str, document.get("failing", ())))
            if document.get("drops") is not None:
                self._drops = document["drops"]
        except TimeoutError:
            what = f"did not respond within {RESPONSE_TIMEOUT_S:g} s"
        except (ConnectionError, FileNotFoundError):
            what = "has exited"
        except (OSError, ValueError, KeyError, TypeError) as error:
            what = f"sent no valid response at {self._path} ({error})"
        else:
            return network
        summary = f"weaveipam routes {what}, so this node's routes do not follow changes"
        return NodeNetwork(findings=(Problem("routes-stopped", summary, steps=self._restart_steps),))

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._restart_s
        while True:
            try:
                return await asyncio.open_unix_connection(str(self._path), limit=_RESPONSE_BYTES_MAX)
            except (ConnectionRefusedError, FileNotFoundError):
                if loop.time() >= deadline:
                    raise
            await asyncio.sleep(_RETRY_DELAYS_S[1])


def _parse_problem(entry: Any) -> Problem:
    steps, pools, services, pods, addresses = (
        tuple(map(str, entry[name])) for name in ("steps", "pools", "services", "pods", "addresses")
    )
    kind, summary, subject = (str(entry[name]) for name in ("kind", "summary", "subject"))
    return Problem(kind, summary, subject, (), steps, pools, services, pods, addresses)


def _parse_findings(document: Any) -> tuple[Problem, ...]:
    if "problems" in document:
        return tuple(map(_parse_problem, document["problems"]))
    # COMPAT(0.13.0, running): that release sends each finding as one text.
    subjects = chain(document.get("subjects", ()), repeat(""))
    return tuple(Problem(str(kind), str(text), str(next(subjects))) for kind, text in document["findings"])


def _parse_network(document: Any) -> NodeNetwork:
    return NodeNetwork(
        routes=True,
        findings=_parse_findings(document),
        settings=tuple((str(name), str(value)) for name, value in document["settings"]),
        addresses=tuple(map(str, document["addresses"])),
        probes=_parse_probes(document["probes"]),
    )


def _parse_probes(documents: Sequence[Any]) -> tuple[Probe, ...]:
    return tuple(Probe(**{**probe, "family": Family(probe["family"])}) for probe in documents)
