"""
Writes an event on a Service when this node takes its address, so that `kubectl describe` names the node.

The events follow the addresses that the host holds, and not the election, because an elected node may fail to
take an address. Only `layer2` and `local` addresses are held, so only one node writes each event. A separate
task writes the events, and a failover never waits for it.

After a partition, a node may give an address up to another that never lost it, and so has no reason to write
an event. The node that gives up then writes the event for the other, because it may be the only one that
has seen the contest, and its own outdated event cannot arrive later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from weaveipam.core.protocol.node_profile import Address
from weaveipam.daemon.kubernetes.services.model import parse_address
from weaveipam.daemon.kubernetes.services.results import ElectionResults
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, ApiUnreachableError, Client, Object
from weaveipam.kube.events import Event, write_event
from weaveipam.kube.service_status import SERVICES

REASON = "Announcing"
PAUSE_S = 0.2
"""Seconds before each event. If a node takes 500 addresses at once, their events take 100 seconds."""
RETRY_S = 10.0
"""Seconds before the next attempt if the API server is unreachable. It may have run on the failed node."""


class AnnouncingEvents:
    """
    Queues an event for each Service whose address arrives on this node. `run` writes the events.

    Args:
        client: The API client. If it lacks permission to write events, they are dropped silently.
        node: The name of this node.
        metadata_of: Returns the name, namespace and UID of a Service, or None if they are unknown.
    """

    def __init__(self, client: Client, node: str, metadata_of: Callable[[str], Object | None]) -> None:
        self._client = client
        self._node = node
        self._metadata_of = metadata_of
        self._held: frozenset[Address] | None = None
        """The addresses of the latest `update`, or None before the first one."""
        self._inherited: set[str] = set()
        """The addresses that the host held before this daemon started, until their Services are known."""
        self._announced: dict[str, tuple[str, set[str]]] = {}
        """The announcing node and the Services of each address that this node holds, or has given up."""
        self._queue: dict[tuple[str, str], bool] = {}
        """The address and the Service of each event to write, oldest first, with `has_returned`."""
        self._is_queued = asyncio.Event()

    def update(self, results: ElectionResults, held: frozenset[Address], changed: Iterable[str]) -> None:
        """Takes the addresses that the host holds, and the addresses whose Services may have changed."""
        if self._held is None:
            self._inherited = set(map(str, held))
        moved = held.symmetric_difference(self._held or ())
        self._held = held
        for address in sorted({*map(str, moved), *changed}):
            if parse_address(address) in held:
                self._note_held(address, results)
            else:
                self._note_released(address, results)

    def _note_held(self, address: str, results: ElectionResults) -> None:
        node = results.contest_winner(address) or self._node
        services = set(results.services_of(address))
        previous_node, known = self._announced.get(address, (node, set()))
        self._announced[address] = node, services
        if services and address in self._inherited:
            self._inherited.remove(address)
            if node == self._node:
                return
        for service in sorted(services - known if node == previous_node else services):
            self._queue[address, service] = not known and results.has_returned(address)
            self._is_queued.set()

    def _note_released(self, address: str, results: ElectionResults) -> None:
        """Forgets an address, unless the node that has won it still announces it."""
        self._inherited.discard(address)
        node, services = self._announced.pop(address, (self._node, set()))
        if node != self._node and node == results.elected_holder(address):
            self._announced[address] = node, services.intersection(results.services_of(address))

    async def run(self) -> None:
        """Writes the queued events until cancelled."""
        while await self._is_queued.wait():
            await asyncio.sleep(PAUSE_S)
            await self._write_next()
            if not self._queue:
                self._is_queued.clear()

    async def _write_next(self) -> None:
        """Writes the oldest event that is still true, and drops the outdated ones before it."""
        while self._queue:
            address, service = next(iter(self._queue))
            has_returned = self._queue.pop((address, service))
            metadata = self._metadata_of(service)
            node, services = self._announced.get(address, (self._node, set()))
            if metadata is not None and service in services:
                await self._write(address, node, service, metadata, has_returned=has_returned)
                return

    async def _write(
        self, address: str, node: str, service: str, metadata: Object, *, has_returned: bool
    ) -> None:
        reason = ", which has returned to its home node for balance" if has_returned else ""
        event = Event(REASON, f"node {node} announces {address}{reason}", is_warning=False)
        try:
            await write_event(self._client, SERVICES, metadata, event, component="weaveipam", host=self._node)
        except ApiUnreachableError:
            self._queue[address, service] = has_returned
            await asyncio.sleep(RETRY_S)
        except (ApiError, ConfigError):
            pass  # the event is only informative, and `weaveipam announcements` shows the same
