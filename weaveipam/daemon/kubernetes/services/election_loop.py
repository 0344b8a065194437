"""
Reruns the Service election whenever its inputs change, and serves `GET /v1/announcements`.

This is the I/O layer around `ElectionState`. The local `weaveipam routes` process long-polls the endpoint for
the result, and sends *reports* that describe the node's interfaces and probe results.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from weaveipam.client.responses import CalicoDetection
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    GetMembers,
    GetServicePools,
    MemberList,
    MemberView,
    ServicePools,
)
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.http.announcements import EncodedResponse, encoded_response
from weaveipam.daemon.kubernetes.services.cache import FILE_NAME, ServiceCache, read_snapshot, write_snapshot
from weaveipam.daemon.kubernetes.services.election_state import ElectionState, Inputs
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState, OutageTimer
from weaveipam.kube.client import Client

PAUSE_FACTOR = 4
"""The pause after an election, as a multiple of the CPU time that it took. A new report ends the pause."""
RESTART_S = 10.0
"""Seconds before the Service watches are restarted after an unexpected exception."""
STORE_S = 5.0
"""Minimum seconds between two writes of the snapshot to disk."""


class ElectionLoop:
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
        self._ask = ask
        self._reported = reported
        self._is_ready = is_ready
        self._is_cordoned = is_cordoned
        self.calico: Callable[[], Sequence[CalicoDetection] | None] = tuple
        """Returns how Calico detects this node's addresses, or None while that is not known."""
        self._due = asyncio.Event()
        self._new_report = asyncio.Event()
        self._needs_store = asyncio.Event()
        self._services = ServiceCache(client, self._note_change)
        self._has_changed = False
        """Whether the Services may differ from `_snapshot`. A new snapshot is slow in a large cluster."""
        stored = read_snapshot(self._file)
        self._snapshot = stored and stored._replace(hosts={})
        self._state = ElectionState(name, stored.hosts if stored else {}, time.monotonic())
        self._report: tuple[NodeProfile | None, float] = None, -math.inf
        """The latest report from `weaveipam routes`, and when it arrived."""
        self._inputs = Inputs(None, None)
        """The inputs from which `_response` was computed."""
        self._response = encoded_response(name, why=self._services.last_error)
        self._response_updated = asyncio.Condition()
        self._outages = OutageTimer()

    def has(self, address: str) -> bool:
        """Returns whether an address, in canonical form, belongs to a Service."""
        services = self._snapshot.services if self._snapshot else ()
        return any(entry.address == address for service in services for entry in service.addresses)

    def outages(self) -> int | None:
        """Returns the number of unannounced addresses in the latest election, or None if it is unknown."""
        return None if self._response.outages is None else len(self._response.outages)

    def announcing(self) -> AnnouncementState:
        """Returns the state of the announcements, for `weaveipam check`."""
        return AnnouncementState(self._outages.lasting(time.monotonic()), self._services.is_forbidden)

    def wake(self) -> None:
        """Schedules an election. Call it when `reported`, `is_ready`, `is_cordoned` or `calico` changes."""
        self._due.set()

    def note_revision(self) -> None:
        """
        Schedules an election after `Node.revision` has changed.

        Without any Services, the election can wait for the next report.
        """
        if self._has_services or self._inputs.members is None:
            self._due.set()

    async def poll(self, report: NodeProfile | None, after: str | None, wait_s: float) -> EncodedResponse:
        """
        Records a report from `weaveipam routes`, and long-polls for the result of the election.

        The response always reflects the latest report.

        Args:
            report: The node's profile as `weaveipam routes` sees it, or None to keep the previous report.
            after: The version of the response that the client already has.
            wait_s: Seconds to wait for a response with a different version.
        """
        if report is not None:
            self._report = report, time.monotonic()
            self._new_report.set()
            self._due.set()
        reported_at = self._report[1]
        async with self._response_updated:
            await self._response_updated.wait_for(lambda: self._inputs.reported_at >= reported_at)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._response_updated.wait_for(lambda: self._response.version != after)
        return self._response

    async def follow(self) -> None:
        """Watches the Services, runs the elections and stores the snapshots, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_services())
            group.create_task(self._store_snapshots())
            while True:
                self._new_report.clear()
                self._due.clear()
                began_s = time.process_time()
                wake_at = await self._run_election()
                await _wait(self._new_report, PAUSE_FACTOR * (time.process_time() - began_s))
                await _wait(self._due, wake_at - time.monotonic())

    @property
    def _has_services(self) -> bool:
        return self._snapshot is not None and bool(self._snapshot.services)

    def _note_change(self) -> None:
        self._has_changed = True
        self._due.set()

    async def _watch_services(self) -> None:
        """Keeps the Service watches running. After a bug, failover continues with the last snapshot."""
        while True:
            try:
                await self._services.follow()
            except Exception as error:  # noqa: BLE001  # the exception is logged
                message = "the daemon failed to read the Services, and tries again"
                asyncio.get_running_loop().call_exception_handler({"message": message, "exception": error})
            await asyncio.sleep(RESTART_S)

    def _take_snapshot(self) -> None:
        snapshot = self._services.snapshot() if self._has_changed else None
        self._has_changed = False
        snapshot = snapshot or self._snapshot
        if snapshot is None:
            return
        calico = self.calico()
        if calico is None:
            calico = self._snapshot.calico if self._snapshot else ()
        snapshot = snapshot._replace(calico=tuple(calico))
        if snapshot != self._snapshot:
            self._snapshot = snapshot
            self._needs_store.set()

    async def _store_snapshots(self) -> None:
        while await self._needs_store.wait():
            self._needs_store.clear()
            assert self._snapshot is not None
            await asyncio.to_thread(
                write_snapshot, self._file, self._snapshot._replace(hosts=self._state.hosts)
            )
            await asyncio.sleep(STORE_S)

    async def _run_election(self) -> float:
        """Runs one step of the election and publishes its outcome. Returns when the next step is due."""
        self._take_snapshot()
        is_enabled = self._has_services or not self._services.is_forbidden
        pools = await self._ask(GetServicePools())
        inputs = Inputs(
            self._snapshot,
            # After Services are disabled, fetch the members once more to withdraw this node's profile.
            await self._read_members() if is_enabled or self._inputs.is_enabled else (),
            pools if isinstance(pools, ServicePools) else self._inputs.pools,
            *self._report,
            is_ready=self._is_ready(),
            is_cordoned=self._is_cordoned(),
            node_addresses=self._reported(),
            is_enabled=is_enabled,
            last_error=self._services.last_error,
        )
        hosts = self._state.hosts
        outcome = await asyncio.to_thread(self._state.step, inputs, time.monotonic())
        if hosts != self._state.hosts:
            self._needs_store.set()
        if outcome.profile is not None:
            await self._ask(SetProfile(outcome.profile))
        self._outages.update(outcome.response.outages or (), time.monotonic())
        async with self._response_updated:
            self._response, self._inputs = outcome.response, inputs
            self._response_updated.notify_all()
        return outcome.wake_at

    async def _read_members(self) -> list[MemberView] | None:
        """Returns the members that have not left or been removed. None if this daemon has no cluster."""
        node, response = await self._ask(GetFormationStatus()), await self._ask(GetMembers())
        if (
            not isinstance(node, FormationStatus)
            or not node.cluster_id
            or not isinstance(response, MemberList)
        ):
            return None
        return [view for view in response.members if not view.removed and view.state is not MemberState.LEFT]


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(None if timeout_s == math.inf else timeout_s):
            await event.wait()
