"""
The records that a daemon stores on its disk.

The store maps each `record_key` to one record, so a record replaces the earlier one with the same kind and
key. The class names are part of the disk format, so some of them predate the current terms. For example,
`Born` holds the cluster's genesis, and `Leased` holds an allocation.

To detect that its disk was restored from a snapshot, a daemon keeps a counter of its changes, the *rollback
counter* (see `weaveipam.core.forming.rollback`). Each class sets `raises_counter`, which determines whether
writing the record increments that counter. It is true if clients or other members rely on the record, and the
daemon has no other way to notice that the record is missing.

`decisions` defines the terms that concern consensus, such as *fenced* members and *name addresses*.
"""

from __future__ import annotations

from collections.abc import Iterable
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
    """The key of a record in the store. These keys are on users' disks, so their format never changes."""

    kind: str
    """The name that the record's class had when it was first released."""
    key: str
    """A key that is unique among the records of this kind."""


class Single:
    """The base class for kinds of which a store has at most one record."""

    __slots__ = ()
    kind: ClassVar[str]
    """The value of `RecordKey.kind`."""

    @property
    def record_key(self) -> RecordKey:
        """The kind with an empty key."""
        return RecordKey(self.kind, "")


@dataclass(frozen=True, slots=True)
class Identity(Single):
    """The identity of this daemon. It is the first record in a new data directory."""

    raises_counter: ClassVar[bool] = False
    kind = "Identity"
    peer: Peer
    machine: str | None = None
    """
    A hash of the host's machine ID, or None if the host has none.

    COMPAT(0.1.0, stored): records from that release may lack it.
    """


@dataclass(frozen=True, slots=True)
class Born(Single):
    """The genesis (initial state) of this daemon's cluster."""

    raises_counter: ClassVar[bool] = False
    kind = "Born"
    genesis: ClusterGenesis


@dataclass(frozen=True, slots=True)
class BirthVote(Single):
    """This daemon's vote for the founder of a new cluster. It has no meaning once the cluster has formed."""

    raises_counter: ClassVar[bool] = False
    kind = "BirthVote"
    promised: GenesisBallot
    """
    The vote: a ballot with round `ROUND_MAX`, whose proposer is the chosen founder.

    COMPAT(0.1.0, stored): early builds of that release wrote other rounds.
    """
    accepted: GenesisBallot | None
    """
    COMPAT(0.1.0, stored): the ballot in which this daemon accepted a genesis, which may have been chosen.
    """
    genesis: ClusterGenesis | None
    """The genesis that was accepted in that ballot."""

    def is_consistent(self) -> bool:
        """Returns whether `accepted` and `genesis` are both set or both None."""
        return (self.accepted is None) == (self.genesis is None)


@dataclass(frozen=True, slots=True)
class KnownPeer:
    """A peer that this daemon has heard from. The daemon uses its endpoint to rejoin after a restart."""

    raises_counter: ClassVar[bool] = False
    peer: Peer
    endpoint: Endpoint
    max_version: int = 0
    """Unused. Fields are encoded by position, so the slot stays."""

    @property
    def record_key(self) -> RecordKey:
        """A key for each identity."""
        return RecordKey("Acquaintance", str(self.peer))


@dataclass(frozen=True, slots=True)
class Owned:
    """A run of a ring: a range of addresses with its owner and token."""

    raises_counter: ClassVar[bool] = False
    ring: RingId
    run: Run

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the run's first address, which is unique because runs never overlap."""
        return RecordKey("Owned", f"{self.ring}/{self.run.start:032x}")

    def is_consistent(self) -> bool:
        """Returns whether the run fits the ring's address family."""
        return inside(self.ring.family, (self.run,))


class Receipt(NamedTuple):
    """Evidence that a durable allocation has been replicated to other members."""

    incarnation: int
    """The incarnation of the daemon that replicated it. Another incarnation must ask the electors again."""
    number: int = 0
    """The number of the last decision when a quorum stored the replica, or 0 if there was no quorum."""
    partner: Peer | None = None
    """The other member that stored the replica, if there was only one besides this daemon."""


