"""A world: its members, the owners of addresses, the events that may happen, and the first steps."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

from ring.address import Range
from ring.ring import Peer, Ring, Run, Token
from simulations.explorer.member import POOL, RING, Member
from simulations.explorer.old_release import OldProposal
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.protocol.decisions import first_config
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange


class Claim(Enum):
    """How far operators are right when they say that members are gone."""

    TRUE = "true"
    """They only name crashed members."""
    WRONG = "wrong"
    """They may name any member by mistake. Running ones still answer."""
    FORCED = "forced"
    """They may name any member, and force its removal."""
    APART = "apart"
    """They may name any member, and it does not answer: both sides of a partition remove each other."""


@dataclass(frozen=True, slots=True, kw_only=True)
class World:
    """The members of a world, and the limits of what may happen."""

    seeds: str
    """The first members, which are the electors. Each name has one letter."""
    newcomers: str = ""
    """Members that may join."""
    owners: str
    """The first owner of each address."""
    claim: Claim = Claim.TRUE
    crashes_max: int = 2
    grants_max: int = 2
    """Limit for the epoch of an address."""
    rounds_max: int = 2
    """Limit for the ballots of one decision."""
    decisions_max: int = 2
    coalesces: bool = False
    restarts: bool = False
    """Whether members may lose what is not on disk."""
    idle_decisions_max: int = 0
    """This number of first decisions need not remove a member."""
    crashing: str = ""
    """Members that may crash; empty: all."""
    receivers: str = ""
    """Members that may get addresses; empty: all."""
    proposers: str = ""
    """Members that may propose decisions; empty: all."""
    extents: tuple[Range | None, ...] = ()
    """Proposed addresses of the pool; None deletes it."""
    excludes: bool = False
    """Whether members may propose to exclude the first address."""
    users: str = ""
    """Members whose clients may use addresses."""
    leavers: str = ""
    """Members that may transfer addresses in use."""
    retiring: str = ""
    """Electors whose hosts will be gone soon, so that decisions choose fewer electors."""
    calls_max: int = 1
    """Limit for the calls of one ballot, which is repeated while addresses are in use."""
    names: bool = False
    """Whether the addresses stand for names, which the electors must store before they are used."""
    by_majority: bool = False
    """Whether a majority of the electors makes the first decision."""
    marked: str = ""
    """Members that decisions may mark as absent. Empty: members behave as those of 0.3.0."""
    unanimous: tuple[type[Proposal], ...] = (OldProposal,)
    """The kinds of ballots that proposers may begin while all members decide."""
    beginning: tuple[str, ...] = ()
    """The beginnings of the texts of the first steps. `SETTLE` delivers all messages."""

    @property
    def peers(self) -> tuple[Peer, ...]:
        """All members."""
        return tuple(Peer(name, 1) for name in self.seeds + self.newcomers)

    def members(self) -> tuple[Member, ...]:
        """The first states of all members."""
        pools = (pool(Range(0, len(self.owners))),)
        genesis = ClusterGenesis(b"", tuple(Peer(name, 1) for name in sorted(self.seeds)), pools)
        owners = [Peer(name, 1) for name in self.owners]
        ring = Ring.of(Run(at, at + 1, Token(0, 0), peer, peer) for at, peer in enumerate(owners))
        config = replace(
            first_config(genesis), by_majority=self.by_majority, absent=() if self.marked else None
        )
        return tuple(
            Member(replace(AcceptorState.new(peer, genesis), config=config), ring) for peer in self.peers
        )


SETTLE = "everything arrives"
"""In `World.beginning`: all messages arrive, in a fixed order, until nothing changes."""


def promised(caller: str, members: str, asked: int = 1) -> tuple[str, ...]:
    """Steps in which members receive a call of a proposer's first ballot, and it receives their promises."""
    again = f" ballot 0.1.{caller} of decision 1 without nobody, asked again ({asked})" if asked > 1 else ""
    calls = (f"{member} hears from {caller}: promise{again}" for member in members)
    return (*calls, *(f"{caller} hears from {member}: I promise" for member in members))


def pool(extent: Range, excluded: tuple[Range, ...] = ()) -> Pool:
    """The pool with these addresses."""
    return Pool(POOL, RING.network, (PoolRange(RING.family, extent, RING.family.bits, excluded=excluded),))
