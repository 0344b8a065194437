"""
Writes Kubernetes warning events for pods that did not get the addresses that they should have.

There are three causes:

- The API server did not return the pod in time for its ADD, so the pod's labels and annotations were ignored.
  Such a pod is called *late*. It only gets a warning if they would have made a difference.
- The pod has sticky addresses, which it should get again each time it is recreated, but they were no longer
  available.
- An annotation of the pod refers to an interface that the pod does not have.

The API server may be down at that moment, so the warnings are queued until it responds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

from ring.address import format_range
from weaveipam.core.protocol.requests.allocation import Allocated
from weaveipam.daemon.kubernetes.pod_cache import PodCache, PodLookup
from weaveipam.errors import ConfigError
from weaveipam.kube.client import PODS, ApiError, ForbiddenError
from weaveipam.kube.events import Event, write_event
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S
from weaveipam.system.clock import Backoff

WAITING_MAX = 1024
"""The maximum number of warnings that wait for the API server. Any further ones appear only in the log."""


class LatePod(NamedTuple):
    """A pod that may need a warning."""

    namespace: str
    name: str
    uid: str
    event: Event
    needs_warning: Callable[[PodLookup], Awaitable[bool]] | None = None
    """
    Returns whether the pod would have received other addresses, given the result of a successful lookup.

    If it is None, the warning is written unconditionally.
    """


def late_pod_event(ifname: str) -> Event:
    """Returns the warning for an interface that received its addresses before its pod was known."""
    return Event(
        "AddressesChosenWithoutPod",
        f"{ifname} got its addresses while the API server was not responding, so labels and annotations of "
        "the pod and its namespace had no effect. Delete the pod to get the right addresses",
    )


def unused_annotation_event(key: str) -> Event:
    """Returns the warning for an annotation whose prefix matches none of the pod's secondary interfaces."""
    return Event(
        "AnnotationIgnored",
        f"Annotation {key} has no effect, because the pod requests no secondary interface or network with "
        "that name. Begin the annotation with the name of a NetworkAttachmentDefinition, of an interface, or "
        "of a network in the virtual machine's spec. For eth0, omit the name",
    )


def lost_address_event(ifname: str, response: Allocated) -> Event:
    """Returns the warning for an interface whose sticky name previously had other addresses."""
    old_addresses, new_addresses = (
        ", ".join(format_range(assigned.family, assigned.range) for assigned in addresses)
        for addresses in (response.lost, response.allocation.client_addresses)
    )
    return Event(
        "StickyAddressLost",
        f"Update DNS records and firewall rules that have {old_addresses}: {ifname} has {new_addresses} now. "
        "The old address was assigned to another pod, or its pool does not serve this pod any more",
    )


class LatePods:
    """A queue of pod warnings, which are verified and written once the API server responds."""

    def __init__(self, pod_cache: PodCache) -> None:
        self._pod_cache = pod_cache
        self._waiting: asyncio.Queue[LatePod] = asyncio.Queue(WAITING_MAX)

    def note(self, pod: LatePod) -> None:
        """Queues a warning for `run`, or drops it if the queue is full."""
        with suppress(asyncio.QueueFull):
            self._waiting.put_nowait(pod)

    async def run(self) -> None:
        """Processes the queued warnings in order until cancelled, retrying with backoff."""
        while True:
            pod, backoff = await self._waiting.get(), Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
            while not await self._process(pod):  # noqa: ASYNC110  # only a request detects the recovery
                await asyncio.sleep(backoff.next_s())

    async def _process(self, late: LatePod) -> bool:
        """Writes a pod's warning event if it is needed. Returns False if the attempt must be retried."""
        lookup = await self._pod_cache.look_up(late.namespace, late.name, late.uid)
        if lookup is None:
            return False
        if lookup.pod is None or (late.needs_warning is not None and not await late.needs_warning(lookup)):
            return True
        reference = {"namespace": late.namespace, "name": late.name, "uid": lookup.pod.uid}
        client, node = self._pod_cache.client, self._pod_cache.node
        try:
            await write_event(client, PODS, reference, late.event, component="weaveipam", host=node)
        except (ApiError, ConfigError) as error:
            return isinstance(error, ForbiddenError)
        return True
