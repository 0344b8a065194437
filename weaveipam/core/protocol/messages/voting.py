"""
Messages that admit new members, and decide something together (Paxos).

`weaveipam.core.decisions` sends and answers them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Annotated, ClassVar, NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.decisions import Ballot, ClusterConfig, Command, NameRecord, RingRanges, Vote
from weaveipam.core.protocol.marks import Mark, Since
from weaveipam.core.protocol.values import RingId, RingRuns, inside


@dataclass(frozen=True, slots=True)
class AdmissionRequest:
    """
    A new daemon asks each elector to put it on the roster.

    The elector answers with an `AdmissionVote`, or with a `ConfigShare` if the daemon lacks decisions. While
    a decision is being made it may not answer, and the daemon asks again. The daemon may own addresses once
    a majority of the electors has it on the roster.
    """

    number: int
    """Decisions that the new daemon knows."""
    earlier: Peer | None = None
    """
    The identity that last left from the same disk.

    It may have been an elector, and not all members know yet that it left.
    """
    knows_absences: bool = False
    """
    Whether the new daemon's configuration has `absent`. Otherwise a decision must end all marks first.

    It has no `Since`, because the first packet to an elector is written in the previous wire version.
    """


@dataclass(frozen=True, slots=True)
class AdmissionVote:
    """Answers `AdmissionRequest`: the daemon is on the sender's roster, on stable storage."""

    number: int
    """As in `AdmissionRequest`."""
    newcomer: Peer
    """The identity that was admitted. Any other identity ignores the vote."""


@dataclass(frozen=True, slots=True)
class Candidacy:
    """Tells how well the sender suits as an elector."""

    SINCE: ClassVar[int] = 4

    zone: str = ""
    """The members of a zone may fail together. Empty: it is not known."""
    control_plane: bool = False
    """Whether its node belongs to the control plane of Kubernetes, and so is likely to stay."""
    leaving: bool = False
    """Whether its host will be gone soon."""
    may_stay: bool = False
    """With `leaving`: whether its host is only cordoned, so that it serves if too few others can."""
    obeys_absences: bool = field(default=False, compare=False)
    """Whether it runs a release that transfers nothing to members that are marked as absent."""


@dataclass(frozen=True, slots=True)
class CandidacyQuery:
    """Asks for the receiver's `Candidacy`."""

    SINCE: ClassVar[int] = 4

    leaves: bool = False
    """Whether a client has said that the receiver's host will be gone soon. It then tells the electors."""


@dataclass(frozen=True, slots=True)
class Prepare:
    """
    Asks for a promise to take part in this ballot, and in none before it.

    `Promise` or `Declined` answers it.

    Source: Lamport, "Paxos Made Simple" (2001), section 2.2, phase 1. The rules for fenced members are our
    own.
    """

    number: int
    """The number of the decision to be made."""
    ballot: Ballot
    fenced: tuple[Peer, ...]
    """Members that are being removed; sorted. Those in `ClusterConfig.closed` count too."""
    asked: int
    """
    How often the proposer has sent this ballot.

    It sends it again when it learns of more addresses to ask about.
    """
    spans: tuple[RingRanges, ...]
    """Addresses of fenced members, as far as the proposer knows; by ring."""
    digest: int
    """64 bits over what the proposer knows of these addresses, and of all statements by fenced members."""
    forced: tuple[Peer, ...] = ()
    """Fenced members that an operator removes although they were heard from recently; sorted."""
    vacates: tuple[RingRanges, ...] = ()
    """Addresses that will belong to no pool. No member allocates any of them until the decision."""
    names: bool = False
    """Whether to list the names in use, and to store and use no new ones until the decision."""
    follows: Annotated[int, Since(4)] = 0
    """The digest of the proposer's configuration. A member with another one does not promise. 0: not told."""
    fetches: Annotated[bool, Since(4)] = False
    """Whether the proposer can fetch the names in pages. COMPAT(0.4.0, running): only it reads this."""


@dataclass(frozen=True, slots=True)
class AddressUse:
    """An address that a key uses."""

    key: str
    ring: RingId
    range: Range

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class Promise:
    """Answers `Prepare`: the sender takes part. The promise holds even if this message is lost."""

    number: int
    ballot: Ballot
    asked: int
    """As in `Prepare`."""
    same: bool
    """Whether the sender has the digest of `Prepare` too. Then `statements` is empty."""
    statements: tuple[RingRuns, ...]
    """
    All that the sender knows of the addresses in `Prepare`, and of those that fenced members own or made
    statements about.
    """
    vote: Vote | None
    """The proposal that the sender has accepted for this decision before."""
    roster: tuple[Peer, ...]
    """Members that the sender has admitted, if it is an elector; sorted."""
    uses: tuple[AddressUse, ...] = ()
    """Addresses to be vacated that are in use at the sender. Only the first ones."""
    foreign_uses: tuple[RingRanges, ...] = ()
    """Addresses in `Prepare` that keys at the sender use, though others own them."""
    owned: tuple[RingRanges, ...] = ()
    """Addresses to be vacated that the sender owns. It keeps them until it knows the decision."""
    heard: tuple[Peer, ...] = ()
    """Fenced members that the sender has just heard from, so that their addresses must not be taken yet."""
    names: tuple[NameRecord, ...] = ()
    """If asked for: the names that the sender stores as an elector, and those that it uses."""
    ended: Annotated[tuple[NameRecord, ...], Since(4)] = ()
    """With `names`: the ends of names that the sender has stored since its last list."""
    listed: Annotated[int, Since(4)] = 0
    """With `names`: the number of the decision for which a ballot gave it that list. 0: it has none."""
    candidacy: Annotated[Candidacy | None, Since(4)] = None
    """That of the sender."""
    fetches: Annotated[bool, Since(4)] = False
    """Whether the sender can fetch names in pages. COMPAT(0.4.0, running): only it reads this."""
    offer: Annotated[int, Since(4), Mark.NEEDED] = 0
    """If not 0, `names` and `ended` must be fetched with this number."""


