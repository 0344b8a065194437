"""Follows the allocations of one daemon, also through its restarts. It has no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeAlias

from weaveipam.client import operations
from weaveipam.client.errors import (
    ConflictError,
    DaemonError,
    NotReadyError,
    OverloadedError,
    UnreachableError,
)
from weaveipam.client.operations import Call
from weaveipam.client.results import Allocation, Change, allocation_of
from weaveipam.core.protocol.refusals import Reason

if TYPE_CHECKING:  # so that the client starts sooner
    from weaveipam.client import responses

POLL_S = 30.0
"""How long one request waits at the daemon. A host that has lost its power is noticed a timeout later."""
PAUSE_S = 0.5
"""Between two attempts while the daemon is away."""

_Copy: TypeAlias = dict[tuple[str, str], Allocation]
"""By network and key."""


def changes(after: str | None = None, wait: float | None = None) -> Call[responses.AllocationChanges]:
    """The changes after a position, and `last`, the next position."""
    return operations.call(lambda response: response, "GET", "changes", after=after, wait=wait)


class Watch:
    """
    The runner sends `next` again and again, and yields the changes in its results.

    The watch keeps a copy of the allocations. If the daemon no longer knows the position, the watch lists
    them again, and reports the difference.
    """

    def __init__(self, pool: str | None, network: str | None) -> None:
        self._pool, self._network = pool, network
        self._node = self._position = ""
        self._told: _Copy | None = None
        """The state that the caller has got. None: none yet."""
        self._listed: _Copy = {}
        self.next = self._begin()

    def pause_s(self, error: DaemonError) -> float:
        """How long to wait before `next` after an error. Raises the error if the watch ends with it."""
        is_away = isinstance(error, UnreachableError | NotReadyError | OverloadedError)
        if not isinstance(error, ConflictError) and (not is_away or self._told is None):
            raise error
        self.next = self._begin()
        return PAUSE_S if is_away else 0.0

    def _begin(self) -> Call[list[Change]]:
        # The position comes before the list, so that no change is between them.
        return _step(changes(), self._read_position)

    def _read_position(self, response: responses.AllocationChanges) -> list[Change]:
        self._position = response["last"]
        self.next = _step(operations.OWN_NAME, self._read_name)
        return []

    def _read_name(self, name: str) -> list[Change]:
        self._node = name
        # At first the daemon refuses an unknown pool. Later the pool may have been deleted.
        listing = operations.allocations(pool=self._pool if self._told is None else None, node=name)
        self.next = _step(listing.request(), self._read_list)
        return []

    def _read_list(self, response: responses.ClusterAllocations) -> list[Change]:
        if response["unanswered"]:
            raise NotReadyError(Reason.NOT_READY.value, response["unanswered"][0]["why"])
        selected = filter(None, map(self._selected, response["allocations"]))
        self._listed = {(allocation.network, allocation.key): allocation for allocation in selected}
        self.next = _step(changes(self._position, 0.0), self._catch_up)
        return []

    def _catch_up(self, response: responses.AllocationChanges) -> list[Change]:
        """Applies the changes during the list. They can be older than the list, so they are not reported."""
        self._apply(response, self._listed)
        if response["more"]:
            self.next = _step(changes(self._position, 0.0), self._catch_up)
            return []
        before, self._told = self._told, self._listed
        self.next = _step(changes(self._position, POLL_S), self._follow)
        if before is None:
            return [Change("present", allocation) for allocation in self._told.values()]
        # Releases come first, because other keys may have these addresses now.
        keys = [key for key in before if key not in self._told] + [*self._told]
        return [change for key in keys for change in _difference(before.get(key), self._told.get(key))]

    def _follow(self, response: responses.AllocationChanges) -> list[Change]:
        found = self._apply(response, self._listed)
        self.next = _step(changes(self._position, POLL_S), self._follow)
        return found

    def _apply(self, response: responses.AllocationChanges, copy: _Copy) -> list[Change]:
        found: list[Change] = []
        for change in response["changes"]:
            key = change["network"], change["key"]
            old, new = copy.pop(key, None), self._selected(change["allocation"])
            if new is not None:
                copy[key] = new
            found += _difference(old, new)
        self._position = response["last"]
        return found

    def _selected(self, document: responses.Allocation | None) -> Allocation | None:
        if document is None or self._network not in {None, document["network"]}:
            return None
        if self._pool is not None and all(given["pool"] != self._pool for given in document["addresses"]):
            return None
        # The daemon does not report renewals, so the time would be wrong soon.
        return replace(allocation_of(document), node=self._node, expires_at=None)


def watch(*, pool: str | None = None, network: str | None = None) -> Watch:
    """
    Iterates over the allocations of this daemon as `present`, and then over each change, until you close.

    Once it has begun, it waits for a daemon that is away. Then it reports the difference to what you know.
    Renewals are no changes, and `expires_at` is None.

    Args:
        pool: Only allocations with an address of this pool.
        network: Only those in this network. Default: all networks.
    """
    return Watch(pool, network)


def _step(call: Call[Any], then: Callable[[Any], list[Change]]) -> Call[list[Change]]:
    return Call(call.method, call.target, lambda response: then(call.read(response)), wait_s=call.wait_s)


def _difference(old: Allocation | None, new: Allocation | None) -> Iterator[Change]:
    if new is None:
        if old is not None:
            yield Change("released", old)
    elif old != new:
        yield Change("allocated" if old is None else "changed", new)
