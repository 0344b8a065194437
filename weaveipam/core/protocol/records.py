"""
All records that a daemon stores on its disk.

A record replaces the earlier one with the same kind and key.

Each kind states `raises_mark`: whether clients or members rely on it, and nothing else would tell this daemon
that a restored disk lacks it. See `weaveipam.core.forming.rollback`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Peer, Run
from weaveipam.core.protocol.decisions import Ballot, ClusterConfig, NameRecord, RingRanges, Vote
from weaveipam.core.protocol.values import (
    Allocation,
    ClusterGenesis,
    CoolingRange,
    Endpoint,
    GenesisBallot,
    Loan,
    Pool,
    RingId,
    RingRuns,
    inside,
)


class RecordKey(NamedTuple):
    """The name of a record. Stores of every release contain these names, so they never change."""

    kind: str
    """The name that the record's class had when it was first released."""
    key: str
    """Unique within the kind."""


class Single:
    """The base class for kinds of which a store has at most one record."""

    __slots__ = ()
    kind: ClassVar[str]
    """As in `RecordKey`."""

    @property
    def record_key(self) -> RecordKey:
        """The kind, with an empty key."""
        return RecordKey(self.kind, "")


@dataclass(frozen=True, slots=True)
class Identity(Single):
    """The identity of this daemon. It is the first record in a new data directory."""

    raises_mark: ClassVar[bool] = False
    kind = "Identity"
    peer: Peer
    machine: str | None = None
    """A hash of the host's machine ID, or None if it has none. COMPAT(0.1.0, stored): it may be missing."""


@dataclass(frozen=True, slots=True)
class Born(Single):
    """The `ClusterGenesis` of this daemon's cluster."""

    raises_mark: ClassVar[bool] = False
    kind = "Born"
    genesis: ClusterGenesis


@dataclass(frozen=True, slots=True)
class BirthVote(Single):
    """The daemon that this one votes for while a cluster is being formed. Meaningless afterwards."""

    raises_mark: ClassVar[bool] = False
    kind = "BirthVote"
    promised: GenesisBallot
    """
    With round `ROUND_MAX`: the vote is for the proposer.

    COMPAT(0.1.0, stored): its early builds wrote other rounds.
    """
    accepted: GenesisBallot | None
    """COMPAT(0.1.0, stored): this daemon has accepted a genesis, which may have been decided."""
    genesis: ClusterGenesis | None
    """The birth of the accepted ballot."""

    def is_consistent(self) -> bool:
        """Whether it has both a ballot that it accepted and a birth, or neither."""
        return (self.accepted is None) == (self.genesis is None)


@dataclass(frozen=True, slots=True)
class KnownPeer:
    """A peer that this daemon has heard from, and its endpoint. Used to rejoin after a restart."""

    raises_mark: ClassVar[bool] = False
    peer: Peer
    endpoint: Endpoint

    @property
    def record_key(self) -> RecordKey:
        """One for each identity."""
        return RecordKey("Acquaintance", str(self.peer))


@dataclass(frozen=True, slots=True)
class Owned:
    """A run of a ring."""

    raises_mark: ClassVar[bool] = False
    ring: RingId
    run: Run

    @property
    def record_key(self) -> RecordKey:
        """The start of the run. Runs of a ring never overlap."""
        return RecordKey("Owned", f"{self.ring}/{self.run.start:032x}")

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.run,))


class ReplicaMark(NamedTuple):
    """Says that other members have had the record of a durable allocation."""

    incarnation: int
    """That of the identity which learned this. Another identity must ask the electors again."""
    number: int = 0
    """The number of the last decision when a quorum stored the record. 0: it may be on fewer disks."""
    partner: Peer | None = None
    """The other member that stored it, if there was only one besides this daemon."""


@dataclass(frozen=True, slots=True)
class Leased:
    """An allocation. It is stored before the client gets it."""

    raises_mark: ClassVar[bool] = True
    allocation: Allocation
    boot: str = ""
    """
    The host's boot in which a pod last got it.

    Empty if no pod did. COMPAT(0.1.0, stored): its early builds always left it empty.
    """
    containers: tuple[str, ...] = ()
    """Keys of the containers that share it. Empty: only its own key uses it."""
    replicated: ReplicaMark | None = None
    """A record with a mark repeats an allocation that was written before."""

    @property
    def record_key(self) -> RecordKey:
        """The network and the key."""
        return RecordKey("Leased", f"{self.allocation.network}/{self.allocation.key}")


@dataclass(frozen=True, slots=True)
class Cooling:
    """Released addresses that must cool down before they are allocated again."""

    raises_mark: ClassVar[bool] = False
    ring: RingId
    range: Range

    @property
    def record_key(self) -> RecordKey:
        """The first address."""
        return RecordKey("Resting", f"{self.ring}/{self.range.start:032x}")

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class Cooled:
    """An address whose cooldown has ended. If it is free, it is allocated after those with lower numbers."""

    raises_mark: ClassVar[bool] = False
    ring: RingId
    range: Range
    number: int

    @property
    def record_key(self) -> RecordKey:
        """The address."""
        return RecordKey("Cooled", f"{self.ring}/{self.range.start:032x}")


