"""
Disseminates *profiles*: small values in which each member describes its host.

A profile is opaque to gossip, and only its own member changes it. `weaveipam.core.protocol.node_profile`
defines the content.

A change is pushed immediately, and members pull whatever the pushes have missed. Each ack carries a
fingerprint of all profiles, and a prober whose fingerprint differs requests the *parts* (hash buckets) of the
table that differ. The traffic of an idle cluster therefore does not depend on the profiles.

Profiles are not stored on disk. A restarted daemon learns its previous profile from the other members, and
publishes the new one with a higher version.
"""

from __future__ import annotations

import math
from collections import deque
from hashlib import blake2b
from itertools import islice
from random import Random
from typing import NamedTuple, assert_never
from zlib import crc32

from ring.ring import Peer
from weaveipam.core.gossip.members import Members
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.profiles import (
    Profile,
    ProfileMessage,
    ProfileQuery,
    ProfileSummary,
    ProfileUpdate,
)

PARTS = 64
"""The number of hash buckets in the profile table. With 5,000 members, each has about 25 kB."""
OWN_FAN_OUT = 8
"""How many members are notified directly when this daemon's profile changes."""
PUSHES_MAX = 16
"""The most profiles of other members to forward per probe interval. Beyond that, pulling is cheaper."""
RESPONSE_BYTES_MAX = 1 << 18
"""The most bytes of profiles to send in response to queries per probe interval."""
VERSION_MAX = 1 << 48
"""The highest version that is accepted, so that a bad version cannot make the next too large to encode."""
_FINGERPRINT_MODULUS = 1 << 32
_ENTRY_BYTES = 32
"""Roughly how many bytes a profile adds to a packet, in addition to its content."""


class _Entry(NamedTuple):
    """A stored profile, with its hash bucket and its fingerprint."""

    profile: Profile
    part: int
    fingerprint: int


