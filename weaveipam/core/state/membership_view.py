"""The view of other members for all code outside of gossip, which implements it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Protocol, TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.values import Endpoint, MemberState


class MemberView(Protocol):
    """Another member."""

    @property
    def peer(self) -> Peer:
        """Its identity."""

    @property
    def endpoint(self) -> Endpoint:
        """Where it listens."""

    @property
    def present(self) -> bool:
        """Whether it seems to be running."""


class MembershipView(Protocol):
    """The other members. All of this is a hint that may be wrong at any time."""

    def alive(self) -> Sequence[MemberView]:
        """The members that seem to be running, sorted by name."""

    def get(self, name: str) -> MemberView | None:
        """The latest known identity of a name."""

    def state_of(self, peer: Peer) -> MemberState | None:
        """The state of an identity; None if it is unknown."""

    def hints_of(self, peer: Peer) -> tuple[FreeHint, ...]:
        """The free space that a member reported last."""


Advise: TypeAlias = Callable[[Collection[Peer]], str]
"""Advice about some members, as the end of a message; empty if they all answer."""


def no_advice(_about: Collection[Peer]) -> str:
    """The default `Advise`, which has no advice."""
    return ""


def with_advice(sentence: str, advice: str) -> str:
    """A sentence, followed by the advice if there is any."""
    return f"{sentence}; {advice}" if advice else sentence


def as_identity(identity: Peer, membership: MembershipView) -> MemberView | None:
    """The member with exactly this identity, running or not; None if it is unknown or replaced."""
    latest = membership.get(identity.name)
    return latest if latest is not None and latest.peer == identity else None


def is_present(identity: Peer, membership: MembershipView) -> bool:
    """Whether another member with exactly this identity seems to run."""
    member = as_identity(identity, membership)
    return member is not None and member.present


def reachable(me: Peer, membership: MembershipView) -> frozenset[Peer]:
    """This daemon, and all members that seem to run."""
    return frozenset((me, *(member.peer for member in membership.alive())))


def display_name(identity: Peer, membership: MembershipView) -> str:
    """The name of a member for operators; `name#incarnation` if the name has a newer identity."""
    latest = membership.get(identity.name)
    return str(identity) if latest is not None and latest.peer > identity else identity.name
