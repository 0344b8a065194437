"""
Watches the namespaces, and the pods on other nodes, as far as this node's rules refer to them.

Each namespace has its own watch, unless the rules need many or all of them. If the pods exceed the limit, the
namespaces that only the broadest selectors need are omitted first. So a policy that admits the whole cluster
takes no peers from the policies of other tenants.
"""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import NamedTuple

from weaveipam.daemon.kubernetes.pods import named_ports_of
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.model import normalize_address
from weaveipam.daemon.kubernetes.policies.peers import Peer, profile_of
from weaveipam.kube.client import NAMESPACES, PODS, Client, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import condition_of
from weaveipam.kube.reflector import Reflector, Store
from weaveipam.kube.watch import Watch
from weaveipam.system.conditions import Signal

PODS_MAX = 50_000
"""The most pods of other nodes that a daemon holds. One with many labels counts several times."""
WATCHES_MAX = 32
"""The most watches of single namespaces. Each has its own connection to the API server."""
RETRY_S = 300.0
"""Seconds between two attempts to list the pods of omitted namespaces."""
_PROFILE_BYTES_PER_POD = 600


class _Store(NamedTuple):
    keys: Callable[[], Iterable[Key]]
    put: Callable[[Key, Object | None], None]


class _Running(NamedTuple):
    reflector: Reflector
    task: asyncio.Task[None]


