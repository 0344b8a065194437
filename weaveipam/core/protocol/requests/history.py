"""
The allocation history, which records who had an address and when.

All times are Unix times, on the clock of the host that recorded them.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, NamedTuple

from ring.address import Family
from ring.limits import Address, Between
from weaveipam.core.protocol.keys import DOCKER, user_of
from weaveipam.core.protocol.values import GUEST_LABEL, LABELS_MAX, UNCONFIRMED, Allocation, Endpoint

ENDED_MAX = 100
"""The most ended allocations in one member's response."""
FOREVER = 1 << 62
"""A time that is later than any real one."""
CONTAINER_LABEL = "container"
"""The allocation label that contains a Docker container's name."""
MAC_LABEL = "mac"
"""The allocation label that contains a Docker container's MAC address."""
DOCKER_DYNAMIC = f"{DOCKER}auto"
"""The key prefix for containers without a static IP. The Docker driver searches the history for it."""
ANY_NAMESPACE = "*/"
"""The prefix with which `GetHistory.user` matches a pod, Service or claim in all namespaces."""


class Ending(StrEnum):
    """Why an allocation ended at a daemon."""

    RELEASED = "released"
    EXPIRED = "expired"
    COLLECTED = "collected"
    REBOOTED = "rebooted"
    TRANSFERRED = "transferred"
    CONFLICT = "conflict"


class Transition(NamedTuple):
    """The start or the end of an allocation at this daemon."""

    allocation: Allocation
    ending: Ending | None
    """Why the allocation ended, or None if it has just started."""


class HistoryEntry(NamedTuple):
    """A current or past allocation of a daemon."""

    allocation: Allocation
    until: int | None = None
    """When the allocation ended, or None if it still exists."""
    ending: str = ""
    """The value of an `Ending`. It is a string because a later release may add values."""


@dataclass(frozen=True, slots=True)
class GetHistory:
    """Requests the history of a user or an address, in all networks. Exactly one of the two must be given."""

    user: str | None = None
    """A key or another name of the allocation's user. See `search_terms`."""
    address: tuple[Family, Address] | None = None
    start: Annotated[int, Between(0, FOREVER)] = 0
    end: Annotated[int, Between(0, FOREVER)] = FOREVER
    """Only allocations that existed at some time from `start` to `end`, inclusive, are returned."""

    def is_consistent(self) -> bool:
        """Returns whether the address fits its address family."""
        return self.address is None or self.address[1] < self.address[0].size


@dataclass(frozen=True, slots=True)
class History:
    """The response to `GetHistory`."""

    entries: tuple[HistoryEntry, ...]
    """The current allocations, followed by the ended ones, newest first."""
    since: int
    """The history is complete for all of the daemon's allocations that ended after this time."""
    more: bool = False
    """Whether older entries were omitted."""


@dataclass(frozen=True, slots=True)
class ReadHistory:
    """An effect that makes the daemon read the stored history, and pass it to the node as `HistoryRead`."""

    query: GetHistory
    present: tuple[HistoryEntry, ...]
    """The matching allocations that still exist."""
    number: int
    """The ID of the `RemoteRequest`."""
    asker: Endpoint | None
    """The endpoint of the member that asked, or None if this daemon asked."""


@dataclass(frozen=True, slots=True)
class HistoryRead:
    """The result of a `ReadHistory`, which the node forwards to the asker and echoes as its response."""

    effect: ReadHistory
    history: History


def user_names(allocation: Allocation) -> set[str]:
    """
    Returns the names by which an allocation's user is known.

    These are the key, the name from `user_of`, a Service's name, and the name and MAC address of a container.
    """
    labels = dict(allocation.labels)
    aliases = [*filter(None, map(labels.get, (CONTAINER_LABEL, MAC_LABEL)))]
    if "namespace" in labels and "service" in labels:  # `user_of` prefers the pod if both are labelled
        aliases.append(f"{labels['namespace']}/{labels['service']}")
    return {allocation.key, user_of(allocation.key, labels).name, *aliases}


def search_terms(allocation: Allocation) -> set[str]:
    """Returns the values of `GetHistory.user` that match an allocation."""
    terms, user = user_names(allocation), user_of(allocation.key, dict(allocation.labels))
    if allocation.key.startswith(f"{DOCKER_DYNAMIC}/"):
        terms.add(DOCKER_DYNAMIC)
    if user.kind in ("pod", "service", "claim"):
        terms.add(ANY_NAMESPACE + user.name.rpartition("/")[2])
    return terms


def labels_after_repeat(
    allocation: Allocation, requested: tuple[tuple[str, str], ...]
) -> tuple[tuple[str, str], ...]:
    """
    Returns the labels that an allocation has after its request has been repeated.

    The request confirms that the allocation is in use, and the other labels normally stay unchanged. Docker
    containers are an exception, because their name and MAC address are known only after they have started.
    The other exception is `GUEST_LABEL`, which a pod's allocation gets when the pod is deleted.
    """
    is_container = allocation.key.startswith(DOCKER) and MAC_LABEL in dict(allocation.labels)
    if is_container and {CONTAINER_LABEL, MAC_LABEL} <= dict(requested).keys():
        return tuple(sorted(requested))
    labels = tuple(label for label in allocation.labels if label != UNCONFIRMED)
    if GUEST_LABEL in dict(requested) and GUEST_LABEL not in dict(labels) and len(labels) < LABELS_MAX:
        return tuple(sorted((*labels, (GUEST_LABEL, dict(requested)[GUEST_LABEL]))))
    return labels
