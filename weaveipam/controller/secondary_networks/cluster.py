"""
Provides the cluster access that the tasks in `controller` and `surplus` share.

One task adds the addresses that NetworkAttachmentDefinitions (NADs) need to pools, and the other removes
those that are no longer needed. Both compare the NADs with the pools, so they use the same informers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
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

    async def read_layout(self, nads: Iterable[Nad]) -> Layout:
        """Returns a snapshot of the pools and NADs. Raises `DaemonError` if the daemon is not ready."""
        await self.manager.daemon.require_ready()
        async with self.manager.pools.range_lock:
            await self.manager.pools.refresh()
            networks = {network["name"] for network in await self.manager.daemon.networks()}
            return Layout(nads, self.manager.pools.tables, networks)

    async def list_static_ips(self, fields: str = "") -> defaultdict[str, list[StaticIp]]:
        """Returns the static IPs that pods request, by NAD. `fields` is a field selector for the pods."""
        pods = await self.manager.client.listing(
            PODS, fields=fields, keep=lambda pod_item: {"ips": static_ips_of(pod_item)}
        )
        by_nad: defaultdict[str, list[StaticIp]] = defaultdict(list)
        for ip in (ip for pod in pods.items for ip in pod["ips"]):
            by_nad[ip.nad].append(ip)
        return by_nad
