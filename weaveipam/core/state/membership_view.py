"""
The read-only interface through which the rest of the core sees the cluster's membership.

The gossip layer implements these protocols. An *identity* (`Peer`) is a daemon's name plus its incarnation,
so one name can have several identities over time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Protocol, TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.values import Endpoint, MemberState


class MemberView(Protocol):
    """Another member of the cluster."""

    @property
    def peer(self) -> Peer:
        """The member's identity."""

    @property
    def endpoint(self) -> Endpoint:
        """The endpoint on which the member listens."""

    @property
    def present(self) -> bool:
        """Whether the member appears to be running."""


class MembershipView(Protocol):
    """The other members of the cluster. All of this information is a hint that may be wrong at any time."""

    def alive(self) -> Sequence[MemberView]:
        """Returns the members that appear to be running, sorted by name."""

    @property
    def alive_count(self) -> int:
        """The number of members in `alive`, in constant time."""

    def get(self, name: str) -> MemberView | None:
        """Returns the member with the latest known identity for a name, or None if the name is unknown."""

    def state_of(self, peer: Peer) -> MemberState | None:
        """Returns the state of an identity, or None if the identity is unknown."""

    def hints_of(self, peer: Peer) -> tuple[FreeHint, ...]:
        """Returns the free-space hints that a member last reported."""


Advise: TypeAlias = Callable[[Collection[Peer]], str]
"""A function that returns advice to append to a message about some members, or "" if they all respond."""


def no_advice(_peers: Collection[Peer]) -> str:
    """Returns no advice. This is the default `Advise`."""
    return ""


def with_advice(sentence: str, advice: str) -> str:
    """Appends the advice to a sentence, if there is any advice."""
    return f"{sentence}; {advice}" if advice else sentence


def as_identity(identity: Peer, membership: MembershipView) -> MemberView | None:
    """Returns the member with exactly this identity, running or not, or None if it is unknown or replaced."""
    latest = membership.get(identity.name)
    return latest if latest is not None and latest.peer == identity else None


def is_present(identity: Peer, membership: MembershipView) -> bool:
    """Returns whether another member with exactly this identity appears to be running."""
    member = as_identity(identity, membership)
    return member is not None and member.present


def reachable(me: Peer, membership: MembershipView) -> frozenset[Peer]:
    """Returns the identities of this daemon and of all members that appear to be running."""
    return frozenset((me, *(member.peer for member in membership.alive())))


def display_name(identity: Peer, membership: MembershipView) -> str:
    """Returns a member's name for operators, as `name#incarnation` if the name has a newer identity."""
    latest = membership.get(identity.name)
    return str(identity) if latest is not None and latest.peer > identity else identity.name