@dataclass(frozen=True, slots=True)
class Leased:
    """An allocation. It is stored before the client receives it."""

    raises_counter: ClassVar[bool] = True
    allocation: Allocation
    boot: str = ""
    """
    The ID of the host's boot in which a pod last received the allocation, or empty if no pod has.

    COMPAT(0.1.0, stored): early builds of that release always left it empty.
    """
    containers: tuple[str, ...] = ()
    """The keys of the containers that share the allocation. Empty if only its own key uses it."""
    replicated: Receipt | None = None
    """The evidence of replication, if any. It is added by rewriting a record that is already stored."""

    @property
    def record_key(self) -> RecordKey:
        """A key for the allocation's network and key."""
        return RecordKey("Leased", f"{self.allocation.network}/{self.allocation.key}")


@dataclass(frozen=True, slots=True)
class Cooling:
    """Released addresses that must cool down before they are allocated again."""

    raises_counter: ClassVar[bool] = False
    ring: RingId
    range: Range

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the first address."""
        return RecordKey("Resting", f"{self.ring}/{self.range.start:032x}")

    def is_consistent(self) -> bool:
        """Returns whether the range fits the ring's address family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class Cooled:
    """An address whose cooldown has ended. Free addresses are reused in the order of their `number`."""

    raises_counter: ClassVar[bool] = False
    ring: RingId
    range: Range
    number: int

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the address."""
        return RecordKey("Cooled", f"{self.ring}/{self.range.start:032x}")


@dataclass(frozen=True, slots=True)
class LastResortRange:
    """Addresses in this daemon's boot reserve, or in quarantine. See `weaveipam.core.state.last_resort`."""

    raises_counter: ClassVar[bool] = False
    ring: RingId
    range: Range
    quarantined_at: int | None = None
    """The number of the last decision when the quarantine began, or None for the boot reserve."""
    is_static: bool = False
    """Whether a container has requested exactly these addresses of the reserve, so that others avoid them."""

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the first address."""
        return RecordKey("LastResortRange", f"{self.ring}/{self.range.start:032x}")

    def is_consistent(self) -> bool:
        """Returns whether the range fits the ring's address family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class ConfirmedBoot(Single):
    """The last boot of the host in which this disk was confirmed to be current."""

    raises_counter: ClassVar[bool] = False
    kind = "ConfirmedBoot"
    boot: str
    """The value of `AllocationSettings.boot`."""


@dataclass(frozen=True, slots=True)
class Frozen:
    """COMPAT(0.1.0, stored): a range that two daemons claimed. `storage.migration` replaces the record."""

    raises_counter: ClassVar[bool] = False
    ring: RingId
    range: Range
    mine: Run | None = None
    theirs: Run | None = None
    stage: int = 0

    @property
    def record_key(self) -> RecordKey:
        """A key for both ends of the range and the other daemon, because frozen ranges may overlap."""
        by = "" if self.theirs is None else f"/{self.theirs.owner}"
        return RecordKey("Frozen", f"{self.ring}/{self.range.start:032x}-{self.range.stop:033x}{by}")

    def is_consistent(self) -> bool:
        """Returns whether the range and the runs fit the ring's address family."""
        return inside(
            self.ring.family, [part for part in (self.range, self.mine, self.theirs) if part is not None]
        )


@dataclass(frozen=True, slots=True)
class Lent:
    """
    Addresses that this daemon owns, but that a key uses at another daemon.

    They are not free until that key releases them.
    """

    raises_counter: ClassVar[bool] = True
    loan: Loan
    holder: Peer
    """The daemon that last asked this one to protect the addresses."""
    request: int = 0
    """
    The ID of the holder's `SpaceRequest`.

    COMPAT(0.1.0, stored): early builds of that release left it 0.
    """

    @property
    def record_key(self) -> RecordKey:
        """
        A key for the range, the holder's name and the allocation key.

        All three are needed because two keys may use the same address, and both records must be kept.
        """
        ring, addresses = self.loan.ring, self.loan.range
        place = f"{ring}/{addresses.start:032x}-{addresses.stop:033x}"
        return RecordKey("Lent", f"{place}/{self.holder.name}/{self.loan.key}")


