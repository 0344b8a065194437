"""Connects the watches, the compiler and the routes process, and makes a pod's ADD wait for its rules."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests.network import PodIsolation
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pods import PodLookup
from weaveipam.daemon.kubernetes.policies import disk, feed
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.feed import Progress, RuleFeed
from weaveipam.daemon.kubernetes.policies.findings import (
    ROUTES_LOG,
    report_behind,
    report_omitted,
    report_stale,
)
from weaveipam.daemon.kubernetes.policies.local_pods import LocalPods, Sandbox
from weaveipam.daemon.kubernetes.policies.peer_watches import PeerWatches
from weaveipam.daemon.kubernetes.policies.policy_watch import RETRY_S, PolicyWatch
from weaveipam.daemon.paging import yield_to_clients
from weaveipam.errors import WeaveipamError
from weaveipam.kube.informer import Key
from weaveipam.system import files
from weaveipam.system.conditions import Signal

WAIT_S = 3.0
"""Seconds that an ADD waits for the policies, and again for the kernel."""
STORE_S = 1.0
"""Minimum seconds between two writes of the copy on disk."""
_SLICE_S = 0.002
"""Seconds for which the compiler may work before clients are served again."""
_POLICIES_SHOWN_MAX = 100
_WHEN_READ = "the pod starts when they can be read"


class NotIsolatedError(WeaveipamError):
    """A pod must not start yet."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(problem)
        self.advice = advice


