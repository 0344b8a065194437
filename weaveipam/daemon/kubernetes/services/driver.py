"""
Reruns the Service election whenever its inputs change, and serves `GET /v1/announcements`.

This is the I/O layer around `ElectionStateMachine`. The local `weaveipam routes` process long-polls the
endpoint for the result, and sends *reports* that describe the node's interfaces and probe results.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from weaveipam.client.documents import OUTAGE_S
from weaveipam.client.responses import CalicoDetection
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import HANDOVER_S, NodeProfile, decode_profile
from weaveipam.core.protocol.requests import Ask, Response
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    GetMembers,
    GetServicePools,
    MemberList,
    ServicePools,
)
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.kubernetes.services.announcement_table import AnnouncementTable
from weaveipam.daemon.kubernetes.services.cache import ServiceCache
from weaveipam.daemon.kubernetes.services.events import AnnouncingEvents
from weaveipam.daemon.kubernetes.services.failure_mode import FAILED, FailureMode
from weaveipam.daemon.kubernetes.services.model import Advertising, AnnouncedService, ServedAddress
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState, OutageTimer
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.proxy_watch import ProxyWatch
from weaveipam.daemon.kubernetes.services.snapshot import (
    FILE_NAME,
    PREREQUISITES_FILE,
    Snapshot,
    SnapshotWriter,
    read_prerequisites,
    read_snapshot,
    write_prerequisites,
)
from weaveipam.daemon.kubernetes.services.state_machine import (
    ElectionStateMachine,
    Inputs,
    Outcome,
    paused_profile,
)
from weaveipam.kube.client import Client
from weaveipam.system.tasks import Work, restarting

PAUSE_FACTOR = 4
"""The pause after an election, as a multiple of the CPU time that it took. A new report ends the pause."""
INLINE_MAX = 100
"""
The most Services and members, in total, for which a step runs in the event loop.

