"""
Messages that admit new members and make decisions with Paxos.

A proposer sends `Prepare` to collect a `Promise` from each member that it needs, then `Accept` to collect
`Accepted`, and finally announces `Decided`. `weaveipam.core.decisions` implements the protocol, and
docs/design/safety.md explains it.

This module uses the following terms:

- The *electors* are the voting members. Each elector has a *roster* of the members that it has admitted.
- A *fenced* member is being removed. The other members ignore it once they have promised.
- A *statement* is an entry of the ring, which assigns a range of addresses to an owner.
- An *absent* member has been marked as unreachable by a decision, so no addresses are transferred to it.
- A *name* is a sticky name or a cluster-wide key. The electors store a record for each name in use, and a
  tombstone for each released name (see `messages.names`). Some ballots collect all records, and deliver the
  complete list to the next electors. A long list is not included in the message. The message only *offers*
  it, and the receiver fetches it in pages.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.decisions import Ballot, ClusterConfig, Command, NameRecord, RingRanges, Vote
from weaveipam.core.protocol.values import RingId, RingRuns, inside


@dataclass(frozen=True, slots=True)
class AdmissionRequest:
    """
    Asks an elector to add the sender, a new daemon, to its roster.

    The elector responds with an `AdmissionVote`, or with a `ConfigShare` if the daemon has missed decisions.
    It may not respond while a decision is in progress, in which case the daemon asks again. The daemon may
    own addresses once it is on the rosters of a quorum.
    """

    number: int
    """The number of the last decision that the new daemon knows."""
    earlier: Peer | None = None
    """
    The previous identity on the same disk, if it has left the cluster.

    It may have been an elector, and some members may not know yet that it has left.
    """
    knows_absences: bool = False
    """Whether the new daemon's configuration has `absent`. If not, it would ignore the marks."""


@dataclass(frozen=True, slots=True)
class AdmissionVote:
    """The response to an `AdmissionRequest`: the sender has added the daemon to its roster on disk."""

    number: int
    """The `number` of the request."""
    newcomer: Peer
    """The identity that was admitted. Any other identity ignores the vote."""


@dataclass(frozen=True, slots=True)
class Candidacy:
    """Describes how suitable the sender is as an elector."""

    zone: str = ""
    """The sender's zone, or empty if it is unknown. The members in a zone may fail together."""
    control_plane: bool = False
    """Whether the sender runs on a Kubernetes control plane node, and is therefore likely to stay."""
    leaving: bool = False
    """Whether the sender's host will shut down soon."""
    may_stay: bool = False
    """Whether the shutdown is still uncertain. The sender can then be an elector if too few others can."""
    obeys_absences: bool = field(default=False, compare=False)
    """Unused. Fields are encoded by position, so the slot stays."""


@dataclass(frozen=True, slots=True)
class CandidacyQuery:
    """Requests the receiver's `Candidacy`."""

    leaves: bool = False
    """
    Whether a client has announced the shutdown of the receiver's host.

    If so, the receiver informs the electors.
    """


@dataclass(frozen=True, slots=True)
class Prepare:
    """
    Asks a member to promise that it will take part in this ballot, and in no lower one.

    The response is a `Promise` or `Declined`. This is phase 1 in Lamport, "Paxos Made Simple" (2001), section
    2.2. The rules for fenced members are specific to weaveipam.
    """

    number: int
    """The number of the decision to be made."""
    ballot: Ballot
    fenced: tuple[Peer, ...]
    """The members that are being removed, sorted. Those in `ClusterConfig.closed` count too."""
    asked: int
    """
    A counter of how many times the proposer has sent this ballot.

    The proposer sends the ballot again whenever it learns of more addresses that the fenced members own.
    """
    spans: tuple[RingRanges, ...]
    """The addresses of the fenced members, as far as the proposer knows, grouped by ring."""
    digest: int
    """A 64-bit digest of the proposer's statements about `spans`, and of all statements by fenced members."""
    forced: tuple[Peer, ...] = ()
    """The fenced members that an operator is removing although they were heard from recently, sorted."""
    vacates: tuple[RingRanges, ...] = ()
    """The addresses that are being removed from the pools. No member allocates them until the decision."""
    names: bool = False
    """Whether to list the names in use, and to neither store nor use new names until the decision is made."""
    follows: int = 0
    """
    The digest of the proposer's configuration, or 0 if it is not given.

    A member whose configuration has a different digest does not promise.
    """
    fetches: bool = False
    """Unused. Fields are encoded by position, so it must stay."""


