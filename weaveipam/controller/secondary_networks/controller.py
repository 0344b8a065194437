"""
Adds the addresses that NetworkAttachmentDefinitions (NADs) need to pools, and reports problems as events.

The pools that this controller creates are called *derived* pools. All NADs are reconciled together in one
pass, oldest first, because their ranges can overlap. A separate task, in `surplus`, removes the addresses
that are no longer needed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import partial

from weaveipam.client.errors import RefusedError
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, texts_of
from weaveipam.controller.manager import Controller, Manager, RangeSource, Unserved
from weaveipam.controller.pool_cache import NOT_READY_REASON, refusal_of
from weaveipam.controller.pools.derived import extend_ranges, is_derived
from weaveipam.controller.pools.spec import addresses_in, network_of_pool
from weaveipam.controller.secondary_networks.cluster import ClusterAccess
from weaveipam.controller.secondary_networks.imports import unlabelled_imports
from weaveipam.controller.secondary_networks.nads import NADS, Layout, Nad, nads_in
from weaveipam.controller.secondary_networks.plan import (
    NOT_IMPORTED,
    Planner,
    RunningPods,
)
from weaveipam.controller.secondary_networks.problems import ProblemPublisher
from weaveipam.controller.secondary_networks.static_ips import advise_pool
from weaveipam.controller.secondary_networks.surplus import GRACE_S, SurplusCollector
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAD_NAMESPACE_LABEL
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import PODS, Kind, Reader
from weaveipam.kube.events import REPEAT_S, Event
from weaveipam.kube.nad_problems import POOL_PENDING
from weaveipam.kube.objects import get_crd
from weaveipam.kube.pod_addresses import addresses_of
from weaveipam.kube.workqueue import Result, RetryError

WHEREABOUTS_POOLS = Kind("ippools", "whereabouts.cni.cncf.io", "v1alpha1", "IPPool")

CRD_CHECK_S = 15.0
"""Seconds between two checks for whether Multus and whereabouts are installed."""
RETRY_S = 30.0
"""Seconds between two passes while a NAD depends on state that is not watched, such as a quorum or pods."""
PAUSE_S, PAUSE_FACTOR = 0.5, 2.0
"""The minimum pause between two passes, in seconds and as a multiple of the last pass's duration."""

_IN_USE = "AddressesInUse"
_RETRIED = frozenset((POOL_PENDING, "PoolRejected", _IN_USE))
"""The event reasons of problems that can resolve without any change to a NAD or pool."""


def register(manager: Manager) -> None:
    """Registers the controller, which runs while the NetworkAttachmentDefinition CRD is installed."""
    find = partial(_find_kinds, manager.cached)
    manager.add_while("secondary networks", find, _setup, CRD_CHECK_S, has_range_sources=True)


async def _find_kinds(client: Reader) -> tuple[Kind, ...]:
    """Returns the kinds of Multus and whereabouts that are installed, or nothing if Multus is not."""
    if await get_crd(client, NADS) is None:
        return ()
    if await get_crd(client, WHEREABOUTS_POOLS) is None:
        return (NADS,)
    return NADS, WHEREABOUTS_POOLS


async def _setup(controller: Controller, kinds: tuple[Kind, ...]) -> None:
    cluster = ClusterAccess(controller)
    # Running at this interval renews the events before the API server expires them.
    every = partial(controller.every, REPEAT_S / 2, at_start=True, pause_factor=PAUSE_FACTOR)
    reconciler = NadReconciler(cluster)
    controller.unserved.append(lambda: reconciler.unserved)
    controller.range_sources.append(reconciler.find_range_sources)
    reconcile_soon = every(reconciler.run, pause_s=PAUSE_S)
    collect_soon = every(
        SurplusCollector(cluster, has_whereabouts=WHEREABOUTS_POOLS in kinds).run, pause_s=GRACE_S
    )

    def note_change(changed: Collection[str]) -> None:
        if changed:
            reconcile_soon()
            collect_soon()

    controller.watch(cluster.nads, note_change)
    controller.watch_pools(note_change)


