"""
Provides the cluster access that the tasks in `controller` and `surplus` share.

One task adds the addresses that NetworkAttachmentDefinitions (NADs) need to pools, and the other removes
those that are no longer needed. Both compare the NADs with the pools and edit the pools' ranges, so they use
the same informers and the same lock.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable

from weaveipam.config.pool_definition import RangeDefinition
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.secondary_networks.nads import NADS, Layout, Nad, reduce_nad
from weaveipam.controller.secondary_networks.static_ips import StaticIp, static_ips_of
from weaveipam.kube.client import PODS
from weaveipam.kube.informer import Source


class ClusterAccess:
    """Reads the cluster's NADs, pools, reservations and pods, and updates the ranges of pools."""

    def __init__(self, controller: Controller) -> None:
        self.manager = controller.manager
        self.nads = controller.informer(Source(NADS, reduce_nad))
        self.writing = asyncio.Lock()
        """The lock to hold from reading a pool until `set_ranges` has replaced all of its ranges."""
        self.reserved = ReservedAddresses(controller)

    async def read_layout(self, nads: Iterable[Nad]) -> Layout:
        """Returns a snapshot of the pools and NADs. Raises `DaemonError` if the daemon is not ready."""
        await self.manager.daemon.require_ready()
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

    async def set_ranges(self, pool: str, ranges: list[RangeDefinition]) -> None:
        """
        Replaces the ranges of a pool. Each entry must specify all its own settings.

        Raises:
            RefusedError: the daemons have rejected the change.
        """
        await self.manager.pools.patch(pool, {**dict.fromkeys(RANGE_SETTING_KEYS), "ranges": ranges})
