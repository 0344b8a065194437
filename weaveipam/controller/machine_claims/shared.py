"""What the handlers of claims, addresses and pools share."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from weaveipam.controller.allocations import Allocations
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.pools import ClaimPools
from weaveipam.controller.machine_claims.queue import Claimant
from weaveipam.kube.client import Client


async def always() -> bool:
    """For a controller that is the only one."""
    return True


@dataclass(frozen=True, slots=True)
class Shared:
    """What the handlers of claims, addresses and pools share."""

    client: Client
    recorder: EventRecorder
    log: Log
    allocations: Allocations
    pools: ClaimPools
    again: Callable[[Claimant], None]
    """Tries to serve a claim again."""
    still_leads: Callable[[], Awaitable[bool]] = always
    """Asks the API server whether no other controller has led since this one began to lead."""
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when all objects and allocations are known."""
