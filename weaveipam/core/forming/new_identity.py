"""
Detects that a daemon needs a new identity, and creates one.

An *identity* is the daemon's name plus an incarnation number, and addresses are owned by identities. A daemon
needs a new one if it was removed, if its disk was rolled back, or if another daemon runs with a copy of its
disk, because other members may own its addresses by now.

The new identity initially owns no addresses. The daemon keeps everything that does not depend on the old
identity: its cluster, its copy of the *ring* (the replicated map from addresses to owners), and its
allocations, so that pods keep their addresses.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from ring.ring import Peer, Run
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Identity, Record, RecordKey
from weaveipam.core.state.rings import RingChange

INCARNATION_RANDOM_BITS = 20
"""
The number of random bits that follow the milliseconds in an incarnation number.

They distinguish identities that are created in the same millisecond.
"""

NEW_IDENTITY_DETAIL = "this daemon is taking a new identity; try again in a moment"
"""The message with which client requests are rejected while the identity changes."""


def find_lost_statement(me: Peer, change: RingChange) -> Run | None:
    """
    Returns a ring entry that this identity once wrote but no longer has, or None if there is none.

    Each ring entry, or *statement*, assigns a range to an owner, and records its author and a version. An
    author persists a statement before sending it, so learning one's own statement from a peer proves that the
    disk was rolled back.

    Args:
        me: This daemon's identity.
        change: The result of merging a peer's statements into the local ring.
    """
    # Ignore statements with epoch 0. They are written on the owner's behalf when the cluster is formed or
    # when a decision reassigns addresses, so the owner may legitimately learn of them from a peer.
    own = (run for run in change.won if run.author == me and run.token.epoch > 0)
    # A different statement with the same version means that this identity has used the version twice.
    conflicting = (
        conflict.theirs
        for conflict in change.conflicts
        if conflict.mine.author == conflict.theirs.author == me
    )
    return next(own, None) or next(conflicting, None)


def next_identity(identities: Iterable[Peer], rng: Random) -> Peer:
    """
    Returns a new identity that is later than all `identities`, which must not be empty.

    The result does not depend on the clock, which may have been set back too. It has random bits, because two
    daemons with copies of one disk may take new identities at the same time.
    """
    latest = max(identities)
    # Advance the millisecond part by at least one.
    return Peer(
        latest.name,
        latest.incarnation + (1 << INCARNATION_RANDOM_BITS) + rng.getrandbits(INCARNATION_RANDOM_BITS),
    )


def take_identity(
    identity: Peer, forgotten: Iterable[RecordKey], kept: Iterable[Record] = (), machine: str | None = None
) -> Persist:
    """
    Returns the write that assigns the store to a new identity.

    The write is atomic, so a crash leaves either the old identity or the new one.

    Args:
        identity: The new identity.
        forgotten: The keys of the records that belong to the old identity, such as grants and cooldowns.
        kept: Records that replace some of the deleted records.
        machine: A hash of the host's machine ID, or None if the host has none.
    """
    return Persist((Identity(identity, machine), *kept), tuple(forgotten), Durability.HOST)
