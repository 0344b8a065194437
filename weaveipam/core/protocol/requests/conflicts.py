"""Requests for problems, and to resolve conflicts over addresses."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.marks import Sentence
from weaveipam.core.protocol.values import DEFAULT_NETWORK, RingId


@dataclass(frozen=True, slots=True)
class GetConflicts:
    """Lists this daemon's conflicts: contested addresses, used away from their owner, or used twice."""


@dataclass(frozen=True, slots=True)
class ResolveConflict:
    """Decides which of two daemons keeps a range that both claim. Send it to one of the two."""

    family: Family
    range: Range
    owner: str
    """The name of the daemon that keeps the contested addresses of the range."""
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class GetCheck:
    """Lists all problems that this daemon can see."""


class UnallocatedPod(NamedTuple):
    """A running pod with an address of a pool that is not allocated to it."""

    pod: str
    """`NAMESPACE/NAME`."""
    address: str
    holder: str = ""
    """The key that has the address here. Empty: none has."""


@dataclass(frozen=True, slots=True)
class ReportVanished:
    """
    Reports allocations without a pod, and pods without an allocation, so that checks show them.

    Replaces the last such report. The answer is a `Check` with these problems alone.
    """

    keys: tuple[str, ...]
    """Keys of pods that seem to be gone and still have addresses here, in the network `default`."""
    unallocated: tuple[UnallocatedPod, ...] = ()


class KeyHolder(NamedTuple):
    """A key, and the daemon that has its allocation."""

    key: str
    peer: Peer


@dataclass(frozen=True, slots=True)
class Foreign:
    """Addresses that a key uses here, and another daemon owns."""

    ring: RingId
    range: Range
    key: str
    owner: Peer
    adopted: bool
    """Whether the owner protects them: it allocates them to no other key."""


@dataclass(frozen=True, slots=True)
class LentOut:
    """Addresses of this daemon that a key uses at another one."""

    ring: RingId
    range: Range
    holder: KeyHolder


@dataclass(frozen=True, slots=True)
class UsedTwice:
    """Addresses that two keys use."""

    ring: RingId
    range: Range
    one: KeyHolder
    other: KeyHolder


@dataclass(frozen=True, slots=True)
class Conflicts:
    """Answers `GetConflicts`. Each tuple is sorted by ring and address."""

    foreign: tuple[Foreign, ...]
    lent: tuple[LentOut, ...]
    twice: tuple[UsedTwice, ...]


@dataclass(frozen=True, slots=True)
class Resolution:
    """Answers `ResolveConflict`."""

    detail: str
    """One sentence: the present state, and what it waits for."""


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem that needs attention."""

    kind: str
    """A stable kebab-case name."""
    detail: Sentence
    """One sentence: what is wrong, and what to do."""


@dataclass(frozen=True, slots=True)
class Check:
    """Answers `GetCheck` and `ReportVanished`. The problems are sorted by kind."""

    problems: tuple[Problem, ...]
