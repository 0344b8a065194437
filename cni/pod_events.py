"""
Writes Kubernetes warning events for pods that have started, but not with the addresses that they requested.

The API server may be down at that moment, so the warnings are queued until it responds.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ring.address import format_range
from weaveipam.core.protocol.requests.allocation import Allocated
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.errors import ConfigError
from weaveipam.kube.client import PODS, ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.events import Event, write_event
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S
from weaveipam.system.clock import Backoff

WAITING_MAX = 1024
"""The maximum number of warnings that wait for the API server."""


def unused_annotation_event(key: str) -> Event:
    """Returns the warning for an annotation whose prefix matches none of the pod's secondary interfaces."""
    return Event(
        "AnnotationIgnored",
        f"Annotation {key} has no effect, because the pod requests no secondary interface or network with "
        "that name. Begin the annotation with the name of a NetworkAttachmentDefinition, of an interface, or "
        "of a network in the virtual machine's spec. For eth0, omit the name",
    )


def temporary_address_event(ifname: str) -> Event:
    """Returns the warning for a virtual machine that has started without the addresses that it keeps."""
    return Event(
        "TemporaryAddress",
        f"{ifname} has addresses that last only until the virtual machine stops, because the daemons have no "
        "quorum. To get its permanent addresses, restart it when `weaveipam check` reports no problem",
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


class PodEvents:
    """A queue of warnings for the pods of `node`."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._waiting: asyncio.Queue[tuple[Pod, Event]] = asyncio.Queue(WAITING_MAX)

    def warn(self, pod: Pod, event: Event) -> None:
        """Queues a warning for `run`, or drops it if the queue is full."""
        with suppress(asyncio.QueueFull):
            self._waiting.put_nowait((pod, event))

    async def run(self) -> None:
        """Writes the queued warnings in order until cancelled, retrying with backoff."""
        while True:
            pod, event = await self._waiting.get()
            backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
            while not await self._write(pod, event):  # noqa: ASYNC110  # only a request detects the recovery
                await asyncio.sleep(backoff.next_s())

    async def _write(self, pod: Pod, event: Event) -> bool:
        """Writes a warning. Returns False if the attempt must be retried."""
        reference = {"namespace": pod.namespace, "name": pod.name, "uid": pod.uid}
        try:
            await write_event(self._client, PODS, reference, event, component="weaveipam", host=self._node)
        except (ApiError, ConfigError) as error:
            return isinstance(error, (ForbiddenError, NotFoundError))  # such as for a deleted namespace
        return True
