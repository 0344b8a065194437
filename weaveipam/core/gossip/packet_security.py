"""
Reports rejected packets, and tracks which encryption key each member sends with.

The encryption itself is in `seal`, and the replay protection is in `replay`. A *notice* is a small
unencrypted datagram that tells a peer that its packet could not be decrypted.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from weaveipam.core.gossip.seal import RejectedPacketError, Seal, notice
from weaveipam.core.protocol.effects import Channel, Effect, HangUp, Level, Notify, Report, Send
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.notifications import KeyMismatch
from weaveipam.core.protocol.requests.settings import Keyring, KeyView
from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import PeerError

NOTICE_INTERVAL_S: Final = 1.0
"""
The minimum seconds between two notices to the senders of packets that could not be decrypted.

A notice makes the problem appear in the log of the daemon that has the wrong key. Notices are rate-limited
because source addresses can be forged.
"""
WARNING_INTERVAL_S: Final = 60.0
"""
The minimum seconds between two warnings of one kind. Packets in between are counted and logged as `debug`.
"""
_KEY_MISMATCH_EVENTS: Final = frozenset({"unsealed-packet", "unknown-key"})
"""The events that a legitimate daemon causes if its keys differ from this daemon's."""


def is_key_mismatch(error: PeerError) -> bool:
    """Returns whether a packet was rejected because its sender has other keys, or reports that it has."""
    return isinstance(error, RejectedPacketError) and error.event in {
        *_KEY_MISMATCH_EVENTS,
        "refused-by-peer",
    }


class PacketSecurity(Seal):
    """A `Seal` that also reports rejected packets and tracks key rotations. It takes the same arguments."""

    def __init__(self, ring: KeyRing, session: bytes) -> None:
        super().__init__(ring, session)
        self._notice_at = -math.inf
        self.last_notice = ""
        """A description of the last notice from a peer, or empty if there was none. It may be forged."""
        self._next_warning_at: dict[str, float] = {}
        """For each event, when the next warning may be logged."""
        self._other_key_ids: dict[str, str] = {}
        """The key ID that each member last sent with, by name, unless it is this daemon's sending key."""

    @property
    def sealed(self) -> bool:
        """Whether all packets must be encrypted, in both directions."""
        return all(key.secret for key in self.ring.keys)

    def reject(
        self, error: PeerError, source: Endpoint, now: float, *, may_respond: bool = True
    ) -> tuple[Effect, ...]:
        """
        Returns the effects for a packet that could not be decrypted or decoded.

        They log the error and close the connection. If the keys differ, they also notify the daemon, and
        send a notice to the peer if `may_respond` is true and the rate limit allows it.
        """
        event = error.event if isinstance(error, RejectedPacketError) else "bad-packet"
        report = Report(self._level(event, now), event, (("source", str(source)), ("why", str(error))))
        if not is_key_mismatch(error):
            return report, HangUp(source)
        if event == "refused-by-peer":
            self.last_notice = f"{source}: {error}"
        effects = report, Notify(KeyMismatch()), HangUp(source)
        if event not in _KEY_MISMATCH_EVENTS or not may_respond or now < self._notice_at:
            return effects
        self._notice_at = now + NOTICE_INTERVAL_S
        return *effects, Send(source, notice(self.ring), Channel.DATAGRAM)

    def _level(self, event: str, now: float) -> Level:
        """
        Returns the log level for an event, which is `DEBUG` for repeats so that a flood cannot fill the log.

        Replayed packets are never a warning, because networks routinely duplicate packets.
        """
        if event == "replayed-packet" or now < self._next_warning_at.get(event, -math.inf):
            return Level.DEBUG
        self._next_warning_at[event] = now + WARNING_INTERVAL_S
        return Level.WARNING

    def heard(self, member: str, key: Key) -> None:
        """Records that a member has sent a packet with this key."""
        used = self.ring.used
        if key is not used and key != used:
            self._other_key_ids[member] = key.id
        elif self._other_key_ids:
            self._other_key_ids.pop(member, None)

    def change(self, ring: KeyRing, members: Iterable[str]) -> list[Report]:
        """
        Replaces the key ring. Returns a report if it differs from the current one.

        Args:
            ring: The new keys.
            members: The names of all members. They may continue to use the old key for a while.
        """
        if ring == self.ring:
            return []
        before = self.ring.used
        self.use(ring)
        if ring.used != before:
            self.last_notice = ""
            self._other_key_ids = dict.fromkeys(members, before.id) | self._other_key_ids
            self._other_key_ids = {
                name: key_id for name, key_id in self._other_key_ids.items() if key_id != ring.used.id
            }
        return [Report.info("keyring-changed", keys=",".join(key.id for key in ring.keys))]

    def show(self, members: Iterable[str]) -> Keyring:
        """
        Returns the keys, each with those of `members` that last sent with it.

        A member whose key is not in the key ring is not listed.
        """
        sorted_members = sorted(members)
        views = []
        for key in self.ring.keys:
            names = tuple(name for name in sorted_members if self._other_key_ids.get(name) == key.id)
            views.append(KeyView(key.id, key is self.ring.used, names))
        return Keyring(tuple(views))
