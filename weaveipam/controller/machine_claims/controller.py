"""
Serves claims while their definitions are in the Kubernetes cluster, and this controller may read them.

`deploy/claims` has both the definitions of pools and the rights. Without them, this part only looks for them
now and then.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.errors import DaemonError
from weaveipam.controller.allocations import Allocations
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.installed import Found, Installed
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims import cluster_api, metal3, spaces
from weaveipam.controller.machine_claims.addresses import Addresses
from weaveipam.controller.machine_claims.contract import ClaimFormat, PoolFormat, claim_for, owner
from weaveipam.controller.machine_claims.pool_objects import PoolObjects
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools
from weaveipam.controller.machine_claims.queue import Claimant
from weaveipam.controller.machine_claims.reconciler import Engine, topic_of
from weaveipam.controller.machine_claims.shared import Shared, always
from weaveipam.controller.pools.spec import AddressSet
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import NAMESPACES, Client, ForbiddenError, Kind, Object

COMPARE_S = 300.0
"""Seconds between two comparisons of all objects with all allocations."""
RETRY_S = 5.0
"""Seconds until an address is tried again that somebody else than a claim had; and after a failed start."""

CLUSTERS = Kind("clusters", "cluster.x-k8s.io", "v1beta2", "Cluster")
CLUSTER_VERSIONS = ("v1beta2", "v1beta1")
POOLS = (*cluster_api.POOLS, metal3.Metal3Pool())


class Contracts(NamedTuple):
    """The kinds of claims, pools and Clusters that are installed."""

    claims: list[ClaimFormat]
    pools: list[PoolFormat]
    clusters: Kind | None


class MachineClaims:
    """
    The claims of all contracts.

    Args:
        client: Connected to the API server.
        daemon: On this host.
        recorder: Writes events.
        log: Writes the log.
        still_leads: As in `Shared`.
        separation: The address spaces of pools without an annotation.
    """

    def __init__(
        self,
        client: Client,
        daemon: Daemon,
        recorder: EventRecorder,
        log: Log,
        still_leads: Callable[[], Awaitable[bool]] = always,
        separation: spaces.Separation = "shared",
    ) -> None:
        self._separation = separation
        self._still_leads = still_leads
        self._client = client
        self._daemon = daemon
        self._recorder = recorder
        self._log = log

    async def run(self) -> None:
        """Works until cancelled. A cluster without claims costs some small requests in a minute."""
        claims = {cluster_api.CLAIMS: cluster_api.VERSIONS, metal3.CLAIMS: (metal3.VERSION,)}
        others = {CLUSTERS: CLUSTER_VERSIONS, **{form.kind: (form.kind.version,) for form in POOLS}}
        await Installed(self._client, self._log, claims, others).run(self._serve)

    async def _serve(self, found: Found) -> None:
        contracts = _contracts(found)
        if contracts.pools:
            await Serving(
                self._client,
                self._daemon,
                self._recorder,
                self._log,
                contracts,
                self._still_leads,
                self._separation,
            ).run()


def _contracts(found: Found) -> Contracts:
    """The contracts whose definitions are installed."""
    claims: list[ClaimFormat] = []
    if kind := found.get(cluster_api.CLAIMS):
        claims.append(cluster_api.ClusterApiClaims(kind.version))
    if metal3.CLAIMS in found:
        claims.append(metal3.Metal3Claims())
    return Contracts(claims, [form for form in POOLS if form.kind in found], found.get(CLUSTERS))


class Serving:
    """
    Serves the claims of some contracts.

    Args:
        client: Connected to the API server.
        daemon: On this host.
        recorder: Writes events.
        log: Writes the log.
        found: What is installed.
        still_leads: As in `Shared`.
        separation: The address spaces of pools without an annotation.
    """

    def __init__(
        self,
        client: Client,
        daemon: Daemon,
        recorder: EventRecorder,
        log: Log,
        found: Contracts,
        still_leads: Callable[[], Awaitable[bool]],
        separation: spaces.Separation,
    ) -> None:
        claims, pools, clusters = found
        self._log = log
        self._separation = separation
        self._namespaces = Reconciler(client, NAMESPACES, self._note_namespace, log, keep=_reduced)
        self._clusters = Reconciler(client, clusters or CLUSTERS, self._note_cluster, log, keep=_reduced)
        self._cluster_kind = clusters
        recording = ClaimPools(pools, self._again, self._count)
        allocations = Allocations(
            daemon, "claims", lambda: recording.ranges().get(DEFAULT_NETWORK, {}), apart=self._apart
        )
        self._shared = Shared(client, recorder, log, allocations, recording, self._again, still_leads)
        self._pools = {
            form.kind.name: PoolObjects(self._shared, form, self._owner, self._locate) for form in pools
        }
        self._addresses = {form.name: Addresses(self._shared, form) for form in claims}
        self._engines = {
            name: Engine(self._shared, addresses, self._clusters.objects)
            for name, addresses in self._addresses.items()
        }

    async def run(self) -> None:
        """Works until cancelled."""
        reconcilers = [
            *([self._clusters] if self._cluster_kind else ()),
            *(objects.objects for objects in self._pools.values()),
            *(addresses.objects for addresses in self._addresses.values()),
            *(engine.claims for engine in self._engines.values()),
        ]
        async with asyncio.TaskGroup() as group:
            for reconciler in reconcilers:
                group.create_task(reconciler.run())
            group.create_task(self._namespaces.run())
            for reconciler in reconcilers:
                await reconciler.listed.wait()
            with suppress(ForbiddenError):  # the role is that of an older release. The log says so
                await self._shared.client.listing(NAMESPACES, keep=_reduced)
                await self._namespaces.listed.wait()
            await self._prepare()
            self._shared.ready.set()
            while True:
                for _ in range(int(COMPARE_S / RETRY_S)):
                    await asyncio.sleep(RETRY_S)
                    self._shared.pools.unblock()
                await self._try(self._compare)

    async def _prepare(self) -> None:
        """Reads all objects, and has the daemons allocate their addresses."""
        for objects in self._pools.values():
            for key in objects.objects.objects:
                objects.read(key)
        for addresses in self._addresses.values():
            for key in addresses.objects.objects:
                addresses.note(key)
        for pool in tuple(self._shared.pools.all.values()):
            if pool.item is None:  # a backup can restore addresses before their pool
                self._locate(pool, None)
        await self._insist(self._shared.allocations.look)  # the daemon may be starting
        # If the members refuse the addresses of one pool, the claims of other pools must not wait for it.
        await self._try(self._shared.allocations.cover)
        await self._insist(self._restore)

    async def _restore(self) -> None:
        """Allocates the addresses of all objects, and lets the handlers look at the rest."""
        await self._shared.allocations.look()
        for addresses in self._addresses.values():
            await addresses.restore()
        self._call_missing()

    async def _compare(self) -> None:
        """Lets the handlers look at allocations without an object, and at objects without an allocation."""
        await self._shared.allocations.look()
        self._call_missing()
        await self._shared.allocations.cover()  # the pool can lose addresses that were in use before

    async def _insist(self, work: Callable[[], Awaitable[object]]) -> None:
        """Has the daemon do some work, however long this takes."""
        while True:
            if await self._try(work):
                return
            await asyncio.sleep(RETRY_S)

    async def _try(self, work: Callable[[], Awaitable[object]]) -> bool:
        """Whether the daemon has done some work. If not, the log says why."""
        try:
            await work()
        except DaemonError as error:
            self._log.daemon_failed(error)
            return False
        return True

    def _call_missing(self) -> None:
        for key in tuple(self._shared.allocations.held):
            name, claim = claim_for(key)
            if name in self._addresses and self._addresses[name].of(claim) is None:
                self._again(Claimant(name, claim))
        for addresses in self._addresses.values():
            addresses.compare()

    def _again(self, claimant: Claimant) -> None:
        self._engines[claimant.contract].again(claimant.key)

    def _count(self, pool: ClaimPool) -> None:
        self._pools[pool.key.kind].count((pool.key.namespace, pool.key.name))

    async def _note_cluster(self, key: Key) -> None:
        self._shared.pools.wake(topic_of(*key))
        for objects in self._pools.values():
            objects.note_cluster(key)

    async def _note_namespace(self, key: Key) -> None:
        for objects in self._pools.values():
            objects.note_namespace(key[1])

    def _locate(self, pool: ClaimPool, item: Object | None) -> None:
        """Puts a pool into its address space. The daemons then allocate its addresses there."""
        namespace = self._namespaces.objects.get(("", pool.key.namespace))
        network = spaces.network_of(pool.key, item, namespace, self._separation)
        if network != pool.network:
            self._shared.pools.move(pool, network)
            for contract, key in pool.addresses:
                self._addresses[contract].objects.again(key)

    def _apart(self) -> dict[str, AddressSet]:
        ips = self._shared.pools.ranges()
        return {network: ips[network] for network in ips if network != DEFAULT_NETWORK}

    def _owner(self, cluster: Key) -> dict[str, Any] | None:
        item = self._clusters.objects.get(cluster)
        return owner(self._cluster_kind, item) if self._cluster_kind and item else None


def _reduced(item: Object) -> Object:
    """A Cluster or a namespace without everything that this module does not use."""
    about = item["metadata"]
    kept = ("namespace", "name", "uid", "resourceVersion", "annotations")
    metadata: Mapping[str, object] = {key: about[key] for key in kept if key in about}
    return {"metadata": metadata, "spec": {"paused": (item.get("spec") or {}).get("paused")}}