@dataclass(frozen=True, slots=True)
class PendingGrant:
    """A grant that this daemon retransmits until the receiver acknowledges it."""

    raises_counter: ClassVar[bool] = False
    grant: int
    receiver: Peer
    ring: RingId
    runs: tuple[Run, ...]
    also: tuple[RingRuns, ...] = ()
    """The runs of other rings that belong to the same grant."""
    allocations: tuple[Allocation, ...] = ()
    """The allocations in the granted runs, which now belong to the receiver."""
    cooling: tuple[CoolingRange, ...] = ()
    """The parts of the runs that were released recently."""
    lent: tuple[Lent, ...] = ()
    """The parts of the runs that keys use at other members."""
    acknowledged: bool = False
    """
    Whether the receiver has acknowledged the grant.

    A leaving daemon keeps acknowledged grants, so that it knows where its allocations went.
    """
    quarantined: tuple[LastResortRange, ...] = ()
    """The parts of the runs that the receiver must quarantine."""

    @property
    def parts(self) -> tuple[RingRuns, ...]:
        """All runs of the grant, grouped by ring."""
        return (RingRuns(self.ring, self.runs), *self.also)

    @property
    def record_key(self) -> RecordKey:
        """A key for the grant's number."""
        return RecordKey("Outgoing", f"{self.grant:016x}")

    def is_consistent(self) -> bool:
        """Returns whether the runs fit the ring's address family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class ConfigRecord(Single):
    """The cluster configuration after all decisions that this daemon knows to be complete."""

    raises_counter: ClassVar[bool] = True
    kind = "Chartered"
    config: ClusterConfig


@dataclass(frozen=True, slots=True)
class ConfigHead:
    """
    An update of everything in the `ConfigRecord` except its pools and networks.

    This record, `ConfigPool` and `ConfigNetwork` are internal to the store. See
    `weaveipam.daemon.storage.config_parts`.
    """

    raises_counter: ClassVar[bool] = True
    config: ClusterConfig
    """The configuration without its pools and networks."""

    @property
    def record_key(self) -> RecordKey:
        """A constant key, because there is only one such record."""
        return RecordKey("ConfigHead", "")


@dataclass(frozen=True, slots=True)
class ConfigPool:
    """A pool that has changed since the `ConfigRecord` was written."""

    raises_counter: ClassVar[bool] = True
    name: str
    pool: Pool | None
    """The new pool, or None if it was deleted."""

    @property
    def record_key(self) -> RecordKey:
        """A key for the pool's name."""
        return RecordKey("ConfigPool", self.name)


@dataclass(frozen=True, slots=True)
class ConfigNetwork:
    """A network that has been created or deleted since the `ConfigRecord` was written."""

    raises_counter: ClassVar[bool] = True
    name: str
    exists: bool

    @property
    def record_key(self) -> RecordKey:
        """A key for the network's name."""
        return RecordKey("ConfigNetwork", self.name)


@dataclass(frozen=True, slots=True)
class Admitted(Single):
    """This daemon has been admitted to the cluster, so it may own addresses."""

    raises_counter: ClassVar[bool] = True
    kind = "Admitted"
    number: int
    """The number of the last decision at the time of the admission."""


@dataclass(frozen=True, slots=True)
class RosterEntry:
    """A member that this daemon has admitted. Only electors keep such a roster."""

    raises_counter: ClassVar[bool] = True
    peer: Peer

    @property
    def record_key(self) -> RecordKey:
        """A key for each identity."""
        return RecordKey("OnRoster", str(self.peer))


@dataclass(frozen=True, slots=True)
class Promised(Single):
    """This daemon's Paxos promise for the next decision. Only a higher promise can replace it."""

    raises_counter: ClassVar[bool] = True
    kind = "Promised"
    ballot: Ballot | None
    """The promised ballot, or None if the ballot is over and the record only lists fenced members."""
    fenced: tuple[Peer, ...]
    """The members that are being removed, and that this daemon has promised to ignore; sorted."""
    roster_grew: bool
    """Whether this daemon has admitted a member since its promise."""
    vacates: tuple[RingRanges, ...] = ()
    """The addresses that this daemon must not allocate until the decision is made."""
    names: bool = False
    """Whether this daemon must neither store nor use new names until the decision is made."""


@dataclass(frozen=True, slots=True)
class Voted(Single):
    """
    The command that this daemon has accepted for the next decision.

    The command takes effect only once the daemon knows that the decision is complete.
    """

    raises_counter: ClassVar[bool] = True
    kind = "Voted"
    vote: Vote