class Objection(IntEnum):
    """Why a member takes no part in a ballot."""

    DECIDED = 1
    """The decision has been made. `ClusterConfig` follows."""
    UNKNOWN = 2
    """The member lacks the decision before."""
    BALLOT = 3
    """The member has promised a higher ballot."""
    CLOSED = 4
    """The member knows of others that are fenced."""
    HEARD = 5
    """The member has heard from a fenced member recently."""
    ROSTER_GREW = 6
    """
    The member has admitted another one since its promise.

    The proposer must ask again, the new member too.
    """


@dataclass(frozen=True, slots=True)
class Declined:
    """Answers `Prepare` or `Accept`: the sender takes no part."""

    number: int
    ballot: Ballot
    """As in the message that it answers."""
    why: Objection
    promised: Ballot | None
    """The ballot that the sender has promised for this decision."""
    fenced: tuple[Peer, ...]
    """
    Members that the sender has promised to treat as fenced, sorted.

    For `HEARD`: members that it has heard from.
    """


@dataclass(frozen=True, slots=True)
class Accept:
    """Asks to accept this command (phase 2). `Accepted` or `Declined` answers it."""

    number: int
    ballot: Ballot
    command: Command
    roster: tuple[Peer, ...]
    """All members that any elector has admitted, sorted. Only sent to electors."""
    names: tuple[NameRecord, ...] = ()
    """All names in use, if the members were asked for them. Only sent to the next electors."""
    lists_names: Annotated[bool, Since(4)] = False
    """Whether `names` replaces the records of the receiver. Otherwise it adds to them."""
    offer: Annotated[int, Since(4), Mark.NEEDED] = 0
    """If not 0, `names` must be fetched with this number."""


@dataclass(frozen=True, slots=True)
class NamePageQuery:
    """Asks for a page of the names of a `Promise` or an `Accept`."""

    SINCE: ClassVar[int] = 4

    offer: int
    index: int
    """From 0."""


@dataclass(frozen=True, slots=True)
class NamePage:
    """Answers `NamePageQuery`."""

    SINCE: ClassVar[int] = 4

    offer: int
    index: int
    names: tuple[NameRecord, ...]
    ended: tuple[NameRecord, ...]
    is_last: bool


@dataclass(frozen=True, slots=True)
class Listing:
    """Tells that the pages of a ballot are on their way, so that the receiver begins no other ballot."""

    SINCE: ClassVar[int] = 4

    number: int
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Accepted:
    """Answers `Accept`: the command is on the sender's stable storage."""

    number: int
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Decided:
    """The decision with this number has been made."""

    number: int
    ballot: Ballot | None = None
    """The ballot that made it. Only its proposer tells it."""


class DecisionDigest(NamedTuple):
    """The digest of the configuration after a decision."""

    number: int
    digest: int


@dataclass(frozen=True, slots=True)
class ConfigShare:
    """The result of all decisions so far, for a daemon that lacks some of them."""

    config: ClusterConfig
    history: Annotated[tuple[DecisionDigest, ...], Since(4)] = ()
    """Of this configuration and the last ones before it, as far as the sender knows them."""


@dataclass(frozen=True, slots=True)
class ConfigSum:
    """Tells which configuration the sender has. It comes with `PresenceReply`, and with some acks."""

    SINCE: ClassVar[int] = 4

    number: int
    digest: int
    voted: bool
    """Whether the sender has accepted a proposal for the next decision."""


@dataclass(frozen=True, slots=True)
class RemovalNotice:
    """Tells a removed daemon that the members have removed it, or are about to."""

    removed: tuple[Peer, ...]
    """All removed and fenced members, the receiver among them; sorted."""


PageMessage: TypeAlias = NamePageQuery | NamePage | Listing
DecisionMessage: TypeAlias = (
    Prepare
    | Promise
    | Declined
    | Accept
    | Accepted
    | Decided
    | ConfigShare
    | RemovalNotice
    | AdmissionRequest
    | AdmissionVote
    | Candidacy
    | CandidacyQuery
    | PageMessage
)
