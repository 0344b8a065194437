"""
Prevents a daemon from using leftover state that belongs to another node or another cluster.

A host keeps its data directory after `kubeadm reset`, and a cloned disk contains the data directory of the
original host. A daemon that started from such state would allocate addresses for the wrong cluster, and could
spread the wrong encryption key. So the state is checked before the daemon opens any socket. If it is left
over, it is *set aside*, that is, moved into a subdirectory (see `set_aside.py`). That
never happens while a sandbox with one of its addresses exists (see `cni.sandboxes`).

The check compares the state's *origin*, which records where it was last used (see `origin`), with the current
Kubernetes cluster. An ordinary restart is recognized from the pod's token alone, so it does not wait for the
API server. This module collects the evidence, and `leftover_rules` decides what to do with the state.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from cni.sandboxes import Sandboxes
from weaveipam.config.config import Config
from weaveipam.core.protocol.codec import cluster_id
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.records import Born, Leased, Left, Record
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes import set_aside
from weaveipam.daemon.kubernetes.formation import PAUSE_S, RETRY_S, REVIEW_S
from weaveipam.daemon.kubernetes.leftover_rules import Action, Evidence, Verdict, judge
from weaveipam.daemon.kubernetes.node_watch import LATEST_UID_NAME, stored_node_uid
from weaveipam.daemon.kubernetes.origin import (
    SET_ASIDE_NAME,
    Origin,
    origin_of_pod,
    read_origin,
    write_origin,
)
from weaveipam.daemon.kubernetes.waiting_reasons import advise_on_differing
from weaveipam.daemon.storage.identity import identity_record
from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access
from weaveipam.kube.client import NAMESPACES, NODES, PODS, ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import OBJECT, Discovery
from weaveipam.system.clock import Backoff

UNKNOWN_ORIGIN_S = 30.0
"""Seconds to wait for an unreachable API server if the origin of the state is unknown."""
UNVERIFIED = "unverified"
"""An `Origin.account` that matches no token."""


class LeftoverCheck:
    """
    Checks whether the state that the daemon found in its data directory at startup may be used.

    Args:
        config: The daemon's configuration, which contains the name of this Node.
        records: All records in the daemon's store.
        access: The API server address and credentials of the daemon's pod.
        report: Logs events for operators.
    """

    def __init__(
        self, config: Config, records: Sequence[Record], access: Access, report: Callable[[Report], None]
    ) -> None:
        self.timeout_s = UNKNOWN_ORIGIN_S
        """Seconds to wait for the API server before state of unknown origin is used anyway."""
        self._name, self._data_dir = config.name, config.data_dir
        self._config = config
        leases = [record for record in records if isinstance(record, Leased)]
        self._keys = [key for lease in leases for key in lease.containers or (lease.allocation.key,)]
        self._uids = {value for lease in leases for name, value in lease.allocation.labels if name == "uid"}
        self._access = access
        self._report = report
        identity = identity_record(records)
        self._owner = config.name if identity is None else identity.peer.name
        self._cluster = next((cluster_id(it.genesis).hex() for it in records if isinstance(it, Born)), "")
        self._current = origin_of_pod(access)
        # The recorded origin shows where the state was last used. None means that this is unknown.
        recorded = read_origin(config.data_dir)
        has_left = recorded is not None and any(isinstance(record, Left) for record in records)
        if not self._cluster and not has_left:
            recorded = self._current  # there is no state that could be left over
        self._node_uid = stored_node_uid(config.data_dir)
        if recorded is None and self._node_uid and self._node_uid == self._current.node:
            recorded = self._current  # COMPAT(0.3.0, stored)
        self._recorded = recorded
        self._is_verified = False
        self._last_detail = ""

    async def before_serving(self) -> str:
        """Waits until it is known whether the state may be used. Returns why not, or "" if it may."""
        if reason := await self._find_reason():
            await self._wait_for_sandboxes(reason)
        return reason

    async def _wait_for_sandboxes(self, reason: str) -> None:
        """Waits until no sandbox is seen to use an address of the state, or an operator overrides this."""
        sandboxes = Sandboxes(self._data_dir, self._config.cni_socket)
        keys = self._keys
        backoff = Backoff(PAUSE_S / 4, RETRY_S)
        while not set_aside.is_requested(self._data_dir) and (keys := await sandboxes.find_existing(keys)):
            self._report_unverified(
                f"{reason}, but containers still use its addresses: {listed(keys)}. The daemon sets the "
                "state aside and starts when they are gone, so delete their pods or reboot the host. To "
                f"continue at the risk of duplicate IPs, run mkdir {self._data_dir / SET_ASIDE_NAME}"
            )
            await asyncio.sleep(backoff.next_s())

    async def _find_reason(self) -> str:
        """Returns why the state is left over, or "" if it is not."""
        if self._owner != self._name:
            return f"the state belongs to node {self._owner}, as on a cloned disk or a renamed host"
        if self._recorded is not None and self._has_same_token():
            write_origin(self._data_dir, self._current._replace(kubernetes=self._recorded.kubernetes))
            return ""
        may_have_moved = self._recorded is not None or bool(self._node_uid and self._current.node)
        return await self._verify(
            RETRY_S, math.inf if may_have_moved else self.timeout_s, self._report_waiting
        )

    async def while_serving(self, stop: Callable[[], None]) -> None:
        """
        Completes a check that `before_serving` made without the API server.

        If the state turns out to be left over, this method calls `stop`, and makes the next start check the
        state before it serves.
        """
        if self._is_verified:
            return
        if reason := await self._verify(REVIEW_S, math.inf, lambda _: None):
            write_origin(self._data_dir, (self._recorded or Origin())._replace(account=UNVERIFIED))
            detail = f"{reason}. The daemon exits, and sets the state aside when it restarts"
            self._report(Report.error("cluster-differs", detail=detail))
            stop()

    def _has_same_token(self) -> bool:
        """Returns whether the pod's token has the ServiceAccount and Node that last used the state."""
        recorded, current = self._recorded, self._current
        if recorded is None or recorded.account != current.account:
            return False
        # The recorded origin may lack the Node, because a Kubernetes upgrade can add it to the token.
        return not current.node or current.node == (recorded.node or self._node_uid)

    async def _verify(self, pause_max_s: float, timeout_s: float, on_wait: Callable[[str], None]) -> str:
        """
        Polls the API server for a verdict. Returns why the state must be set aside, or "" to keep it.

        The state is also kept if the API server has not responded at all after `timeout_s`. `on_wait` is
        called with the reason for each wait.
        """
        backoff, give_up_at = Backoff(PAUSE_S / 4, pause_max_s), time.monotonic() + timeout_s
        async with Client(self._access) as client:
            while not set_aside.is_requested(self._data_dir):
                try:
                    verdict = await self._evaluate(client)
                except (ApiError, ConfigError) as error:
                    if time.monotonic() >= give_up_at:
                        return ""
                    verdict = Verdict(Action.WAIT, f"the API server cannot be read: {error}")
                else:
                    give_up_at = math.inf
                if verdict.action in {Action.KEEP, Action.SET_ASIDE}:
                    return verdict.reason
                on_wait(verdict.reason)
                await asyncio.sleep(backoff.next_s())
        return set_aside.REQUESTED

    async def _evaluate(self, client: Client) -> Verdict:
        """Collects the evidence once and returns the verdict. If the state is kept, records its origin."""
        discovery, namespace = Discovery(client), client.access.namespace
        entry = await discovery.read_entry()
        kubernetes = (await client.get(NAMESPACES, namespace))["metadata"]["uid"]
        recorded, is_restart = self._recorded or Origin(), self._has_same_token()
        # A reinstallation may have recreated the namespace, so a known Node or Pod also proves that this is
        # the same Kubernetes cluster.
        is_same = recorded.kubernetes == kubernetes or (is_restart and not recorded.kubernetes)
        is_same = is_same or await self._has_same_node(client) or await self._has_same_pod(client)
        if not recorded.kubernetes:
            is_restart = is_same
        evidence = Evidence(
            name=self._name,
            cluster=self._cluster,
            entry=entry,
            is_restart=is_restart and is_same,
            is_same_kubernetes=is_same,
            has_moved=not is_same and bool(recorded.kubernetes or self._node_uid),
            joins_outside=_joins_outside(self._config),
            ready_daemons=0 if is_same else await discovery.count_ready_agents(),
        )
        verdict = judge(evidence)
        if entry is not None and verdict.action is Action.ASK_OPERATOR:
            advice = advise_on_differing(entry, self._cluster, namespace, self._data_dir)
            return Verdict(Action.WAIT, advice)
        if entry is not None and verdict.action is Action.ADOPT:
            if await discovery.write_entry(replace(entry, cluster=self._cluster)) is None:
                return Verdict(Action.WAIT, "another daemon has just changed the ConfigMap")
            verdict = Verdict(Action.KEEP)
        if verdict.action is Action.KEEP:
            self._is_verified = True
            write_origin(self._data_dir, self._current._replace(kubernetes=kubernetes))
        return verdict

    async def _has_same_node(self, client: Client) -> bool:
        known = (self._node_uid, stored_node_uid(self._data_dir, LATEST_UID_NAME))
        with suppress(NotFoundError):
            return (await client.get(NODES, self._name))["metadata"]["uid"] in known
        return False

    async def _has_same_pod(self, client: Client) -> bool:
        """Returns whether one of this node's Pod objects has an allocation in the state."""
        if not self._uids:
            return False
        with suppress(ForbiddenError):
            pods = await client.listing(PODS, fields=f"spec.nodeName={self._name}")
            return any(pod["metadata"]["uid"] in self._uids for pod in pods.items)
        return False

    def _report_waiting(self, reason: str) -> None:
        self._report_unverified(
            f"the daemon assigns no addresses until ConfigMap {self._access.namespace}/{OBJECT} confirms "
            f"that the state in {self._data_dir} belongs to this cluster: {reason}"
        )

    def _report_unverified(self, detail: str) -> None:
        """Logs why the daemon is waiting, unless the reason is unchanged."""
        if detail != self._last_detail:
            self._last_detail = detail
            self._report(Report.warning("state-unverified", detail=detail))


def _joins_outside(config: Config) -> bool:
    """Returns whether the daemon is configured to join an existing cluster, but not to form one."""
    init = config.options.get("init")
    has_cluster_options = bool(config.join) or (init is not None and init.source != "default")
    return has_cluster_options and not (config.init.seeds or config.init.consensus)