@dataclass(frozen=True, slots=True)
class StoredName:
    """The record of a name in use, which this daemon stores because it is an elector."""

    raises_counter: ClassVar[bool] = True
    name: NameRecord

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the name address."""
        return RecordKey("StoredName", f"{self.name.ring}/{self.name.address.start:032x}")


@dataclass(frozen=True, slots=True)
class EndedName:
    """A tombstone for all uses of a name up to a token, which this daemon stores because it is an elector."""

    raises_counter: ClassVar[bool] = True
    name: NameRecord

    @property
    def record_key(self) -> RecordKey:
        """A key for the ring and the name address."""
        return RecordKey("EndedName", f"{self.name.ring}/{self.name.address.start:032x}")


@dataclass(frozen=True, slots=True)
class NamesListed:
    """This elector has a complete list of the names that were in use before decision `number`."""

    raises_counter: ClassVar[bool] = True
    number: int

    @property
    def record_key(self) -> RecordKey:
        """A constant key, because there is only one such record."""
        return RecordKey("NamesListed", "")


@dataclass(frozen=True, slots=True)
class Recalled:
    """This identity has checked its disk against what the electors store for its earlier identities."""

    raises_counter: ClassVar[bool] = False
    peer: Peer

    @property
    def record_key(self) -> RecordKey:
        """A constant key, because there is only one such record."""
        return RecordKey("Recalled", "")


class KeptSlice(NamedTuple):
    """A slice of the allocations in `ClusterConfig.still_kept`."""

    start: int
    stop: int
    holder: str
    """The name of the removed member that had these allocations."""


@dataclass(frozen=True, slots=True)
class Adopting:
    """
    The allocations that this daemon has inherited from removed members, but has not stored yet.

    See `weaveipam.core.decisions.adoption`.
    """

    raises_counter: ClassVar[bool] = False
    heir: Peer
    """The identity that inherited the allocations. A later identity ignores the record."""
    number: int
    """The number of the configuration that contains the allocations."""
    slices: tuple[KeptSlice, ...]
    closed: tuple[RingRanges, ...]
    """The inherited addresses, which must not be allocated until the adoption is complete."""

    @property
    def record_key(self) -> RecordKey:
        """A constant key, because there is only one such record."""
        return RecordKey("Adopting", "")


@dataclass(frozen=True, slots=True)
class RollbackMark:
    """The highest known rollback counter of a member or of this daemon. See `forming.rollback`."""

    raises_counter: ClassVar[bool] = False
    peer: Peer
    counter: int
    proven: int = 0
    """The highest counter up to which the member's disk is known to have lost no change."""
    process: int = 0
    """The ID of the process that sent the counter, or 0 if it is this daemon's own counter."""

    @property
    def record_key(self) -> RecordKey:
        """A key for each member name."""
        return RecordKey("Noted", self.peer.name)


@dataclass(frozen=True, slots=True)
class Leaving(Single):
    """This daemon has been told to leave, which means transferring all its addresses and then stopping."""

    raises_counter: ClassVar[bool] = False
    kind = "Leaving"
    attempt: int
    """A counter of the attempts to leave, so that a later notice supersedes an earlier one."""
    stays: bool = False
    """Whether the leave was cancelled."""


@dataclass(frozen=True, slots=True)
class Left(Single):
    """
    The identity `peer` has left its cluster. This record is written together with the next `Identity`.

    It is kept until the next identity leaves too, because this daemon may be the only one that can inform the
    other members.
    """

    raises_counter: ClassVar[bool] = False
    kind = "Left"
    peer: Peer
    used: bool = False
    """Whether a client has sent any request to the next identity."""
    stays_out: bool = False
    """Whether the next identity waits to be told before it joins the cluster."""


@dataclass(frozen=True, slots=True)
class Departing:
    """
    Another member that is leaving.

    This daemon transfers nothing to the member, and uses the member's addresses only after their grant has
    arrived.
    """

    raises_counter: ClassVar[bool] = True
    peer: Peer
    attempt: int
    """The `attempt` of the member's `LeaveNotice`."""

    @property
    def record_key(self) -> RecordKey:
        """A key for each identity."""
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
    | LastResortRange
    | ConfirmedBoot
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
"""Any record in a daemon's store."""


def has_had_cluster(records: Iterable[Record]) -> bool:
    """Returns whether a store belongs to a daemon that is or was a member of a cluster."""
    return any(isinstance(record, Born | Left) for record in records)