@dataclass(frozen=True, slots=True)
class Frozen:
    """
    COMPAT(0.1.0, stored): a range that two daemons claimed with the same token. It is no longer written.

    The range cools down instead, and the ring says who owns it.
    """

    raises_mark: ClassVar[bool] = False
    ring: RingId
    range: Range
    mine: Run | None = None
    theirs: Run | None = None
    stage: int = 0

    @property
    def record_key(self) -> RecordKey:
        """Both ends and the other daemon, as such ranges may overlap."""
        by = "" if self.theirs is None else f"/{self.theirs.owner}"
        return RecordKey("Frozen", f"{self.ring}/{self.range.start:032x}-{self.range.stop:033x}{by}")

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(
            self.ring.family, [part for part in (self.range, self.mine, self.theirs) if part is not None]
        )


@dataclass(frozen=True, slots=True)
class Lent:
    """
    Addresses of this daemon that a key uses at another one.

    They are not free until that key releases them.
    """

    raises_mark: ClassVar[bool] = True
    loan: Loan
    holder: Peer
    """The daemon that last asked to protect them."""
    request: int = 0
    """The number of its `SpaceRequest`. COMPAT(0.1.0, stored): its early builds left it 0."""

    @property
    def record_key(self) -> RecordKey:
        """
        The range, the holder's name and the key.

        Two keys may use one address, and both records must be kept.
        """
        ring, addresses = self.loan.ring, self.loan.range
        place = f"{ring}/{addresses.start:032x}-{addresses.stop:033x}"
        return RecordKey("Lent", f"{place}/{self.holder.name}/{self.loan.key}")


@dataclass(frozen=True, slots=True)
class PendingGrant:
    """A grant that the receiver has not acknowledged. The daemon repeats it."""

    raises_mark: ClassVar[bool] = False
    grant: int
    receiver: Peer
    ring: RingId
    runs: tuple[Run, ...]
    also: tuple[RingRuns, ...] = ()
    """Runs of other rings in the same grant."""
    allocations: tuple[Allocation, ...] = ()
    """Allocations in these runs. They belong to the receiver from now on."""
    cooling: tuple[CoolingRange, ...] = ()
    """Parts of the runs that were released recently."""
    lent: tuple[Lent, ...] = ()
    """Parts of the runs that keys at other members use."""
    acknowledged: bool = False
    """
    Whether the receiver has it.

    While this daemon leaves it keeps the record, to know where the allocations went.
    """

    @property
    def parts(self) -> tuple[RingRuns, ...]:
        """All runs of the grant, by ring."""
        return (RingRuns(self.ring, self.runs), *self.also)

    @property
    def record_key(self) -> RecordKey:
        """The grant's number."""
        return RecordKey("Outgoing", f"{self.grant:016x}")

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class ConfigRecord(Single):
    """The result of all decisions that are known to be complete."""

    raises_mark: ClassVar[bool] = True
    kind = "Chartered"
    config: ClusterConfig


@dataclass(frozen=True, slots=True)
class ConfigHead:
    """
    Replaces the `ConfigRecord`, except for its pools and networks.

    Only the store sees this record and the next two; see `weaveipam.daemon.config_parts`.
    """

    raises_mark: ClassVar[bool] = True
    config: ClusterConfig
    """Without pools and networks."""

    @property
    def record_key(self) -> RecordKey:
        """There is only one."""
        return RecordKey("ConfigHead", "")


@dataclass(frozen=True, slots=True)
class ConfigPool:
    """A pool that has changed since the `ConfigRecord`."""

    raises_mark: ClassVar[bool] = True
    name: str
    pool: Pool | None
    """None: it is deleted."""

    @property
    def record_key(self) -> RecordKey:
        """One for each name."""
        return RecordKey("ConfigPool", self.name)


@dataclass(frozen=True, slots=True)
class ConfigNetwork:
    """A network that was created or deleted since the `ConfigRecord`."""

    raises_mark: ClassVar[bool] = True
    name: str
    exists: bool

    @property
    def record_key(self) -> RecordKey:
        """One for each name."""
        return RecordKey("ConfigNetwork", self.name)


@dataclass(frozen=True, slots=True)
class Admitted(Single):
    """This daemon has been admitted: it may own addresses."""

    raises_mark: ClassVar[bool] = True
    kind = "Admitted"
    number: int
    """The number of decisions at that time."""


@dataclass(frozen=True, slots=True)
class RosterEntry:
    """A member that this daemon, an elector, has admitted."""

    raises_mark: ClassVar[bool] = True
    peer: Peer

    @property
    def record_key(self) -> RecordKey:
        """One for each identity."""
        return RecordKey("OnRoster", str(self.peer))


