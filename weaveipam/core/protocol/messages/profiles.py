"""
Messages that spread and compare profiles, in which each member describes its host.

`weaveipam.core.gossip.profiles` describes the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.limits import Between
from ring.ring import Peer

CONTENT_BYTES_MAX = 1 << 15
"""The maximum size of a profile. A typical profile has about 300 bytes."""


@dataclass(frozen=True, slots=True)
class Profile:
    """A member's description of its host. The higher version wins, and the content breaks ties."""

    peer: Peer
    version: int
    content: Annotated[bytes, Between(0, CONTENT_BYTES_MAX)]
    """The description, which is opaque to gossip. It is empty if the member publishes nothing."""


@dataclass(frozen=True, slots=True)
class ProfileUpdate:
    """A profile that has just changed. The receiver forwards it to other members."""

    profile: Profile


@dataclass(frozen=True, slots=True)
class ProfileSummary:
    """A summary of the sender's profiles. It accompanies each `Ack` if the sender knows any profiles."""

    fingerprint: int
    """A digest of the profiles of all members that are alive or suspect."""


@dataclass(frozen=True, slots=True)
class ProfileQuery:
    """Requests the profiles in those parts of the profile table whose fingerprints differ."""

    fingerprints: tuple[int, ...]
    """The sender's fingerprint for each part."""


ProfileMessage: TypeAlias = Profile | ProfileUpdate | ProfileSummary | ProfileQuery
