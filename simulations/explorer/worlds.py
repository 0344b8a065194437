"""
Defines `World`, the description of a small cluster for the model checker to explore.

A world specifies the members, the initial owner of each address, and limits on the events that can happen,
which keep the state space small. Each member has a one-letter name, so a string such as "abx" is a list of
members. Addresses are integers from 0. `catalog` contains the actual worlds.

Members transfer addresses to each other with *grants*. They remove members and change the pool through
*decisions*, each of which is one instance of Paxos. The *electors* are the members that vote on decisions.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

from ring.address import Range
from ring.ring import Peer, Ring, Run, Token
from simulations.explorer.member import POOL, RING, Member
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.protocol.decisions import first_config
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange


class OperatorClaim(Enum):
    """How reliable operators are when they declare that members are gone."""

    TRUE = "true"
    """Operators remove only members that have crashed."""
    WRONG = "wrong"
    """Operators may try to remove any member by mistake, but running members are still reachable."""
    FORCED = "forced"
    """Operators may force the removal of any member."""
    PARTITIONED = "apart"
    """Operators may remove any unreachable member, so the two sides of a partition may remove each other."""


@dataclass(frozen=True, slots=True, kw_only=True)
class World:
    """The members of a small cluster, and the limits on what can happen to them."""

    seeds: str
    """The initial members, which are also the initial electors."""
    newcomers: str = ""
    """The members that may join later."""
    owners: str
    """The initial owner of each address. For example, "bx" assigns address 0 to b and address 1 to x."""
    claim: OperatorClaim = OperatorClaim.TRUE
    """Which members the operators may declare to be gone."""
    crashes_max: int = 2
    """The maximum number of members that crash."""
    grants_max: int = 2
    """The maximum number of times that one address is transferred, which its token counts as its epoch."""
    rounds_max: int = 2
    """The maximum number of ballot rounds for one decision."""
    decisions_max: int = 2
    """The number of decisions after which members stop proposing."""
    coalesces: bool = False
    """Whether members may merge adjacent ranges that they own."""
    keeps_epochs: bool = False
    """Whether a member may also renew its tokens without raising their epochs."""
    restarts: bool = False
    """Whether members may restart, and so lose the state that is not on disk."""
    idle_decisions_max: int = 0
    """The number of initial decisions that may be proposed without a removal or a pool change."""
    crashing: str = ""
    """The members that may crash. Empty means all members."""
    receivers: str = ""
    """The members that may receive grants. Empty means all members."""
    proposers: str = ""
    """The members that may propose decisions. Empty means all members."""
    extents: tuple[Range | None, ...] = ()
    """The address ranges that members may propose for the pool. None proposes to delete the pool."""
    excludes: bool = False
    """Whether members may propose to exclude the first address."""
    users: str = ""
    """The members whose clients may allocate addresses."""
    leavers: str = ""
    """The members that may transfer addresses that are in use, as a leaving daemon does."""
    retiring: str = ""
    """
    The electors whose hosts are about to be shut down, so that decisions should not keep them as electors.
    """
    prepares_max: int = 1
    """How often a proposer may send `Prepare` in one ballot. It repeats that while addresses are in use."""
    names: bool = False
    """Whether each address represents a sticky name, which the electors must store before it is used."""
    marked: str = ""
    """The members that decisions may mark as absent. If empty, that feature is disabled."""
    unanimous: tuple[type[Proposal], ...] = ()
    """The kinds of ballot before the switch to majority decisions. If empty, the world starts after it."""
    script: tuple[str, ...] = ()
    """
    The steps that are executed before the search starts.

    Each entry is a prefix of a step's label, or `SETTLE` to deliver all messages.
    """

    @property
    def peers(self) -> tuple[Peer, ...]:
        """The identities of all members, seeds first."""
        return tuple(Peer(name, 1) for name in self.seeds + self.newcomers)

    def members(self) -> tuple[Member, ...]:
        """Returns the initial state of each member."""
        pools = (pool(Range(0, len(self.owners))),)
        genesis = ClusterGenesis(b"", tuple(Peer(name, 1) for name in sorted(self.seeds)), pools)
        owners = [Peer(name, 1) for name in self.owners]
        ring = Ring.of(
            Run(address, address + 1, Token(0, 0), peer, peer) for address, peer in enumerate(owners)
        )
        config = replace(
            first_config(genesis), by_majority=not self.unanimous, absent=() if self.marked else None
        )
        return tuple(
            Member(replace(AcceptorState.new(peer, genesis), config=config), ring) for peer in self.peers
        )


SETTLE = "everything arrives"
"""A step in `World.script` that delivers all messages, in a fixed order, until nothing changes."""


def promise_steps(proposer: str, members: str, asked: int = 1) -> tuple[str, ...]:
    """
    Returns the scripted steps in which members promise for a proposer's first ballot.

    Each member receives the `Prepare`, and then the proposer receives all promises. `asked` selects a later
    `Prepare` of the same ballot, counted from 1.
    """
    again = f" ballot 0.1.{proposer} of decision 1 without nobody, asked again ({asked})" if asked > 1 else ""
    prepares = (f"{member} hears from {proposer}: promise{again}" for member in members)
    return (*prepares, *(f"{proposer} hears from {member}: I promise" for member in members))


def pool(extent: Range, excluded: tuple[Range, ...] = ()) -> Pool:
    """Returns the model's only pool, with the given addresses."""
    return Pool(POOL, RING.network, (PoolRange(RING.family, extent, RING.family.bits, excluded=excluded),))
