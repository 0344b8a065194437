"""
Warns in the events of pods that got other addresses than they should.

Either the API server was late, or a sticky name could not keep its addresses.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

from ring.address import format_range
from weaveipam.core.protocol.requests.allocation import Allocated
from weaveipam.daemon.kubernetes.pod_cache import Found, PodCache
from weaveipam.errors import ConfigError
from weaveipam.kube.client import PODS, ApiError, ForbiddenError
from weaveipam.kube.events import Event, write_event
from weaveipam.kube.watch import FIRST_S, LONGEST_S
from weaveipam.system.clock import Backoff

WAITING_MAX = 1024
"""Interfaces that wait for the API server. Further ones are only in the log."""


class LatePod(NamedTuple):
    """A pod that may need a warning."""

    namespace: str
    name: str
    uid: str
    event: Event
    is_wrong: Callable[[Found], Awaitable[bool]] | None = None
    """Whether it would have got other addresses with this description. None: it needs the warning anyway."""


def chosen_without_pod(ifname: str) -> Event:
    """The warning for an interface that got its addresses before its pod was known."""
    return Event(
        "AddressesChosenWithoutPod",
        f"{ifname} got its addresses while the API server did not answer, so labels and annotations "
        "of the pod and its namespace had no effect. Delete the pod to get the right addresses",
    )


def sticky_address_lost(ifname: str, response: Allocated) -> Event:
    """The warning for an interface whose sticky name had other addresses before."""
    had, has = (
        ", ".join(format_range(assigned.family, assigned.range) for assigned in addresses)
        for addresses in (response.lost, response.allocation.given)
    )
    return Event(
        "StickyAddressLost",
        f"Update DNS records and firewall rules that have {had}: {ifname} has {has} now. The old address "
        "was given to another pod, or its pool does not serve this pod any more",
    )


class LatePods:
    """Looks at such pods again when the API server answers."""

    def __init__(self, directory: PodCache) -> None:
        self._directory = directory
        self._waiting: asyncio.Queue[LatePod] = asyncio.Queue(WAITING_MAX)

    def note(self, pod: LatePod) -> None:
        """Queues a pod for `run`."""
        with suppress(asyncio.QueueFull):
            self._waiting.put_nowait(pod)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            pod, pauses = await self._waiting.get(), Backoff(FIRST_S, LONGEST_S)
            while not await self._settle(pod):  # noqa: ASYNC110 - only a request shows that the server is back
                await asyncio.sleep(pauses.next_s())

    async def _settle(self, late: LatePod) -> bool:
        """Writes the event if it is needed. False: the API server does not answer yet."""
        found = await self._directory.look_up(late.namespace, late.name, late.uid)
        if found is None:
            return False
        if found.pod is None or (late.is_wrong is not None and not await late.is_wrong(found)):
            return True
        about = {"namespace": late.namespace, "name": late.name, "uid": found.pod.uid}
        client, node = self._directory.client, self._directory.node
        try:
            await write_event(client, PODS, about, late.event, component="weaveipam", host=node)
        except (ApiError, ConfigError) as error:
            return isinstance(error, ForbiddenError)
        return True