@dataclass(frozen=True, slots=True)
class Promised(Single):
    """This daemon's promise for the next decision. It is only ever replaced by a higher one."""

    raises_mark: ClassVar[bool] = True
    kind = "Promised"
    ballot: Ballot | None
    """None: the record only lists fenced members, and belongs to no ballot any more."""
    fenced: tuple[Peer, ...]
    """Sorted."""
    roster_grew: bool
    """Whether this daemon has admitted a member since."""
    vacates: tuple[RingRanges, ...] = ()
    """Addresses that this daemon does not allocate until the decision."""
    names: bool = False
    """Whether it stores and uses no new names until the decision."""


@dataclass(frozen=True, slots=True)
class Voted(Single):
    """
    The command that this daemon has accepted as the next decision.

    It takes effect once the decision is known to be made.
    """

    raises_mark: ClassVar[bool] = True
    kind = "Voted"
    vote: Vote


@dataclass(frozen=True, slots=True)
class StoredName:
    """A name in use, as this daemon, an elector, was told."""

    raises_mark: ClassVar[bool] = True
    name: NameRecord

    @property
    def record_key(self) -> RecordKey:
        """The address of the name."""
        return RecordKey("StoredName", f"{self.name.ring}/{self.name.address.start:032x}")


@dataclass(frozen=True, slots=True)
class EndedName:
    """The end of all uses of a name up to a token, as this daemon, an elector, was told."""

    raises_mark: ClassVar[bool] = True
    name: NameRecord

    @property
    def record_key(self) -> RecordKey:
        """The address of the name."""
        return RecordKey("EndedName", f"{self.name.ring}/{self.name.address.start:032x}")


@dataclass(frozen=True, slots=True)
class NamesListed:
    """This elector has the names that were in use before the decision with this number."""

    raises_mark: ClassVar[bool] = True
    number: int

    @property
    def record_key(self) -> RecordKey:
        """There is only one."""
        return RecordKey("NamesListed", "")


@dataclass(frozen=True, slots=True)
class Recalled:
    """This identity has compared its disk with the electors' records of the earlier ones."""

    raises_mark: ClassVar[bool] = False
    peer: Peer

    @property
    def record_key(self) -> RecordKey:
        """There is only one."""
        return RecordKey("Recalled", "")


class KeptSlice(NamedTuple):
    """Consecutive allocations of `ClusterConfig.still_kept`."""

    start: int
    stop: int
    holder: str
    """The name of the removed member that had them."""


@dataclass(frozen=True, slots=True)
class Adopting:
    """The inherited allocations that are not stored yet; see `weaveipam.core.decisions.adoption`."""

    raises_mark: ClassVar[bool] = False
    heir: Peer
    """The record means nothing to a later identity."""
    number: int
    """The number of the configuration that has the allocations."""
    slices: tuple[KeptSlice, ...]
    closed: tuple[RingRanges, ...]
    """The inherited addresses, which must not be allocated meanwhile."""

    @property
    def record_key(self) -> RecordKey:
        """There is only one."""
        return RecordKey("Adopting", "")


@dataclass(frozen=True, slots=True)
class RollbackMark:
    """The highest known counter of a member, or of this daemon; see `weaveipam.core.forming.rollback`."""

    raises_mark: ClassVar[bool] = False
    peer: Peer
    mark: int
    proven: int = 0
    """The last counter that hides no lost change."""
    process: int = 0
    """The process that sent it. 0 for this daemon."""

    @property
    def record_key(self) -> RecordKey:
        """One for each name."""
        return RecordKey("Noted", self.peer.name)


@dataclass(frozen=True, slots=True)
class Leaving(Single):
    """This daemon was told to leave: it transfers all its addresses, and stops."""

    raises_mark: ClassVar[bool] = False
    kind = "Leaving"
    attempt: int
    """Increases with each attempt, so that a later notice supersedes an earlier one."""
    stays: bool = False
    """Whether the leave was cancelled."""


@dataclass(frozen=True, slots=True)
class Left(Single):
    """
    This identity has left its cluster. Written together with the next `Identity`.

    It is kept until that one leaves too, as this daemon may be the only one that can tell the others.
    """

    raises_mark: ClassVar[bool] = False
    kind = "Left"
    peer: Peer
    used: bool = False
    """Whether a client has asked the next identity for anything."""
    stays_out: bool = False
    """Whether the next identity joins only when it is told to."""


@dataclass(frozen=True, slots=True)
class Departing:
    """
    A member that is leaving.

    Nothing is given to it, and its addresses are used only after their grant has arrived.
    """

    raises_mark: ClassVar[bool] = True
    peer: Peer
    attempt: int
    """As in its `LeaveNotice`."""

    @property
    def record_key(self) -> RecordKey:
        """One for each identity."""
        return RecordKey("Departing", str(self.peer))


Record: TypeAlias = (
    Identity
    | Born
    | BirthVote
    | KnownPeer
    | Owned
    | Leased
    | Cooling
    | Cooled
    | PendingGrant
    | Frozen
    | Lent
    | RollbackMark
    | ConfigRecord
    | ConfigHead
    | ConfigPool
    | ConfigNetwork
    | Admitted
    | RosterEntry
    | Promised
    | Voted
    | StoredName
    | EndedName
    | NamesListed
    | Recalled
    | Adopting
    | Leaving
    | Left
    | Departing
)
"""Any record in the store of a daemon."""
