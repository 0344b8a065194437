"""
Gives a daemon a new identity.

It must do so if it was removed, if its disk went back in time, or if another daemon runs with a copy of its
disk: others may own its addresses by now.  The new identity owns nothing at first.  It keeps what does not
depend on the old one: the cluster, the rings, and the allocations, so that pods keep their addresses.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from ring.ring import Peer, Run
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Identity, Record, RecordKey
from weaveipam.core.state.rings import RingChange

INCARNATION_RANDOM_BITS = 20
"""Random bits of an incarnation below its milliseconds: identities of the same millisecond still differ."""

NEW_IDENTITY_DETAIL = "this daemon is taking a new identity; try again in a moment"
"""The answer to clients meanwhile."""


def lost_statement(me: Peer, learned: RingChange) -> Run | None:
    """
    A statement that this identity made, and that its own ring does not have; None if there is none.

    An owner writes its statements to disk before it sends them, so a missing one proves that the disk went
    back in time.  Statements with epoch 0 do not count, as a new cluster or a decision makes them in its
    name.
    """
    own = (run for run in learned.won if run.author == me and run.token.epoch > 0)
    both = (
        conflict.theirs
        for conflict in learned.conflicts
        if conflict.mine.author == conflict.theirs.author == me
    )
    return next(own, None) or next(both, None)


def next_identity(identities: Iterable[Peer], rng: Random) -> Peer:
    """
    A later identity of the same daemon than all of these, of which there is at least one.

    It does not depend on the clock, which may have gone back too.  It has random bits, as two copies of one
    disk may do this at once.
    """
    latest = max(identities)
    return Peer(
        latest.name,
        latest.incarnation + (1 << INCARNATION_RANDOM_BITS) + rng.getrandbits(INCARNATION_RANDOM_BITS),
    )


def take_identity(
    identity: Peer, forgotten: Iterable[RecordKey], kept: Iterable[Record] = (), machine: str | None = None
) -> Persist:
    """
    The write that gives a disk to another identity.  A crash leaves either the old one or the new one.

    Args:
        identity: The new identity.
        forgotten: Keys of the records that belong to the old identity, such as grants and cooldown.
        kept: Records that replace some of them.
        machine: As in `Identity`.
    """
    return Persist((Identity(identity, machine), *kept), tuple(forgotten), Durability.HOST)