Even a full election takes only milliseconds then, and a typical step costs less than switching to a thread.
"""
STORE_S = 5.0
"""Minimum seconds between two writes of the snapshot to disk."""


class ElectionDriver:
    """
    Keeps the result of the election up to date while `follow` runs.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        name: The name of this node.
        data_dir: The daemon's data directory.
        ask: Sends a request to the daemon's node.
        reported: Returns the addresses that the kubelet reports for this node.
        is_ready: Returns whether this daemon's pod is ready.
        is_cordoned: Returns whether this node is cordoned.
    """

    def __init__(
        self,
        client: Client,
        name: str,
        data_dir: Path,
        ask: Ask,
        reported: Callable[[], Sequence[str]] = tuple,
        is_ready: Callable[[], bool] = lambda: True,
        is_cordoned: Callable[[], bool] = lambda: False,
    ) -> None:
        self._file = data_dir / FILE_NAME
        self._prerequisites_file = data_dir / PREREQUISITES_FILE
        self._proxy = ProxyWatch(data_dir)
        self._ask = ask
        self._reported = reported
        self._is_ready = is_ready
        self._is_cordoned = is_cordoned
        self.calico: Callable[[], Sequence[CalicoDetection] | None] = tuple
        """Returns how Calico detects this node's addresses, or None while that is not known."""
        self.advertise: Callable[[Advertising | None], None] = lambda _: None
        """Called whenever `Outcome.advertising` changes."""
        self.bgp_faults: Callable[[], Sequence[Fault]] = tuple
        self._due = asyncio.Event()
        self._new_report = asyncio.Event()
        self._needs_store = asyncio.Event()
        stored = read_snapshot(self._file)
        self._stored = None if stored is None else {service.name: service for service in stored.services}
        """The Services from the disk, until the first step has taken them."""
        self._services = ServiceCache(client, self._due.set, known=self._stored or ())
        stored = stored or Snapshot(())
        prerequisites = read_prerequisites(self._prerequisites_file)
        self._state = ElectionStateMachine(
            name, stored.hosts, time.monotonic(), prerequisites, stored.forwarded
        )
        self._report: tuple[NodeProfile | None, float] = None, -math.inf
        """The latest report from `weaveipam routes`, and when it arrived."""
        self._inputs = Inputs(None, None, servers=stored.servers, calico=stored.calico)
        """The inputs of the latest step."""
        self._stepped = asyncio.Condition()
        """Its lock is held during each step, which may use `_state` in another thread."""
        self._is_electing = False
        self._others_alive = 0
        self._outcome = Outcome(None, math.inf)
        self._addresses: dict[str, Sequence[AnnouncedService]] = {}
        """All Service addresses, accumulated from `Outcome.addresses`."""
        self._outages = OutageTimer()
        self._unknown = OutageTimer()
        self._events = AnnouncingEvents(client, name, self._services.metadata_of)
        self._name = name
        self._failure = FailureMode(name)

    @property
    def _table(self) -> AnnouncementTable:
        return self._failure.table(self._state.table)

    def has(self, address: str) -> bool:
        """Returns whether an address, in canonical form, belongs to a Service."""
        if self._stored:
            return any(entry.address == address for item in self._stored.values() for entry in item.addresses)
        return address in self._addresses

    def addresses(self) -> list[str] | None:
        """Returns the addresses of all Services, or None unless the daemon is watching the Services."""
        if self._inputs.services is None or not self._inputs.is_watching:
            return None
        return [*{*self._addresses}.union(*self._services.unannounced.values())]

    def outages(self) -> int | None:
        """Returns the number of unannounced addresses in the latest election, or None if it is unknown."""
        return None if self._outcome.outages is None else len(self._outcome.outages)

    def announcing(self) -> AnnouncementState:
        """Returns the state of the announcements, for `weaveipam check`."""
        now = time.monotonic()
        is_denied = now >= self._services.denied_at + OUTAGE_S
        is_disabled = self._services.is_forbidden and self._services.denied_at == math.inf
        return AnnouncementState(
            self._outages.lasting(now), is_disabled, is_denied, self._unknown.lasting(now)
        )

    def findings(self) -> list[Problem]:
        """Returns the faults of this node that keep it from serving Service addresses."""
        return [*self._outcome.findings]

    def held(self) -> list[tuple[str, AnnouncedService]]:
        """Returns the Service addresses on this node, each with each of its Services."""
        return [(address, service) for address, services in self._addresses.items() for service in services]

    @property
    def why_outdated(self) -> str:
        """Why the results of `served` are unknown or may be outdated. Empty if they are current."""
        return FAILED if self._failure.is_failing else self._state.table.why

    async def addresses_of(self, service: str) -> list[str]:
        """Returns the addresses of a Service, which are none if weaveipam does not serve it."""
        async with self._stepped:
            known = self._state.results.services.get(service)
            announced = [entry.address for entry in known.addresses] if known else []
        return [*announced, *self._services.unannounced.get(service, ())]

    async def served(self, addresses: Collection[str] | None = None) -> dict[str, ServedAddress]:
        """Returns how these addresses, or all for None, are served. Those of no Service are omitted."""
        async with self._stepped:
            served = self._state.results.explain(addresses) if self._state.table.is_known else {}
        users: dict[str, list[str]] = {}
        for name, unannounced in self._services.unannounced.items():
            for address in unannounced:
                if addresses is None or address in addresses:
                    users.setdefault(address, []).append(name)
        why = "its pool or group leaves the announcement to another program"
        return {it: ServedAddress(sorted(names), "none", why) for it, names in users.items()} | served

    async def announced_here(self) -> list[tuple[str, str]]:
        """Returns each layer 2 address that this node holds, with each of its Services."""
        async with self._stepped:
            held = map(str, self._inputs.report.local.held) if self._inputs.report else ()
            return sorted((it, name) for it in held for name in self._state.results.services_of(it))

    async def role_of(self, address: str) -> str:
        """Returns what a node uses an address for, such as its gateway, or "" if no node does."""
        async with self._stepped:
            return self._state.results.election.role_of(address)

    def wake(self) -> None:
        """Schedules an election. Call it when the result of a callback, such as `reported`, has changed."""
        self._due.set()

    def note_revision(self) -> None:
        """
        Schedules an election after `Node.revision` has changed.

        Without any Services, the election can wait for the next report.
        """
        if self._addresses or self._is_electing or self._inputs.members is None:
            self._due.set()

    async def poll(
        self, report: NodeProfile | None, after: str | None, wait_s: float, since: str | None = None
    ) -> bytes:
        """
        Records a report from `weaveipam routes`, and long-polls for the result of the election.

        The response always reflects the latest report.

        Args:
            report: The node's profile as `weaveipam routes` sees it, or None to keep the previous report.
            after: The version of the response that the client already has.
            wait_s: Seconds to wait for a response with a different version.
            since: The version since which the client wants the changes, or None for all addresses.
        """
        if report is not None and not self._acknowledge(report):
            self._report = report, time.monotonic()
            self._new_report.set()
            self._due.set()
        reported_at = self._report[1]
        async with self._stepped:
            await self._stepped.wait_for(
                lambda: self._failure.is_failing or self._inputs.reported_at >= reported_at
            )
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._stepped.wait_for(lambda: self._table.version != after)
            return self._table.encode(since)

    def _acknowledge(self, report: NodeProfile) -> bool:
        """Accepts a report without an election if no input has changed. Returns whether it has done so."""
        if self._is_electing or self._due.is_set() or report != self._inputs.report:
            return False
        return self._state.acknowledge(time.monotonic())

    async def read_view(self) -> ClusterView:
        """Returns the nodes as a new election sees them."""
        async with self._stepped:
            self._due.set()
            await self._stepped.wait()
            return self._state.results.election.copy_view()

    async def hand_over(self) -> None:
        """Waits while `weaveipam routes`, which is normally stopped too, hands over this node's addresses."""

        def is_done() -> bool:
            report = self._inputs.report
            return not (report and report.responds_in_process and report.local.held)

        if not is_done():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(HANDOVER_S), self._stepped:
                    await self._stepped.wait_for(is_done)

    async def follow(self) -> None:
        """Runs until cancelled. The parts restart separately, so failover survives a bug in the others."""
        parts: dict[str, Work] = {
            "Service watches": self._services.follow,
            "Service snapshots": self._store_snapshots,
            "Service events": self._events.run,
            "kube-proxy watch": partial(self._proxy.follow, lambda: bool(self._addresses), self._due.set),
            "Service election": self._keep_electing,
        }
        async with asyncio.TaskGroup() as group:
            for name, work in parts.items():
                group.create_task(restarting(name, work))

    async def _keep_electing(self) -> None:
        try:
            while True:
                self._new_report.clear()
                self._due.clear()
                began_s, self._is_electing = time.process_time(), True
                wake_at = await self._run_election()
                self._is_electing = False
                await _wait(self._new_report, PAUSE_FACTOR * (time.process_time() - began_s))
                await _wait(self._due, wake_at - time.monotonic())
        except Exception:
            self._start_over()
            await self._step_down()
            raise

    def _start_over(self) -> None:
        """Discards the state that a failed step may have damaged, and continues as a new process would."""
        state, inputs = self._state, self._inputs
        if inputs.services is not None:
            self._stored = dict(state.results.services)
        self._services.repeat_changes(self._stored or ())
        self._state = ElectionStateMachine(
            self._name, state.hosts, time.monotonic(), state.prerequisites, state.forwarded
        )
        self._inputs = Inputs(None, None, servers=inputs.servers, calico=inputs.calico)
        self._outcome = Outcome(None, math.inf, advertising=self._outcome.advertising)
        self._addresses = {}

    async def _step_down(self) -> None:
        """Leaves this node's addresses to the other nodes, if they can serve them, until a step succeeds."""
        listed = await self._ask(GetMembers())
        members = listed.members if isinstance(listed, MemberList) else ()
        others = (it for it in members if it.state is MemberState.ALIVE and it.peer.name != self._name)
        has_successor = any((profile := decode_profile(it.profile)) and profile.is_running for it in others)
        async with self._stepped:
            self._failure.fail(time.monotonic(), has_successor=has_successor)
            self._stepped.notify_all()
        for own in (it for it in members if it.is_self):
            await self._ask(SetProfile(paused_profile(own.profile)))

    async def _store_snapshots(self) -> None:
        writer = SnapshotWriter(self._file)
        stored: Mapping[str, bool] = read_prerequisites(self._prerequisites_file)
        while await self._needs_store.wait():
            async with self._stepped:
                self._needs_store.clear()
                services, inputs = [*self._state.results.services.values()], self._inputs
                snapshot = Snapshot(
                    services, inputs.servers, self._state.hosts, inputs.calico, self._state.forwarded
                )
                prerequisites = self._state.prerequisites
            if inputs.services is not None:
                await self._proxy.store()
                await asyncio.to_thread(writer.write, snapshot)
            if stored != prerequisites:
                stored = prerequisites
                await asyncio.to_thread(write_prerequisites, self._prerequisites_file, stored)
            await asyncio.sleep(STORE_S)

    async def _run_election(self) -> float:
        """Runs one step of the election and publishes its outcome. Returns when the next step is due."""
        state, last = self._state, self._inputs
        inputs, hosts, stored = await self._read_inputs(), state.hosts, (state.prerequisites, state.forwarded)
        async with self._stepped:
            outcome = await self._step(inputs)
            self._failure.succeed(state.table)
            self._publish(outcome)
            if inputs.report is not None:
                self._events.update(state.results, inputs.report.local.held, outcome.addresses)
            self._inputs, self._stored = inputs, None
            if outcome.profile is not None:
                await self._ask(SetProfile(outcome.profile))
            self._stepped.notify_all()
        has_changed = inputs.services or (inputs.servers, inputs.calico) != (last.servers, last.calico)
        if inputs.services is not None and (has_changed or hosts is not state.hosts):
            self._needs_store.set()
        if stored != (state.prerequisites, state.forwarded):
            self._needs_store.set()
        return outcome.wake_at

    async def _step(self, inputs: Inputs) -> Outcome:
        """Runs a step of the state machine, in a thread if it could delay gossip and allocations."""
        state = self._state
        members = max(self._others_alive, len(state.hosts))
        if members + len(state.results.services) + len(inputs.services or ()) <= INLINE_MAX:
            return state.step(inputs, time.monotonic())
        return await asyncio.to_thread(state.step, inputs, time.monotonic())

    def _publish(self, outcome: Outcome) -> None:
        if outcome.advertising != self._outcome.advertising:
            self.advertise(outcome.advertising)
        self._outcome = outcome
        self._outages.update(outcome.outages or (), time.monotonic())
        self._unknown.update(outcome.unknown, time.monotonic())
        for address, services in outcome.addresses.items():
            if services is None:
                self._addresses.pop(address, None)
            else:
                self._addresses[address] = services

    async def _read_inputs(self) -> Inputs:
        last, calico = self._inputs, self.calico()
        services, servers = self._take_changes()
        is_enabled = not self._services.is_forbidden or self._will_have_services(services or {})
        # After Services are disabled, fetch the members once more to withdraw this node's profile.
        if is_enabled or last.is_enabled:
            pools, members = await self._read_pools_and_members()
        else:
            pools, members = await self._ask(GetServicePools()), MemberList(())
        return Inputs(
            services,
            members,
            pools if isinstance(pools, ServicePools) else last.pools,
            *self._report,
            is_ready=self._is_ready(),
            is_cordoned=self._is_cordoned(),
            node_addresses=self._reported(),
            is_enabled=is_enabled,
            last_error=self._services.last_error or min(self._services.interruptions.values(), default=""),
            servers=servers,
            calico=last.calico if calico is None else tuple(calico),
            proxies=self._proxy.statuses,
            is_watching=self._services.is_watching,
            bgp_faults=self.bgp_faults(),
        )

    def _take_changes(self) -> tuple[Mapping[str, AnnouncedService | None] | None, Sequence[str]]:
        """Returns `Inputs.services` and `Inputs.servers` for the next step."""
        changes, known = self._services.take_changes(), self._state.results.services
        if changes is None:
            return self._stored if self._inputs.services is None else {}, self._inputs.servers
        services = {name: item for name, item in changes.services.items() if item != known.get(name)}
        for health in self._proxy.health.values():
            health.note_services(services, self._stored or known, time.monotonic())
        return services, changes.servers

    def _will_have_services(self, changes: Mapping[str, AnnouncedService | None]) -> bool:
        return any(changes.values()) or any(name not in changes for name in self._state.results.services)

    async def _read_pools_and_members(self) -> tuple[Response, MemberList | None]:
        """Returns the response to `GetServicePools`, and `Inputs.members` for the next step."""
        after = self._inputs.members.revision if self._inputs.members else None
        # Concurrent requests share one batch of the driver.
        pools, node, members = await asyncio.gather(
            self._ask(GetServicePools()), self._ask(GetFormationStatus()), self._ask(GetMembers(after))
        )
        if isinstance(node, FormationStatus) and node.cluster_id and isinstance(members, MemberList):
            self._others_alive = node.others_alive
            return pools, members
        return pools, None


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(None if timeout_s == math.inf else timeout_s):
            await event.wait()
