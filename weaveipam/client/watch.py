"""
Watches the allocations of one daemon, even across its restarts. This module performs no I/O.

The daemon keeps a feed of recent changes, in which a *position* marks how far a client has read. A watch
reads the current position, lists all allocations, applies the changes that happened during the listing, and
then long-polls for further changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from weaveipam.client import operations
from weaveipam.client.api import Call
from weaveipam.client.errors import (
    ConflictError,
    DaemonError,
    NotReadyError,
    OverloadedError,
    UnreachableError,
)
from weaveipam.client.results import Allocation, Change, allocation_of
from weaveipam.core.protocol.refusals import Reason

if TYPE_CHECKING:  # not imported at run time, so that the client loads faster
    from weaveipam.client import responses

T = TypeVar("T")

POLL_S = 30.0
"""
Seconds that each long poll waits at the daemon.

If the daemon's host loses power, the watch notices after this time plus the client's timeout.
"""
PAUSE_S = 0.5
"""Seconds between attempts while the daemon is unavailable."""

_Snapshot: TypeAlias = dict[tuple[str, str], Allocation]
"""Allocations by network and key."""


def changes(after: str | None = None, wait: float | None = None) -> Call[responses.AllocationChanges]:
    """Returns the request for the changes after a position. The response's `last` is the next position."""
    return operations.call(lambda response: response, "GET", "changes", after=after, wait=wait)


class Watch:
    """
    The state machine of a watch. The client repeatedly sends the request in `next`, and yields its changes.

    Parsing a response also sets `next` to the following request. The watch keeps a copy of the allocations,
    so that if the daemon no longer knows the position, it can list them again and report only the
    differences.
    """

    def __init__(self, pool: str | None, network: str | None) -> None:
        self._pool, self._network = pool, network
        self._node = self._position = ""
        self._reported: _Snapshot | None = None
        """The allocations as they were last reported to the caller. None until the first report."""
        self._listed: _Snapshot = {}
        """The current allocations. Once the watch has caught up, this is the same object as `_reported`."""
        self.next = self._begin()

    def pause_s(self, error: DaemonError) -> float:
        """
        Restarts the watch after an error, and returns the seconds to wait before sending `next`.

        Raises the error if it ends the watch. A ConflictError means that the daemon no longer knows the
        position, which the watch always recovers from.
        """
        is_unavailable = isinstance(error, UnreachableError | NotReadyError | OverloadedError)
        if not isinstance(error, ConflictError) and (not is_unavailable or self._reported is None):
            raise error
        self.next = self._begin()
        return PAUSE_S if is_unavailable else 0.0

    def _begin(self) -> Call[list[Change]]:
        # Get the position before listing, so that no change can be missed between the two requests.
        return _step(changes(), self._read_position)

    def _read_position(self, response: responses.AllocationChanges) -> list[Change]:
        self._position = response["last"]
        self.next = _step(operations.OWN_NAME, self._read_name)
        return []

    def _read_name(self, name: str) -> list[Change]:
        self._node = name
        # The first listing filters by pool, so that the daemon rejects an unknown pool. Later listings must
        # not, because the pool may have been deleted in the meantime.
        listing = operations.allocations(pool=self._pool if self._reported is None else None, node=name)
        self.next = _step(listing.request(), self._read_list)
        return []

    def _read_list(self, response: responses.ClusterAllocations) -> list[Change]:
        if response["unanswered"]:
            raise NotReadyError(Reason.NOT_READY.value, response["unanswered"][0]["why"])
        selected = filter(None, map(self._filtered, response["allocations"]))
        self._listed = {(allocation.network, allocation.key): allocation for allocation in selected}
        self.next = _step(changes(self._position, 0.0), self._catch_up)
        return []

    def _catch_up(self, response: responses.AllocationChanges) -> list[Change]:
        """
        Applies the changes that happened during the listing, and then reports the resulting state.

        These changes are not reported individually, because they can be older than the list.
        """
        self._apply(response, self._listed)
        if response["more"]:
            self.next = _step(changes(self._position, 0.0), self._catch_up)
            return []
        before, self._reported = self._reported, self._listed
        self.next = _step(changes(self._position, POLL_S), self._follow)
        if before is None:
            return [Change("present", allocation) for allocation in self._reported.values()]
        # Report releases first, because their addresses may now belong to other keys.
        keys = [key for key in before if key not in self._reported] + [*self._reported]
        return [
            change for key in keys for change in _changes_between(before.get(key), self._reported.get(key))
        ]

    def _follow(self, response: responses.AllocationChanges) -> list[Change]:
        events = self._apply(response, self._listed)
        self.next = _step(changes(self._position, POLL_S), self._follow)
        return events

    def _apply(self, response: responses.AllocationChanges, snapshot: _Snapshot) -> list[Change]:
        """Applies a batch of changes to `snapshot`, advances the position, and returns the events."""
        events: list[Change] = []
        for change in response["changes"]:
            key = change["network"], change["key"]
            old, new = snapshot.pop(key, None), self._filtered(change["allocation"])
            if new is not None:
                snapshot[key] = new
            events += _changes_between(old, new)
        self._position = response["last"]
        return events

    def _filtered(self, document: responses.Allocation | None) -> Allocation | None:
        """Converts an allocation from a response. Returns None if it does not match the watch's filters."""
        if document is None or self._network not in {None, document["network"]}:
            return None
        if self._pool is not None and all(address["pool"] != self._pool for address in document["addresses"]):
            return None
        # The daemon does not report renewals, so `expires_at` would soon be out of date.
        return replace(allocation_of(document), node=self._node, expires_at=None)


def watch(*, pool: str | None = None, network: str | None = None) -> Watch:
    """
    Iterates over the changes to the allocations of the daemon that you are connected to.

    The watch first yields each existing allocation as `present`. It then yields `allocated`, `changed` and
    `released` events until you leave the loop or close the client. Renewals do not count as changes, and
    `expires_at` is always None.

    If the daemon becomes unavailable after the watch has started, the watch waits for it to return, and then
    yields what has changed in the meantime.

    Args:
        pool: Watch only allocations with an address from this pool.
        network: Watch only allocations in this network. Defaults to all networks.
    """
    return Watch(pool, network)


def _step(call: Call[T], then: Callable[[T], list[Change]]) -> Call[list[Change]]:
    """Returns a call that sends the same request, and passes its result to `then`."""
    return Call(call.method, call.target, lambda response: then(call.read(response)), wait_s=call.wait_s)


def _changes_between(old: Allocation | None, new: Allocation | None) -> Iterator[Change]:
    if new is None:
        if old is not None:
            yield Change("released", old)
    elif old != new:
        yield Change("allocated" if old is None else "changed", new)
