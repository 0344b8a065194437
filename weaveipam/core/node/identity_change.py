"""
Replaces the identity of a daemon that has left, has been removed, or has an outdated store.

An identity is the daemon's name plus an incarnation number. The new identity owns no addresses, so the
records that belong to the old one, such as its grants and votes, are deleted. Allocations are kept.
"""

from __future__ import annotations

import math
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.forming import new_identity
from weaveipam.core.gossip.packet_security import PacketSecurity
from weaveipam.core.protocol.effects import Effect, Persist, Reply, Report, Restart, Stop, TakeNewIdentity
from weaveipam.core.protocol.records import Left, RecordKey
from weaveipam.core.requests.address_manager import AddressManager


class IdentityChange:
    """
    The component that writes a new identity to the store.

    Args:
        me: The current identity.
        manager: Lists the address-related records that belong to the current identity.
        decisions: Lists the consensus records that belong to the current identity.
        security: Holds the encryption keys, which the next identity keeps.
        rng: Makes the next identity differ from the one that a copy of this disk would choose.
        stays_out: Whether the daemon keeps running after it has left, instead of exiting.
        machine: The value of `Identity.machine`, which the next identity keeps.
    """

    def __init__(
        self,
        me: Peer,
        manager: AddressManager,
        decisions: DecisionMember,
        security: PacketSecurity,
        rng: Random,
        *,
        stays_out: bool,
        machine: str | None,
    ) -> None:
        self._me = me
        self._manager = manager
        self._decisions = decisions
        self._security = security
        self._rng = rng
        self._stays_out = stays_out
        self._machine = machine
        self.has_left = False
        """
        Whether the store already belongs to the next identity. If so, the current one must not write to it.
        """

    def leave(self) -> Persist:
        """
        Returns the write that hands the store over to the next identity.

        From then on, the current identity only announces that it has left.
        """
        self.has_left = True
        identity = new_identity.next_identity((self._me,), self._rng)
        left = Left(self._me, stays_out=self._stays_out)
        return new_identity.take_identity(identity, self._records(), (left,), self._machine)

    def end(self, why: TakeNewIdentity | Stop) -> tuple[Effect, ...]:
        """Stops this node. With `TakeNewIdentity`, the daemon restarts as an identity that owns nothing."""
        if isinstance(why, Stop):
            return (Restart(self._security.ring) if self._stays_out else why,)
        identities = (self._me,) if why.later is None else (self._me, why.later)
        identity = new_identity.next_identity(identities, self._rng)
        name_keys = frozenset(self._manager.local.names.keys() if why.keeps_names else ())
        records = [key for key in self._records() if key not in name_keys]
        returned_records, reports = self._manager.donor.cancel_grants()
        return (
            *self._manager.allocator.replies.refuse_all(new_identity.NEW_IDENTITY_DETAIL),
            *(step for step in self._manager.name_releases.wake(math.inf) if isinstance(step, Reply)),
            new_identity.take_identity(identity, records, returned_records, self._machine),
            *reports,
            Report.error("next-life", was=str(self._me), life=str(identity), why=why.why),
            Restart(self._security.ring),
        )

    def _records(self) -> tuple[RecordKey, ...]:
        """Returns the keys of the records that the next identity must not inherit."""
        return (*self._manager.identity_records(), *self._decisions.acceptor.state.identity_keys())