class Profiles:
    """The profiles that one daemon knows. The argument `now` is in seconds on the monotonic clock."""

    def __init__(self, members: Members, settings: GossipSettings, rng: Random) -> None:
        self._members = members
        self._settings = settings
        self._rng = rng
        self._entries: dict[str, _Entry] = {}
        self._own_content: bytes | None = None
        """The content that this process has published. While it is None, the previous profile stays."""
        self._part_fingerprints: tuple[int, ...] | None = None
        """The cached fingerprint of each part, or None if the table has changed since they were computed."""
        self.revision = 0
        """A counter that changes whenever a profile or the state of a member changes."""
        self._changed: deque[str | None] = deque(maxlen=256)
        """The member that each of the latest revisions has changed, or None if that is not known."""
        self._quota_reset_at = -math.inf
        """When the counters for `PUSHES_MAX` and `RESPONSE_BYTES_MAX` are reset next."""
        self._pushes = self._response_bytes = 0

    def of(self, peer: Peer) -> bytes:
        """Returns the profile content of an identity, even a dead one, or empty bytes if it is unknown."""
        entry = self._entries.get(peer.name)
        return entry.profile.content if entry is not None and entry.profile.peer == peer else b""

    def members_changed(self, name: str | None = None) -> None:
        """
        Invalidates the fingerprints. Call it when a member has joined, gone, or changed its identity.

        `name` is the member that has changed, or None if members were deleted from the table.
        """
        self._part_fingerprints = None
        self.revision += 1
        self._changed.append(name)

    def changed_since(self, revision: int) -> set[str] | None:
        """Returns the members whose profile or entry has changed since a `revision`, or None if unknown."""
        count = self.revision - revision
        if not 0 <= count <= len(self._changed):
            return None
        names = [*islice(reversed(self._changed), count)]
        return None if None in names else set(filter(None, names))

    def publish(self, content: bytes) -> list[SendMessage]:
        """Replaces this daemon's profile, and returns the messages that announce the change."""
        is_first, self._own_content = self._own_content is None, content
        me = self._members.me.peer
        sends = [] if content == self.of(me) else self._replace(me, content)
        if is_first:  # fetch the other profiles now, instead of waiting for the next ack
            query = ProfileQuery(self._fingerprints())
            sends += [SendMessage(member.endpoint, query) for member in self._members.sample(self._rng, 1)]
        return sends

    def summary(self, header: Header) -> list[SendMessage]:
        """Returns the `ProfileSummary` to send with an ack, or nothing if no profiles are known."""
        return (
            [SendMessage(header.endpoint, ProfileSummary(self._total_fingerprint()))] if self._entries else []
        )

    def receive(self, header: Header, message: ProfileMessage, now: float) -> list[SendMessage]:
        """Handles a profile message from another member."""
        if now >= self._quota_reset_at:
            self._quota_reset_at = now + self._settings.probe_interval_s
            self._pushes = self._response_bytes = 0
        match message:
            case Profile():
                return self._learn(message, is_pushed=False)
            case ProfileUpdate():
                return self._learn(message.profile, is_pushed=True)
            case ProfileSummary():
                is_same = message.fingerprint == self._total_fingerprint()
                return [] if is_same else [SendMessage(header.endpoint, ProfileQuery(self._fingerprints()))]
            case ProfileQuery():
                return [
                    SendMessage(header.endpoint, profile) for profile in self._differing_profiles(message)
                ]
            case _:
                assert_never(message)

    def _learn(self, profile: Profile, *, is_pushed: bool) -> list[SendMessage]:
        """Stores a profile if it is newer, and forwards it if it was pushed (`is_pushed`)."""
        member, stored = self._members.get(profile.peer.name), self._profile_of(profile.peer)
        is_newer = (profile.version, profile.content) > (stored.version, stored.content)
        if member is None or member.peer != profile.peer or not is_newer or profile.version > VERSION_MAX:
            return []
        self._store(profile)
        # A profile from an earlier process of this daemon must be overridden with a higher version.
        if (
            member is self._members.me
            and self._own_content is not None
            and self._own_content != profile.content
        ):
            return self._replace(profile.peer, self._own_content)
        if not is_pushed or self._pushes >= PUSHES_MAX:
            return []
        self._pushes += 1
        return self._push(profile, self._settings.fan_out)

    def _profile_of(self, peer: Peer) -> Profile:
        entry = self._entries.get(peer.name)
        return entry.profile if entry is not None and entry.profile.peer == peer else Profile(peer, 0, b"")

    def _replace(self, peer: Peer, content: bytes) -> list[SendMessage]:
        profile = Profile(peer, self._profile_of(peer).version + 1, content)
        self._store(profile)
        return self._push(profile, OWN_FAN_OUT)

    def _push(self, profile: Profile, count: int) -> list[SendMessage]:
        news = ProfileUpdate(profile)
        return [SendMessage(member.endpoint, news) for member in self._members.sample(self._rng, count)]

    def _store(self, profile: Profile) -> None:
        text = f"{profile.peer} {profile.version} ".encode() + profile.content
        fingerprint = int.from_bytes(blake2b(text, digest_size=4).digest(), "big")
        name = profile.peer.name
        self._entries[name] = _Entry(profile, crc32(name.encode()) % PARTS, fingerprint)
        self._part_fingerprints = None
        self.revision += 1
        self._changed.append(name)

    def _present_entries(self) -> list[_Entry]:
        """Returns the entries of live or suspect members, and deletes those of unknown identities."""
        present = []
        for name, entry in list(self._entries.items()):
            member = self._members.get(name)
            if member is None or member.peer != entry.profile.peer:
                del self._entries[name]
            elif member.present:
                present.append(entry)
        return present

    def _fingerprints(self) -> tuple[int, ...]:
        if self._part_fingerprints is None:
            sums = [0] * PARTS
            for entry in self._present_entries():
                sums[entry.part] += entry.fingerprint
            self._part_fingerprints = tuple(total % _FINGERPRINT_MODULUS for total in sums)
        return self._part_fingerprints

    def _total_fingerprint(self) -> int:
        return sum(self._fingerprints()) % _FINGERPRINT_MODULUS

    def _differing_profiles(self, query: ProfileQuery) -> list[Profile]:
        """
        Returns the profiles in the parts whose fingerprints differ from the query's.

        It starts at a random part, so that every part gets its turn even if responses are truncated.
        """
        if len(query.fingerprints) != PARTS or self._response_bytes >= RESPONSE_BYTES_MAX:
            return []
        own, first = self._fingerprints(), self._rng.randrange(PARTS)
        entries = [
            entry for entry in self._present_entries() if own[entry.part] != query.fingerprints[entry.part]
        ]
        profiles = []
        for entry in sorted(entries, key=lambda entry: (entry.part - first) % PARTS):
            if self._response_bytes >= RESPONSE_BYTES_MAX:
                break
            self._response_bytes += _ENTRY_BYTES + len(entry.profile.content)
            profiles.append(entry.profile)
        return profiles
