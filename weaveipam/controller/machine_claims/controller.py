"""
Discovers which claim APIs are installed, and wires up the reconcilers for claims, addresses and pools.

The controller only runs while the CRDs are installed and it has permission to read them. `deploy/claims`
contains both the pool CRDs and the RBAC permissions.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from weaveipam.client.errors import DaemonError
from weaveipam.controller.allocations import RESYNC_S, DaemonAllocations
from weaveipam.controller.machine_claims import address_spaces, cluster_api, metal3
from weaveipam.controller.machine_claims.addresses import AddressReconciler
from weaveipam.controller.machine_claims.claim_queue import Claimant
from weaveipam.controller.machine_claims.contract import ClaimFormat, claim_for
from weaveipam.controller.machine_claims.pool_objects import PoolReconciler
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools
from weaveipam.controller.machine_claims.reconciler import ClaimReconciler, cluster_topic
from weaveipam.controller.machine_claims.running_machines import machine_topic, strip_machine
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.shared_kinds import ALL_NAMESPACES
from weaveipam.kube.client import Kind, Object, Reader
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import installed_kinds, only_identity
from weaveipam.kube.workqueue import Topic

UNBLOCK_S = 5.0
"""Seconds between retries of addresses that were in use by something other than a claim, such as a pod."""

CLUSTERS = Kind("clusters", "cluster.x-k8s.io", "v1beta2", "Cluster")
MACHINES = Kind("machines", "cluster.x-k8s.io", "v1beta2", "Machine")
CLUSTER_VERSIONS = ("v1beta2", "v1beta1")
POOLS = (*cluster_api.POOLS, metal3.Metal3Pool())


def register(manager: Manager, separation: address_spaces.Separation = "shared") -> None:
    """Registers the machine claim controller. `separation` applies to pools that specify no address space."""

    async def setup(controller: Controller, kinds: Mapping[Kind, Kind]) -> None:
        await MachineClaims(controller, kinds, separation).start()

    find = partial(_find_installed_kinds, manager.cached)
    manager.add_while("machines", find, setup, has_range_sources=True)


async def _find_installed_kinds(client: Reader) -> dict[Kind, Kind]:
    """
    Returns the installed claim, pool, Cluster and Machine kinds, each mapped to the version to use.

    The result is empty unless at least one claim kind and one pool kind are installed.
    """
    wanted = {cluster_api.CLAIMS: cluster_api.VERSIONS, metal3.CLAIMS: (metal3.VERSION,)}
    claims = await installed_kinds(client, wanted)
    pools = claims and await installed_kinds(client, {form.kind: (form.kind.version,) for form in POOLS})
    owners = dict.fromkeys((CLUSTERS, MACHINES), CLUSTER_VERSIONS)
    return pools and claims | pools | await installed_kinds(client, owners)


class MachineClaims:
    """
    Creates and connects the reconcilers for the installed kinds of claims, addresses and pools.

    There is one claim reconciler and one address reconciler for each claim API (see `contract`), and one pool
    reconciler for each pool kind.
    """

    def __init__(
        self, controller: Controller, kinds: Mapping[Kind, Kind], separation: address_spaces.Separation
    ) -> None:
        claim_forms: list[ClaimFormat] = []
        if kind := kinds.get(cluster_api.CLAIMS):
            claim_forms.append(cluster_api.ClusterApiClaims(kind.version))
        if metal3.CLAIMS in kinds:
            claim_forms.append(metal3.Metal3Claims())
        pool_forms = [form for form in POOLS if form.kind in kinds]
        clusters = controller.informer(Source(kinds[CLUSTERS], _strip_cluster)) if CLUSTERS in kinds else None
        machines = controller.informer(Source(kinds[MACHINES], strip_machine)) if MACHINES in kinds else None
        self._namespaces = controller.informer(ALL_NAMESPACES)
        self._controller = controller
        self._separation = separation
        self._pools = pools = ClaimPools(pool_forms, self._enqueue, self._wake, self._schedule_status_update)
        self._allocations = allocations = DaemonAllocations(
            controller.manager, "claims", pools.ranges, reserved=ReservedAddresses(controller)
        )
        self._pool_objects = {
            form.kind.name: PoolReconciler(
                controller, form, pools, allocations, clusters, self._assign_address_space
            )
            for form in pool_forms
        }
        self._addresses = {
            form.name: AddressReconciler(controller, form, pools, allocations) for form in claim_forms
        }
        self._claims = {
            name: ClaimReconciler(
                controller,
                addresses,
                pools,
                allocations,
                clusters.objects if clusters else {},
                machines.objects if machines else {},
            )
            for name, addresses in self._addresses.items()
        }
        controller.range_sources.append(pools.find_range_sources)
        controller.watch(self._namespaces, self._namespace_changed)
        if clusters:
            controller.watch(clusters, lambda key: self._wake(cluster_topic(*key)))
        if machines:
            controller.watch(machines, lambda key: self._wake(machine_topic(*key)))
        controller.every(UNBLOCK_S, self._unblock)
        controller.every(RESYNC_S, self._resync)

    async def start(self) -> None:
        """
        Reads all objects and allocates their addresses in the daemons.

        The queues only start afterwards.
        """
        await self._controller.synced()
        for reconciler in self._pool_objects.values():
            reconciler.read_all()
        for pool in tuple(self._pools.all.values()):
            if pool.item is None:  # a backup can restore address objects before their pool
                self._assign_address_space(pool, None)
        # The daemon may still be starting.
        await self._controller.retry_until_success(self._allocations.refresh_pools)
        try:
            await self._allocations.sync_pools()
        except DaemonError as error:  # one rejected pool must not block the claims of the others
            self._controller.manager.log.daemon_failed(error)
        await self._controller.retry_until_success(self._restore)

    async def _restore(self) -> None:
        await self._allocations.refresh()
        for addresses in self._addresses.values():
            await addresses.restore()
        self._enqueue_differences()

    async def _resync(self) -> None:
        await self._allocations.refresh()
        self._enqueue_differences()
        await self._allocations.sync_pools()  # the pools can now drop addresses that used to be in use

    def _enqueue_differences(self) -> None:
        """Enqueues allocations that have no address object, and address objects that have no allocation."""
        for contract, claim in map(claim_for, self._allocations.by_key):
            if contract in self._addresses and self._addresses[contract].of(claim) is None:
                self._enqueue(Claimant(contract, claim))
        for addresses in self._addresses.values():
            addresses.queue.add_all(addresses.unallocated())

    async def _unblock(self) -> None:
        self._pools.unblock()

    def _enqueue(self, claimant: Claimant) -> None:
        self._claims[claimant.contract].queue.add(claimant.key)

    def _wake(self, topic: Topic) -> None:
        for contract, claims in self._claims.items():
            self._addresses[contract].queue.wake(topic)
            claims.queue.wake(topic)

    def _schedule_status_update(self, pool: ClaimPool) -> None:
        self._pool_objects[pool.key.kind].schedule_status_update(pool)

    def _namespace_changed(self, namespace: Key) -> None:
        """Enqueues the pools in a namespace, because its annotation may select a different address space."""
        for reconciler in self._pool_objects.values():
            reconciler.queue.add_all(key for key in reconciler.informer.objects if key[0] == namespace[1])

    def _assign_address_space(self, pool: ClaimPool, item: Object | None) -> None:
        """Moves a pool to its address space, and enqueues its address objects to be allocated there."""
        namespace = self._namespaces.objects.get(("", pool.key.namespace))
        network = address_spaces.network_of(pool.key, item, namespace, self._separation)
        if network != pool.network:
            self._pools.move(pool, network)
            for contract, key in pool.addresses:
                self._addresses[contract].queue.add(key)


def _strip_cluster(item: Object) -> Object:
    """Strips a Cluster to its identity, its finalizers and the fields that can pause it."""
    metadata = {**only_identity(item)["metadata"], "annotations": item["metadata"].get("annotations")}
    metadata["finalizers"] = item["metadata"].get("finalizers") or ()
    return {"metadata": metadata, "spec": {"paused": (item.get("spec") or {}).get("paused")}}