class PeerWatches:
    """
    Passes namespaces and pods to a compiler.

    Args:
        client: The API client.
        node: The name of this node, whose pods are known from their ADD instead.
        compiler: Says which namespaces it needs.
        changed: Called after any change.
        pods_max: The limit for the number of pods.
    """

    def __init__(
        self,
        client: Client,
        node: str,
        compiler: Compiler,
        changed: Callable[[], None],
        pods_max: int = PODS_MAX,
    ) -> None:
        self._client = client
        self._fields = f"spec.nodeName!={node},status.podIP!=,status.phase!=Succeeded,status.phase!=Failed"
        self._compiler = compiler
        self._peers = compiler.peers
        self._changed = changed
        self._pods_max = pods_max
        self._signal = Signal()
        self._scope_revision: int | None = None
        """The revision of the sets that the watches match."""
        self._breadths: dict[str | None, int] = {}
        self._namespaces: _Running | None = None
        self._pods: dict[str | None, _Running] = {}
        """The watch of each namespace, or a single one under None."""
        self._weights: Counter[str] = Counter()
        self._total_weight = 0
        self._evicted: set[str] = set()
        self._retried_at = -math.inf
        self._has_had_contact = False
        self.labels_revision = 0
        """Changes with the labels of namespaces."""

    @property
    def reflectors(self) -> list[Reflector]:
        """The running reflectors."""
        return [it.reflector for it in (self._namespaces, *self._pods.values()) if it]

    @property
    def is_complete(self) -> bool:
        """Whether all needed namespaces and pods have been listed."""
        is_current = self._scope_revision == self._peers.scope_revision
        return is_current and all(reflector.has_listed for reflector in self.reflectors)

    @property
    def omitted(self) -> list[str]:
        """The needed namespaces whose pods exceed the limit."""
        return sorted(it for it in self._evicted if self._breadth_of(it) < math.inf)

    def wake(self) -> None:
        """Makes the watches follow the compiler's sets."""
        if self._scope_revision != self._peers.scope_revision:
            self._signal.notify()

    async def run(self) -> None:
        """Starts and stops watches until cancelled."""
        self._namespaces, self._pods, self._scope_revision = None, {}, None
        async with asyncio.TaskGroup() as group:
            while True:
                self._scope_revision, self._breadths = self._peers.scope_revision, self._peers.breadths()
                self._follow_namespaces(group)
                self._follow_pods(group)
                self._changed()
                await self._signal.wait_for(
                    lambda: self._scope_revision != self._peers.scope_revision, RETRY_S
                )

    def note_contact(self) -> None:
        """Notes that the API server has responded, so the labels from the disk are no longer needed."""
        self._has_had_contact = True
        self._forget_labels()

    def _start(self, group: asyncio.TaskGroup, watch: Watch, store: Store) -> _Running:
        reflector = Reflector(watch, store, self._changed)
        return _Running(reflector, group.create_task(reflector.run()))

    # Namespaces

    def _follow_namespaces(self, group: asyncio.TaskGroup) -> None:
        if self._peers.needs_namespace_labels:
            store = _Store(self._namespace_keys, self._put_namespace)
            self._namespaces = self._namespaces or self._start(group, Watch(self._client, NAMESPACES), store)
        elif self._namespaces:
            self._namespaces.task.cancel()
            self._namespaces = None
            self._forget_labels()

    def _forget_labels(self) -> None:
        """Drops the labels of namespaces while nothing watches them, because they would become outdated."""
        if self._has_had_contact and not self._peers.needs_namespace_labels:
            for key in self._namespace_keys():
                self._put_namespace(key, None)

    def _namespace_keys(self) -> list[Key]:
        return [("", name) for name in self._peers.namespace_labels]

    def _put_namespace(self, key: Key, item: Object | None) -> None:
        labels = None
        if item is not None:
            texts = (item["metadata"].get("labels") or {}).items()
            labels = {sys.intern(name): sys.intern(value) for name, value in texts}
        if labels != self._peers.namespace_labels.get(key[1]):
            self.labels_revision += 1
            self._peers.put_namespace(key[1], labels)

    # Pods

    def _follow_pods(self, group: asyncio.TaskGroup) -> None:
        # Each return to the single watch lists all pods, so it is left only well below the limit.
        watches_max = WATCHES_MAX // 2 if None in self._pods else WATCHES_MAX
        is_broad = None in self._breadths or len(self._breadths) > watches_max
        scopes: Collection[str | None] = {None} if is_broad else self._breadths.keys()
        stopped = {scope for scope in self._pods if scope not in scopes}
        if self.omitted and (stopped or time.monotonic() >= self._retried_at + RETRY_S):
            stopped |= self._pods.keys() & {None, *self._evicted}
            self._evicted, self._retried_at = set(), time.monotonic()
        for scope in stopped:
            self._pods.pop(scope).task.cancel()
        for namespace in [] if is_broad else [it for it in self._weights if it not in scopes]:
            self._drop_pods(namespace)
        for scope in scopes:
            if scope not in self._pods:
                self._evicted -= {it for it in self._evicted if scope in {None, it}}
                store = _Store(partial(self._peers.remote_keys, scope), self._put_pod)
                self._pods[scope] = self._start(
                    group, Watch(self._client, PODS, scope, fields=self._fields), store
                )

    def _put_pod(self, key: Key, item: Object | None) -> None:
        if key[0] in self._evicted:
            return
        self._put_peer(key, parse_peer(item) if item else None)
        while self._total_weight > self._pods_max:
            evicted = max(self._weights, key=lambda it: (self._breadth_of(it), self._weights[it]))
            if self._breadth_of(evicted) < math.inf:
                self._retried_at = time.monotonic()
            self._evicted.add(evicted)
            self._drop_pods(evicted)

    def _drop_pods(self, namespace: str) -> None:
        for key in [*self._peers.remote_keys(namespace)]:
            self._put_peer(key, None)

    def _put_peer(self, key: Key, peer: Peer | None) -> None:
        growth = _weight_of(peer) - _weight_of(self._compiler.put_peer(key, peer))
        self._total_weight += growth
        self._weights[key[0]] += growth
        if not self._weights[key[0]]:
            del self._weights[key[0]]

    def _breadth_of(self, namespace: str) -> float:
        return self._breadths.get(namespace, self._breadths.get(None, math.inf))


def _weight_of(peer: Peer | None) -> int:
    return 0 if peer is None else 1 + len(peer.profile) // _PROFILE_BYTES_PER_POD


def parse_peer(pod: Object) -> Peer | None:
    """Converts a pod on another node. Returns None if it has no address of its own."""
    metadata, spec = pod["metadata"], pod["spec"]
    sandbox = condition_of(pod, "PodReadyToStartContainers")
    if spec.get("hostNetwork") or sandbox.get("status") == "False":
        return None
    # A pod that is being deleted, or that is on a lost node, can still list an address that a newer pod has.
    started_at = sandbox.get("lastTransitionTime") or metadata["creationTimestamp"]
    rank = f"{int('deletionTimestamp' not in metadata)}{started_at}"
    return Peer(
        sys.intern(rank),
        sys.intern(metadata["namespace"]),
        profile_of(metadata.get("labels") or {}, named_ports_of(spec)),
        tuple(normalize_address(it["ip"]) for it in pod["status"].get("podIPs") or ()),
    )
