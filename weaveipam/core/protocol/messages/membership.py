"""Messages for failure detection and membership, which follow SWIM with the Lifeguard extensions."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.address import Family
from ring.limits import NAME_BYTES_MAX, Between
from ring.ring import Peer
from weaveipam.core.protocol.values import Endpoint, MemberState


@dataclass(frozen=True, slots=True)
class FreeHint:
    """An estimate of how many addresses of a pool the sender could donate. It may be out of date."""

    pool: str
    family: Family
    bucket: Annotated[int, Between(0, 129)]
    """0 if nothing is free. A value n > 0 means that at least 2^(n-1) addresses are free."""


@dataclass(frozen=True, slots=True)
class Ping:
    """
    Checks that a member is alive. The response is an `Ack`.

    Each probe round pings one member (SWIM, section 3.1).
    """

    probe: int
    """The probe's sequence number, which the sender chooses."""
    target: Peer
    """
    The identity to ping.

    If the daemon at the endpoint has another identity, it responds with a rumour about itself.
    """
    fingerprint: int
    """
    A 64-bit digest of the sender's shared state.

    If the receiver's fingerprint differs, the receiver starts anti-entropy.
    """
    hints: tuple[FreeHint, ...] = ()
    stream: bool = False
    """Whether the ping was sent over TCP. If so, the ack uses TCP too, because UDP may be blocked."""
    counter: int | None = None
    """The sender's rollback counter, if it is serving. A witness that has a higher one tells the sender."""


@dataclass(frozen=True, slots=True)
class Ack:
    """The response to a `Ping`. A helper also relays it in response to a `PingRequest`."""

    probe: int
    subject: Peer | None
    """The member that is alive, or None if that is the sender."""
    fingerprint: int
    """The subject's fingerprint. See `Ping.fingerprint`."""
    hints: tuple[FreeHint, ...] = ()


@dataclass(frozen=True, slots=True)
class PingRequest:
    """Asks a helper to ping the target and relay its ack. This is an indirect probe (SWIM, section 3.1)."""

    probe: int
    target: Peer
    endpoint: Endpoint


@dataclass(frozen=True, slots=True)
class Nack:
    """Reports that a helper is alive, but has no ack for a `PingRequest` yet (Lifeguard, section IV-A)."""

    probe: int
    """The `probe` of the `PingRequest`."""


@dataclass(frozen=True, slots=True)
class Rumour:
    """
    An update about the state of a member.

    Rumours are piggybacked on other packets until enough members know them (SWIM, section 4.1).
    """

    peer: Peer
    endpoint: Endpoint
    state: MemberState
    refutation: int
    """How often the member has refuted a suspicion. SWIM calls this the incarnation number."""
    accuser: Annotated[str, Between(0, NAME_BYTES_MAX)] = ""
    """The name of the member that raised the suspicion, so that accusers can be counted. Empty if unknown."""


ProbeMessage: TypeAlias = Ping | Ack | PingRequest | Nack
MembershipMessage: TypeAlias = ProbeMessage | Rumour
