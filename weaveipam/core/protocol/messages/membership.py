"""Failure detection (SWIM, Lifeguard), and rumours about members."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.address import Family
from ring.limits import NAME_BYTES_MAX, Between
from ring.ring import Peer
from weaveipam.core.protocol.values import Endpoint, MemberState


@dataclass(frozen=True, slots=True)
class FreeHint:
    """Roughly how much of a pool its sender could give away. It may be out of date."""

    pool: str
    family: Family
    bucket: Annotated[int, Between(0, 129)]
    """0: nothing is free.  n: at least 2^(n-1) addresses are."""


@dataclass(frozen=True, slots=True)
class Ping:
    """
    Checks that a member is alive.

    Each probe round pings one member, which answers with `Ack` (SWIM, section 3.1).
    """

    probe: int
    """The number of the probe, chosen by the sender."""
    target: Peer
    """
    The identity that is pinged.

    A daemon with another identity at this endpoint answers with its own rumour.
    """
    fingerprint: int
    """
    64 bits over all shared state that the sender knows.

    If they differ from the receiver's, anti-entropy starts.
    """
    hints: tuple[FreeHint, ...] = ()
    stream: bool = False
    """Whether the ping came by stream. The ack then does too, as datagrams may be what fails."""


@dataclass(frozen=True, slots=True)
class Ack:
    """Answers `Ping`, or relays the answer to a `PingRequest`."""

    probe: int
    subject: Peer | None
    """The member that is alive. None: the sender."""
    fingerprint: int
    """As in `Ping`, for the subject."""
    hints: tuple[FreeHint, ...] = ()


@dataclass(frozen=True, slots=True)
class PingRequest:
    """Asks a helper to ping the target and to relay its ack (SWIM, section 3.1: indirect probes)."""

    probe: int
    target: Peer
    endpoint: Endpoint


@dataclass(frozen=True, slots=True)
class Nack:
    """Answers a `PingRequest` without an ack so far: the helper is alive (Lifeguard, section IV-A)."""

    probe: int
    """The number of the `PingRequest`."""


@dataclass(frozen=True, slots=True)
class Rumour:
    """
    The state of a member.

    It travels on other packets until enough members know it (SWIM, section 4.1).
    """

    peer: Peer
    endpoint: Endpoint
    state: MemberState
    refutation: int
    """How often the member has refuted a suspicion. SWIM calls this the incarnation number."""
    accuser: Annotated[str, Between(0, NAME_BYTES_MAX)] = ""
    """The name of the member that suspects this one, so that accusers can be counted. Empty: not told."""


ProbeMessage: TypeAlias = Ping | Ack | PingRequest | Nack
MembershipMessage: TypeAlias = ProbeMessage | Rumour
