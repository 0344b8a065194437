"""
Lets the API server confirm the disk of a host that has booted, if no other member can.

Without this, the survivor of a two-node cluster, or any minority that has booted, would serve only containers
from its boot reserve (see `core/state/last_resort.py`). The disk is confirmed if both of these hold:

- No controller on another node renews its Lease. Otherwise the rest of the cluster is running behind a
  network partition, and could allocate the same addresses later, whatever it uses now.
- No Service, and no pod on another node, uses an address that the disk lists as free.

In a minority, this confirms the node of the leading controller, whose daemon then confirms the others.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from ring.address import format_address
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Lookup, LookupResult
from weaveipam.core.protocol.requests.settings import ConfirmDisk
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.daemon.kubernetes.check.address_comparison import AddressComparison
from weaveipam.daemon.kubernetes.check.address_users import Use, list_uses
from weaveipam.daemon.kubernetes.check.controller import leads_elsewhere
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client

POLL_S = 1.0
"""Seconds between two looks at the daemon's status."""
RETRY_S = 5.0
"""Seconds until the API server is asked again, if it could not confirm the disk."""


async def confirm_disk(client: Client, ask: Ask, report: Callable[[Report], None]) -> None:
    """Returns once the daemon's disk is confirmed by any means, or the API server shows it to be outdated."""
    while True:
        status = await ask(GetStatus(only_pools=()))
        if isinstance(status, Status) and status.disk_confirmed:
            return
        if not (isinstance(status, Status) and status.ready and _has_no_voucher(status)):
            await asyncio.sleep(POLL_S)
            continue
        with suppress(ApiError, ConfigError):  # `check` reports an unreachable API server
            if not await leads_elsewhere(client, socket.gethostname()):
                if (use := await _find_unknown_use(client, ask)) is not None:
                    report(_outdated(use))
                    return
                await ask(ConfirmDisk(by="the API server"))
        await asyncio.sleep(RETRY_S)


def _has_no_voucher(status: Status) -> bool:
    """Returns whether the members that the daemon reaches, if any, cannot confirm its disk."""
    return status.members_alive == 1 or status.is_in_minority


async def _find_unknown_use(client: Client, ask: Ask) -> Use | None:
    """Returns a pod or Service with an address that this daemon owns but has not allocated, or None."""
    status, listing = await ask(GetStatus()), await ask(GetAllocations())
    if not isinstance(status, Status) or not isinstance(listing, Allocations):
        raise ConfigError("the daemon is not ready")
    # A Service can get an address while its owner is down, and the controller records it afterwards.
    comparison = AddressComparison(use.pool for use in status.pools if not use.pool.holds_services)
    async for use in list_uses(client):
        comparison.add_use(use)
    for allocation in listing.allocations:
        comparison.add_allocation(allocation)
    for suspect in filter(None, comparison.suspects()):
        # This node's pods have ended with the previous boot, whatever their status still says.
        elsewhere = [use for use in suspect.uses if use.node != status.peer.name]
        if suspect.is_allocated or not elsewhere:
            continue
        use = elsewhere[0]
        found = await ask(Lookup(address=(use.family, use.address), network=suspect.network))
        if isinstance(found, LookupResult) and found.owner == status.peer:
            return use
    return None


def _outdated(use: Use) -> Report:
    detail = (
        f"{use} has {format_address(use.family, use.address)}, which this daemon's disk lists as free. The "
        "disk may be a snapshot, so do not run weaveipam confirm-disk. Reconnect the node to another member, "
        "or mark its data directory as restored"
    )
    return Report.error("disk-outdated", detail=detail)
