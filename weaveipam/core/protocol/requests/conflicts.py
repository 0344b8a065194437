"""
Requests that report problems and address conflicts.

An address is normally in use at the daemon that owns it. That can change if a node is removed while its pods
are still running, and then returns. Its pods now use addresses that another daemon owns. Those addresses are
*foreign* to the daemon that uses them, and *lent* from the owner's point of view. If the owner has meanwhile
allocated one of them to another key, that address is a *duplicate*.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.values import RingId


@dataclass(frozen=True, slots=True)
class GetConflicts:
    """Lists the addresses that are in use at a daemon other than their owner, or are used by two keys."""


@dataclass(frozen=True, slots=True)
class GetCheck:
    """Lists all problems that this daemon can detect."""

    for_metrics: bool = False
    """Whether to keep symptoms, and to skip the audit of the pools and the states of the members."""


class UnallocatedPod(NamedTuple):
    """A running pod whose address belongs to a pool, but is not allocated to the pod."""

    pod: str
    """The pod, as `NAMESPACE/NAME`."""
    address: str
    holder: str = ""
    """Another pod that has the address, on any node, or else its key. Empty if none is known."""


@dataclass(frozen=True, slots=True)
class ReportPodMismatches:
    """
    Reports allocations without a pod and pods without an allocation, so that `check` shows them.

    Each report replaces the previous one. The response is a `Check` that contains only these problems.
    """

    keys: tuple[str, ...]
    """The keys of pods that appear to be gone, but still have addresses here in the network `default`."""
    unallocated: tuple[UnallocatedPod, ...] = ()


class KeyHolder(NamedTuple):
    """A key, and the daemon that has its allocation."""

    key: str
    peer: Peer


@dataclass(frozen=True, slots=True)
class ForeignRange:
    """Addresses that a key uses at this daemon, although another daemon owns them."""

    ring: RingId
    range: Range
    key: str
    owner: Peer
    adopted: bool
    """Whether the owner protects the addresses from being allocated to other keys."""


@dataclass(frozen=True, slots=True)
class LentRange:
    """Addresses that this daemon owns, but that a key uses at another daemon."""

    ring: RingId
    range: Range
    holder: KeyHolder


@dataclass(frozen=True, slots=True)
class DuplicateUse:
    """Duplicate IPs: addresses that two keys are using."""

    ring: RingId
    range: Range
    one: KeyHolder
    other: KeyHolder


@dataclass(frozen=True, slots=True)
class Conflicts:
    """The response to `GetConflicts`. Each tuple is sorted by ring and address."""

    foreign: tuple[ForeignRange, ...]
    lent: tuple[LentRange, ...]
    duplicates: tuple[DuplicateUse, ...]


@dataclass(frozen=True, slots=True)
class Check:
    """The response to `GetCheck`, `ReportPodMismatches` and `ReportNetwork`."""

    problems: tuple[Problem, ...]
