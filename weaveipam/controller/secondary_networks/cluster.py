"""
Provides the cluster access that the tasks in `controller` and `surplus` share.

One task adds the addresses that NetworkAttachmentDefinitions (NADs) need to pools, and the other removes
those that are no longer needed. Both compare the NADs with the pools, so they use the same informers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.pools.spec import network_of_pool
from weaveipam.controller.secondary_networks.nads import NADS, Layout, Nad, reduce_nad
from weaveipam.controller.secondary_networks.static_ips import StaticIp, static_ips_of
from weaveipam.kube.client import PODS
from weaveipam.kube.informer import Source


class ClusterAccess:
    """Reads the cluster's NADs, pools, reservations and pods."""

    def __init__(self, controller: Controller) -> None:
        self.manager = controller.manager
        self.nads = controller.informer(Source(NADS, reduce_nad))
        self.reserved = ReservedAddresses(controller)
        self._last_layout: Layout | None = None

    async def read_layout(self, nads: Collection[Nad]) -> Layout:
        """Returns a snapshot of the pools and NADs. Raises `DaemonError` if the daemon is not ready."""
        await self.manager.daemon.require_ready()
        async with self.manager.pools.range_lock:
            await self.manager.pools.refresh()
            networks = await self._find_networks(nads)
            self._last_layout = Layout(nads, self.manager.pools.tables, networks, self._last_layout)
            return self._last_layout

    async def _find_networks(self, nads: Collection[Nad]) -> set[str]:
        """Returns those networks in the NADs' `network_name` settings that exist."""
        names = {nad.ipam.network_name for nad in nads if nad.ipam.network_name and not nad.ipam.network}
        if names <= {network_of_pool(table) for table in self.manager.pools.tables.values()}:
            return names
        # Only the daemon knows the networks without pools, but it counts all pools for its response.
        return names & {network["name"] for network in await self.manager.daemon.networks()}

    async def list_static_ips(self, fields: str = "") -> defaultdict[str, list[StaticIp]]:
        """Returns the static IPs that pods request, by NAD. `fields` is a field selector for the pods."""
        pods = await self.manager.client.listing(
            PODS, fields=fields, keep=lambda pod_item: {"ips": static_ips_of(pod_item)}
        )
        by_nad: defaultdict[str, list[StaticIp]] = defaultdict(list)
        for ip in (ip for pod in pods.items for ip in pod["ips"]):
            by_nad[ip.nad].append(ip)
        return by_nad