class NadReconciler:
    """Creates and widens derived pools until they cover the ranges of all NADs."""

    def __init__(self, cluster: ClusterAccess) -> None:
        self._cluster = cluster
        self._manager = cluster.manager
        self.unserved: list[Unserved] = []
        """The problems of the last pass for `weaveipam check`, without those that may affect no pod."""

    def find_range_sources(self, claimant: PoolDefinition, addresses: AddressSet) -> Iterator[RangeSource]:
        """Yields each NAD whose ranges have any of these addresses, with those that `claimant` must leave."""
        tables = self._manager.pools.tables
        networks = {network_of_pool(table) for table in tables.values()}
        layout = Layout(nads_in(self._cluster.nads.objects.values()), tables, networks)
        for nad in layout.nads:
            if layout.network_of(nad) == network_of_pool(claimant) and nad.addresses & addresses:
                yield RangeSource(f"{NADS.name} {nad}", layout.promised_addresses(nad, claimant))

    async def run(self) -> Result | None:
        """Makes one pass over all NADs. Requests another pass if the result depends on unwatched state."""
        items = nads_in(self._cluster.nads.objects.values())
        layout = await self._cluster.read_layout(items)
        # Check the CRDs again, because whereabouts may have been installed just before its first NAD.
        planner = Planner(
            layout, has_whereabouts=WHEREABOUTS_POOLS in await _find_kinds(self._manager.client)
        )
        events = await self._cover_ranges(layout, planner)
        rangeless = [nad for nad in items if nad.is_rangeless and nad not in planner.foreign]
        unused: set[str] = set()
        if rangeless:
            requested = await self._cluster.list_static_ips("status.phase=Pending")
            unused = {str(nad) for nad in rangeless if not requested[str(nad)]}
            for nad in rangeless:
                events[nad] += filter(None, [advise_pool(layout, nad, requested[str(nad)])])
        for nad, nad_events in events.items():
            for event in nad_events:
                if event.reason != NOT_IMPORTED:
                    await self._manager.recorder.record(NADS, items[nad], event)
        for name, namespace in unlabelled_imports(layout).items():
            await self._manager.pools.patch(name, {"labels": {NAD_NAMESPACE_LABEL: namespace}})
        problems = [(str(nad), nad.ipam, it) for nad in events for it in events[nad] if it.is_warning]
        self.unserved = [
            Unserved(NADS.name, nad, f"{event.reason}: {event.message}")
            for nad, _, event in problems
            if event.reason not in {NOT_IMPORTED, _IN_USE}
            and not (event.reason == "NoPool" and nad in unused)
        ]
        is_published = await ProblemPublisher(self._manager).publish(
            problems, (nad.ipam.cni_network for nad in rangeless)
        )
        if rangeless or not is_published or any(event.reason in _RETRIED for *_, event in problems):
            return Result(RETRY_S)
        return None

    async def _cover_ranges(self, layout: Layout, planner: Planner) -> Mapping[Nad, list[Event]]:
        """Adds the missing addresses to pools, and returns the events of each NAD."""
        events: dict[Nad, list[Event]] = {}
        running: RunningPods | None = None
        pending: Event | None = None
        # The default network comes last, because a daemon falls back to the default network's pools until the
        # network in a NAD's `network_name` exists.
        for nad in sorted(layout.nads, key=lambda nad: layout.network_of(nad) == DEFAULT_NETWORK):
            plan = planner.plan(nad)
            if plan.missing:
                running = running or await self._list_running_pods(layout, planner)
                plan = running.limit(layout.network_of(nad), plan)
            events[nad] = [*plan.events]
            if plan.missing:
                outcome = pending or await self._add(layout, planner.pool_for(nad), plan.missing)
                events[nad].append(outcome)
                if outcome.reason == POOL_PENDING:
                    pending = outcome  # every other change would wait for the quorum too
        return events

    async def _list_running_pods(self, layout: Layout, planner: Planner) -> RunningPods:
        pods = await self._manager.client.listing(PODS, keep=lambda pod: {"addresses": addresses_of(pod)})
        others = {"/".join(key) for key, item in self._cluster.nads.objects.items() if not item["ipam"]}
        addresses = (address for pod in pods.items for address in pod["addresses"])
        return RunningPods(addresses, layout, others.union(map(str, planner.foreign)))

    async def _add(self, layout: Layout, pool: PoolDefinition, added: AddressSet) -> Event:
        """Creates or widens a pool, and returns an event that describes the outcome."""
        pools, name, network = self._manager.pools, pool["name"], network_of_pool(pool)
        is_new, reserved = not pool["ranges"], self._cluster.reserved.in_network(network)
        try:
            if is_new:
                await pools.create({**pool, "ranges": [*extend_ranges(pool, added, reserved)]})
            else:
                await self._widen(name, added, reserved)
        except RefusedError as error:
            refusal = refusal_of(error)
            if refusal.reason == NOT_READY_REASON:
                return Event(POOL_PENDING, f"the range is waiting for its pool: {refusal.message}")
            return Event("PoolRejected", f"pool {name}: {refusal.message}")
        layout.note_pool(pools.tables[name])
        message = f"added {listed(texts_of(added))} to pool {name} of network {network}"
        return Event("PoolCreated" if is_new else "PoolWidened", message, is_warning=False)

    async def _widen(self, name: str, added: AddressSet, reserved: AddressSet) -> None:
        pools = self._manager.pools
        async with pools.range_lock:
            await pools.refresh()  # the ranges include exclusions, which may have changed
            pool = pools.tables.get(name)
            if pool is None or not is_derived(pool):
                raise RetryError
            await pools.set_ranges(name, extend_ranges(pool, added - addresses_in([pool]), reserved))