@dataclass(frozen=True, slots=True)
class AddressUse:
    """A range of addresses that a key is using."""

    key: str
    ring: RingId
    range: Range

    def is_consistent(self) -> bool:
        """Returns whether the range fits the ring's address family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class Promise:
    """The positive response to `Prepare`. The promise is binding even if this message is lost."""

    number: int
    ballot: Ballot
    asked: int
    """The `asked` of the `Prepare`."""
    same: bool
    """Whether the sender's statements match `Prepare.digest`. If so, `statements` is empty."""
    statements: tuple[RingRuns, ...]
    """
    The statements that the sender knows about `Prepare.spans`.

    They also include all that it knows about the addresses that fenced members own, or have made statements
    about.
    """
    vote: Vote | None
    """The proposal that the sender has already accepted for this decision, if any."""
    roster: tuple[Peer, ...]
    """If the sender is an elector, the members that it has admitted, sorted."""
    uses: tuple[AddressUse, ...] = ()
    """The first few addresses in `Prepare.vacates` that are in use at the sender."""
    foreign_uses: tuple[RingRanges, ...] = ()
    """The addresses in the `Prepare` that keys use at the sender, although other members own them."""
    owned: tuple[RingRanges, ...] = ()
    """The addresses in `Prepare.vacates` that the sender owns. It keeps them until it learns the decision."""
    heard: tuple[Peer, ...] = ()
    """The fenced members that the sender has just heard from, whose addresses must not be reclaimed yet."""
    names: tuple[NameRecord, ...] = ()
    """If `Prepare.names` is set, the names that the sender uses, and those that it stores as an elector."""
    ended: tuple[NameRecord, ...] = ()
    """The tombstones that the sender has stored since it last received a complete list of names."""
    listed: int = 0
    """The number of the decision that delivered that complete list, or 0 if there is none."""
    candidacy: Candidacy | None = None
    """The sender's suitability as an elector."""
    fetches: bool = False
    """Unused. Fields are encoded by position, so it must stay."""
    offer: int = 0
    """If it is not 0, `names` and `ended` must be fetched in pages, using this ID in `NamePageQuery`."""


class Objection(IntEnum):
    """Why a member declines to take part in a ballot."""

    DECIDED = 1
    """The decision has already been made. The member sends its `ClusterConfig` next."""
    UNKNOWN = 2
    """The member does not know the previous decision."""
    BALLOT = 3
    """The member has promised a higher ballot."""
    CLOSED = 4
    """The member knows of additional fenced members."""
    HEARD = 5
    """The member has heard from a fenced member recently."""
    ROSTER_GREW = 6
    """
    The member has admitted a new member since its promise.

    The proposer must ask again, and include the new member.
    """


@dataclass(frozen=True, slots=True)
class Declined:
    """The negative response to `Prepare` or `Accept`."""

    number: int
    ballot: Ballot
    """The ballot that is being declined."""
    why: Objection
    promised: Ballot | None
    """The ballot that the sender has promised for this decision, if any."""
    fenced: tuple[Peer, ...]
    """
    The members that the sender has promised to treat as fenced, sorted.

    For `HEARD`, these are instead the members that it has heard from.
    """


@dataclass(frozen=True, slots=True)
class Accept:
    """Asks a member to accept a command (Paxos phase 2). The response is `Accepted` or `Declined`."""

    number: int
    ballot: Ballot
    command: Command
    roster: tuple[Peer, ...]
    """All members that any elector has admitted, sorted. It is sent only to electors."""
    names: tuple[NameRecord, ...] = ()
    """All names in use, if the ballot has collected them. They are sent only to the next electors."""
    lists_names: bool = False
    """Whether `names` replaces the receiver's records, instead of adding to them."""
    offer: int = 0
    """If it is not 0, `names` must be fetched in pages, using this ID in `NamePageQuery`."""


@dataclass(frozen=True, slots=True)
class NamePageQuery:
    """Requests one page of the names that a `Promise` or an `Accept` has offered."""

    offer: int
    index: int
    """The page number, counted from 0."""


@dataclass(frozen=True, slots=True)
class NamePage:
    """The response to a `NamePageQuery`."""

    offer: int
    index: int
    names: tuple[NameRecord, ...]
    ended: tuple[NameRecord, ...]
    is_last: bool


@dataclass(frozen=True, slots=True)
class Listing:
    """Reports that a ballot is still transferring pages of names, so the receiver starts no other ballot."""

    number: int
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Accepted:
    """The positive response to `Accept`: the command is on the sender's stable storage."""

    number: int
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Decided:
    """Announces that the decision with this number has been made."""

    number: int
    ballot: Ballot | None = None
    """The ballot that made the decision. Only the proposer of that ballot sets this field."""


class DecisionDigest(NamedTuple):
    """The digest of the cluster configuration after a decision."""

    number: int
    digest: int


@dataclass(frozen=True, slots=True)
class ConfigShare:
    """Delivers the cluster configuration to a daemon that has missed decisions."""

    config: ClusterConfig
    history: tuple[DecisionDigest, ...] = ()
    """The digests of this configuration and its most recent predecessors, as far as the sender knows them."""


@dataclass(frozen=True, slots=True)
class ConfigSummary:
    """Identifies the sender's configuration. It accompanies some acks, and a member's `PresenceReply`."""

    number: int
    digest: int
    voted: bool
    """Whether the sender has accepted a proposal for the next decision."""


@dataclass(frozen=True, slots=True)
class RemovalNotice:
    """Tells a daemon that the other members have removed it, or are about to."""

    removed: tuple[Peer, ...]
    """The identities that the notice is about. The receiver ignores the notice unless it is one of them."""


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
