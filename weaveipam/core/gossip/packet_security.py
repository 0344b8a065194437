"""
Reports refused packets, and tracks which member sends with which key.

`seal` encrypts, and `replay` recognises repeated packets.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from weaveipam.core.gossip.seal import Seal, UnopenedError, notice
from weaveipam.core.protocol.effects import Channel, Effect, HangUp, Level, Notify, Report, Send
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.notifications import OtherKeyMet
from weaveipam.core.protocol.requests.settings import Keyring, KeyView
from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import PeerError

NOTICE_INTERVAL_S: Final = 1.0
"""
Seconds between two notices to senders of packets that could not be opened.

A notice puts the problem into the log of a daemon with the wrong key. Sources can be forged, so notices must
be few.
"""
LOUD_INTERVAL_S: Final = 60.0
"""Seconds between two warnings about one kind of packet. Others are counted, and logged at level `debug`."""
_MISFIT: Final = frozenset({"unsealed-packet", "unknown-key"})
"""Events that a correct daemon with other keys causes."""


class PacketSecurity(Seal):
    """
    A `Seal` that also reports refused packets.

    Args:
        ring: As of `Seal`.
        session: As of `Seal`.
    """

    def __init__(self, ring: KeyRing, session: bytes) -> None:
        super().__init__(ring, session)
        self._notice_at = -math.inf
        self.told = ""
        """The last notice of a peer, as a sentence. Empty: none. It may be forged."""
        self._loud_at: dict[str, float] = {}
        """When the next warning about each kind of packet is allowed."""
        self._others: dict[str, str] = {}
        """By member: the id of the key that it last sent with, if that is not the one in use."""

    @property
    def sealed(self) -> bool:
        """Whether all packets must be encrypted, sent and received ones."""
        return not any(not key.secret for key in self.ring.keys)

    def refused(self, error: PeerError, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """The effects for a packet that could not be opened or decoded: report, hang up, maybe a notice."""
        event = error.event if isinstance(error, UnopenedError) else "bad-packet"
        report = Report(self._level(event, now), event, (("source", str(source)), ("why", str(error))))
        if event == "refused-by-peer":
            self.told = f"{source}: {error}"
        elif event not in _MISFIT:
            return report, HangUp(source)
        effects = report, Notify(OtherKeyMet()), HangUp(source)
        if event not in _MISFIT or now < self._notice_at:
            return effects
        self._notice_at = now + NOTICE_INTERVAL_S
        return *effects, Send(source, notice(self.ring), Channel.DATAGRAM)

    def _level(self, event: str, now: float) -> Level:
        """Networks duplicate packets, which is normal. Of everything else a flood must not fill the log."""
        if event == "replayed-packet" or now < self._loud_at.get(event, -math.inf):
            return Level.DEBUG
        self._loud_at[event] = now + LOUD_INTERVAL_S
        return Level.WARNING

    def heard(self, member: str, key: Key) -> None:
        """Note that a member has sent a packet with this key."""
        used = self.ring.used
        if key is not used and key != used:
            self._others[member] = key.id
        elif self._others:
            self._others.pop(member, None)

    def change(self, ring: KeyRing, members: Iterable[str]) -> list[Report]:
        """
        Use other keys from now on. Returns a report if they differ from the present ones.

        Args:
            ring: The new keys.
            members: Names of all members. They may go on with the old key for a while.
        """
        if ring == self.ring:
            return []
        before = self.ring.used
        self.use(ring)
        if ring.used != before:
            self._others = dict.fromkeys(members, before.id) | self._others
            self._others = {name: key_id for name, key_id in self._others.items() if key_id != ring.used.id}
        return [Report.info("keyring-changed", keys=",".join(key.id for key in ring.keys))]

    def show(self, members: Iterable[str]) -> Keyring:
        """
        The keys, and which of these members last sent with each.

        A member whose key is not in the ring is not listed.
        """
        present = sorted(members)
        views = []
        for key in self.ring.keys:
            names = tuple(name for name in present if self._others.get(name) == key.id)
            views.append(KeyView(key.id, key is self.ring.used, names))
        return Keyring(tuple(views))