class Enforcer:
    """
    Enforces NetworkPolicies on one node while `run` runs.

    Args:
        pods: The pods of this node. The enforcer subscribes to their changes.
        data_dir: The daemon's data directory.
        run_dir: The directory of the daemon's socket.
    """

    def __init__(self, pods: PodCache, data_dir: Path, run_dir: Path) -> None:
        self._pods = pods
        self._file = data_dir / disk.FILE_NAME
        stored = disk.Stored.read(self._file)
        self._compiler = Compiler(stored.store)
        for name, labels in stored.namespace_labels.items():
            self._compiler.peers.put_namespace(name, labels)
        self._signal = Signal()
        self._local = LocalPods(pods, self._compiler)
        self._policies = PolicyWatch(
            pods.client, self._compiler, self._advance, was_enabled=stored.is_enabled
        )
        self._peers = PeerWatches(pods.client, pods.node, self._compiler, self._advance)
        self.feed = RuleFeed(self._compiler.ruleset, self._compiler.local_addresses, run_dir / feed.FILE_NAME)
        self._has_sandboxes = False
        """Whether the sandboxes from before a restart have been added."""
        self._has_matched = False
        """Whether they have also been compared with the pods in the API server."""
        self._has_started = False
        pods.on_pod = self._note_pod

    async def run(self) -> None:
        """Follows the API server until cancelled."""
        async with asyncio.TaskGroup() as group:
            for work in (self._policies.run, self._peers.run, self._match_pods, self._store, self._retry):
                group.create_task(work())
            while True:
                await self._signal.wait_for(lambda: self._compiler.has_work)
                await yield_to_clients()
                self._advance()

    # Sandboxes

    @property
    def sandbox_keys(self) -> Collection[str]:
        """The allocation keys of the known sandboxes."""
        return self._local.sandboxes.keys()

    def restore(self, sandboxes: Iterable[Sandbox]) -> None:
        """Adds the sandboxes from before a restart, oldest first. The kernel is left alone until then."""
        for sandbox in sandboxes:
            if sandbox.key not in self._local.sandboxes:
                self._local.add(sandbox)
        self._has_sandboxes = True
        self._advance()

    async def admit(self, sandbox: Sandbox, lookup: PodLookup) -> None:
        """
        Adds a new sandbox, and returns when its pod may start.

        Raises:
            NotIsolatedError: the pod's rules are unknown, or not in the kernel. Call `forget` then.
        """
        if sandbox.name and not sandbox.is_static:
            await self._require_policies(lookup)
        self._local.add(sandbox, lookup.pod)
        self._advance()
        is_isolated = self._compiler.is_isolated(sandbox.key)
        if sandbox.is_static or not (is_isolated or self.feed.has_leftovers(sandbox.addresses)):
            return
        if is_isolated and self._compiler.pod(sandbox.key).labels is None:
            why = lookup.error or "it does not exist"
            problem = f"the daemon cannot read this pod from the API server: {why}"
            raise NotIsolatedError(problem, f"its labels choose its NetworkPolicies, so {_WHEN_READ}")
        if await self.feed.wait_until_installed(WAIT_S):
            return
        if self._progress() is Progress.UNKNOWN:
            problem = "the daemon has restarted, and cannot read this node's pods from the API server"
            raise NotIsolatedError(problem, f"it needs them for the NetworkPolicies, so {_WHEN_READ}")
        problem = "weaveipam routes has not applied the NetworkPolicies for this pod's address yet"
        raise NotIsolatedError(problem, f"see `weaveipam check`, and {ROUTES_LOG}")

    async def _require_policies(self, lookup: PodLookup) -> None:
        policies = self._policies
        # A daemon without stored policies waits at least for the result of its first attempt.
        contact_at = lookup.read_at if policies.is_known else max(lookup.read_at, 0)
        if await policies.catch_up(contact_at, WAIT_S) and (policies.is_known or policies.is_forbidden):
            return
        why = next((it.error for it in policies.reflectors if it.error), "no response yet")
        raise NotIsolatedError(f"the daemon cannot read the NetworkPolicies: {why}", _WHEN_READ)

    def forget(self, key: str, *, may_run: bool = False) -> None:
        """Removes the sandbox with this allocation key, if there is one. See `LocalPods.remove`."""
        self._local.remove(key, may_run=may_run)
        self._advance()

    def _note_pod(self, key: Key) -> None:
        self._local.note_pod(key)
        self._advance()

    async def _match_pods(self) -> None:
        recorded = self.feed.recorded
        await self._pods.wait_until_synced()
        await self._signal.wait_for(lambda: self._has_sandboxes)
        self._local.match_by_address(recorded)
        self._has_matched = True
        self._peers.note_contact()
        self._advance()

    # Progress

    def _advance(self) -> None:
        """Lets the compiler work for a moment, and passes on the result. Call it after every change."""
        deadline = time.monotonic() + _SLICE_S
        while self._compiler.has_work and time.monotonic() < deadline:
            self._compiler.step()
        self._peers.wake()
        self.feed.advance(self._progress())
        self._signal.notify()

    def _progress(self) -> Progress:
        if not self._policies.is_known:
            return Progress.UNKNOWN
        if not self._policies.is_enabled:
            return Progress.DISABLED
        if not self._compiler.store:
            return Progress.EMPTY
        has_listed = all(it.has_listed for it in self._policies.reflectors)
        if self._has_sandboxes and not self._has_started:
            # Without the API server, the stored pods must account for all that the kernel's rules apply to.
            self._has_started = self._has_matched or (
                not has_listed and self._local.knows_all(self.feed.recorded)
            )
        if not self._has_started:
            return Progress.UNKNOWN
        has_all = has_listed and self._has_matched and self._peers.is_complete
        is_complete = has_all and not self._compiler.has_work
        return Progress.COMPLETE if is_complete else Progress.INCOMPLETE

    async def _store(self) -> None:
        """Keeps the copy on disk up to date. If a write fails, it is repeated."""
        written = None

        def revision() -> object:
            if not (self._policies.is_known or self._policies.is_forbidden):
                return written
            return self._policies.is_enabled, self._policies.revision, self._peers.labels_revision

        while True:
            await self._signal.wait_for(lambda: revision() != written)  # noqa: B023 - it reads the latest value
            compiler, current = self._compiler, revision()
            stored = disk.Stored(self._policies.is_enabled, compiler.peers.namespace_labels, compiler.store)
            with suppress(OSError):
                await asyncio.to_thread(files.put, self._file, stored.encode(), 0o600)
                written = current
            await asyncio.sleep(STORE_S)

    async def _retry(self) -> None:
        while True:
            await self._signal.wait_for(lambda: self._compiler.omitted)
            await asyncio.sleep(RETRY_S)
            self._compiler.retry_omitted()
            self._advance()

    # Views

    def findings(self) -> Iterator[Problem]:
        """Yields the problems with this node's policies."""
        if not self._policies.is_enabled:
            return
        now = time.monotonic()
        yield from report_stale((*self._policies.reflectors, *self._peers.reflectors), now)
        yield from report_behind(self.feed.behind_since, now)
        yield from report_omitted(self._compiler.omitted_policies(), self._peers.omitted)

    def describe(self, drops: Mapping[str, int]) -> tuple[PodIsolation, ...] | None:
        """
        Returns each direction in which a pod is isolated, or None unless this node enforces policies.

        `drops` has the number of packets that each chain in the kernel has dropped.
        """
        if not (self._policies.is_enabled and self._policies.is_known):
            return None
        return tuple(
            PodIsolation(
                it.pod.full_name,
                it.direction,
                it.policies[:_POLICIES_SHOWN_MAX],
                len(it.policies),
                drops.get(it.chain),
            )
            for it in self._compiler.isolations()
        )
