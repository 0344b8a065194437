"""Messages that spread and compare profiles, in which each member describes its host."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.limits import Between
from ring.ring import Peer

CONTENT_BYTES_MAX = 1 << 15
"""The size limit of one profile. A usual one has some 300 bytes."""


@dataclass(frozen=True, slots=True)
class Profile:
    """A member's description of its host. The higher version wins, and then the greater content."""

    peer: Peer
    version: int
    content: Annotated[bytes, Between(0, CONTENT_BYTES_MAX)]
    """Gossip does not read it. Empty: the member publishes nothing."""


@dataclass(frozen=True, slots=True)
class ProfileNews:
    """A profile that has just changed. The receiver passes it on."""

    profile: Profile


@dataclass(frozen=True, slots=True)
class ProfileSum:
    """Travels with each `Ack` of a daemon that knows any profiles."""

    fingerprint: int
    """Over the profiles of all members that are alive or suspect."""


@dataclass(frozen=True, slots=True)
class ProfileQuery:
    """Asks for each `Profile` in the parts of the table whose fingerprints differ."""

    fingerprints: tuple[int, ...]


ProfileMessage: TypeAlias = Profile | ProfileNews | ProfileSum | ProfileQuery
