"""
Discovers a daemon's peers through the API server, and forms the cluster if this daemon is the founder.

On a new installation, exactly one daemon, the *founder*, must form the cluster, and the others join it.
`formation` describes how the daemons choose the founder through a ConfigMap, and its `FormationPlanner`
decides what to do next. This module performs the planner's steps against the API server and the daemon's node
(the I/O-free core). It also keeps the *wait reason* up to date, which is the text that tells operators why
the daemon is not ready yet.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random

from weaveipam.config.config import Config, parse_endpoint
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetInit, SetJoin, SetWaitReason
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.formation import (
    PAUSE_S,
    CountAgents,
    FormationPlanner,
    FormCluster,
    ListAgents,
    Pause,
    ReadEntry,
    Step,
    WriteEntry,
)
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.daemon.kubernetes.waiting_reasons import why_differing, why_waiting
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client
from weaveipam.kube.discovery import OBJECT, Discovery
from weaveipam.system import files

PEERS_NAME = "kubernetes-peers"
"""The file in the data directory that stores the most recently listed peers, one per line."""
WAIT_REASON_INTERVAL_S = 5.0
"""Minimum seconds between two updates of the wait reason, because each update writes a log line."""


class Bootstrap:
    """
    Performs the steps of a `FormationPlanner`, and passes the discovered peers to the node.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        config: The configuration with which the daemon started.
        ask: Sends a request to the daemon's node.
        report: Logs events for operators.
        join: Returns the current `join` setting. The node contacts these peers as well as the listed ones.
    """

    def __init__(
        self,
        client: Client,
        config: Config,
        ask: Ask,
        report: Callable[[Report], None],
        join: Callable[[], tuple[Endpoint, ...]],
    ) -> None:
        self._discovery = Discovery(client)
        self._namespace = client.access.namespace
        self._peers_file = config.data_dir / PEERS_NAME
        self._listed_peers = read_peers(self._peers_file)
        self._ask = ask
        self._report = report
        self._join = join
        self._may_form = config.options["init"].source == "default"
        self._formation = FormationPlanner(Random(), may_form=self._may_form)
        self._last_join: tuple[object, ...] = ()
        self._wait_reason: tuple[object, ...] = ()
        self._wait_reason_at = -math.inf
        self._active_warnings: set[str] = set()
        """The warnings that have been logged and whose problem persists."""

    async def run(self, keys: SharedKeys | None) -> None:
        """Waits for the shared encryption keys, if the daemon uses them, and then runs until cancelled."""
        if keys is not None:
            await keys.known.wait()
        while True:
            node = await self._ask(GetFormationStatus())
            # The daemon has left the cluster, or is about to change its identity.
            if not isinstance(node, FormationStatus):
                await asyncio.sleep(PAUSE_S)
                continue
            step = self._formation.next_step(node)
            await self._update_peers(node)
            if keys is not None:
                keys.listed_count = len(self._formation.agents)
            if isinstance(step, Pause):
                await self._update_wait_reason(node)
                await asyncio.sleep(step.seconds)
                continue
            try:
                await self._perform(step, node)
            except (ApiError, ConfigError) as error:
                self._formation.failed(str(error))

    async def _perform(self, step: Step, node: FormationStatus) -> None:
        """Performs one step, and passes its result back to the planner."""
        formation, discovery = self._formation, self._discovery
        match step:
            case ReadEntry():
                formation.entry_read(await discovery.read_entry())
            case ListAgents():
                formation.agents_listed(await discovery.list_agents(node.endpoint))
                self._last_join = ()  # a configuration reload may have replaced the node's peers
            case CountAgents():
                formation.agents_counted(await discovery.count_agents())
            case WriteEntry(entry):
                if not (entry.cluster or entry.ended):
                    entry = replace(entry, lease=await discovery.read_unheld_lease())
                formation.entry_written(await discovery.write_entry(entry))
            case FormCluster():
                self._report(Report.info("forms-cluster", founder=str(node.peer)))
                await self._ask(SetInit((node.peer.name,), is_first=True))

    async def _update_peers(self, node: FormationStatus) -> None:
        """Sends the node the peers to contact if they have changed, stores them, and logs any problems."""
        listed_peers = self._formation.endpoints(node)
        if listed_peers and listed_peers != self._listed_peers:
            self._listed_peers = listed_peers
            await asyncio.to_thread(write_peers, self._peers_file, listed_peers)
        join = self._join()
        join_state = (node.peer, self._listed_peers, join)
        if self._listed_peers and join_state != self._last_join:
            self._last_join = join_state
            await self._ask(SetJoin(tuple(dict.fromkeys((*self._listed_peers, *join)))))
        self._report_problems(node)

    async def _update_wait_reason(self, node: FormationStatus) -> None:
        """Updates the node's wait reason, which appears in its status and its log."""
        if node.cluster_id or not self._may_form or node.now < self._wait_reason_at + WAIT_REASON_INTERVAL_S:
            return
        wait_reason = (node.peer, why_waiting(self._formation, node, self._namespace))
        if wait_reason != self._wait_reason:
            self._wait_reason, self._wait_reason_at = wait_reason, node.now
            await self._ask(SetWaitReason(wait_reason[1]))

    def _report_problems(self, node: FormationStatus) -> None:
        """Logs a warning for each new problem with the API server or the cluster's ConfigMap."""
        formation, name = self._formation, f"{self._namespace}/{OBJECT}"
        self._report_once("api-server-away", formation.last_error)
        missing_detail = (
            f"there is no ConfigMap {name}: apply the manifest again" if formation.missing else ""
        )
        self._report_once("no-cluster-object", missing_detail)
        mismatch_detail = why_differing(formation.entry, node, self._namespace, self._peers_file.parent)
        self._report_once("cluster-differs", mismatch_detail)

    def _report_once(self, event: str, detail: str) -> None:
        """Logs `event` unless it is already active. An empty `detail` means that the problem is resolved."""
        if detail and event not in self._active_warnings:
            self._active_warnings.add(event)
            self._report(Report.warning(event, detail=detail))
        elif not detail:
            self._active_warnings.discard(event)


def read_peers(file: Path) -> tuple[Endpoint, ...]:
    """Returns the peers that `write_peers` stored, or an empty tuple if the file cannot be read."""
    try:
        return tuple(parse_endpoint(line) for line in file.read_text().split())
    except (OSError, ValueError):
        return ()


def write_peers(file: Path, peers: Sequence[Endpoint]) -> None:
    """Stores the peers in a file. If the disk is full, the file keeps its previous content."""
    with contextlib.suppress(OSError):
        files.replace(file, "".join(f"{peer}\n" for peer in peers).encode(), 0o644)
