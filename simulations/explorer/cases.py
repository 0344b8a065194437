"""
Test cases that show that each of the daemon's safety rules is necessary.

A rule is necessary if something goes wrong without it. Each case therefore pairs a rule set from
`weakened_rules`, in which one rule is disabled, with a *world* (a small model cluster) in which the model
checker then finds a counterexample. `explore --without NAME` runs one case.

The members of a world have one-letter names, such as a, b and x, and its addresses are small integers. A
*grant* transfers an address to another member. `worlds.World` explains the fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType

from simulations.explorer import parked, weakened_rules
from simulations.explorer.catalog import WORLDS
from simulations.explorer.invariants import Invariant
from simulations.explorer.old_release import before_switch
from simulations.explorer.worlds import OperatorClaim, World, promise_steps
from weaveipam.core.rules import Rules


@dataclass(frozen=True, slots=True)
class Case:
    """A world to explore, and the rules that its members follow."""

    rules: Rules
    world: World
    invariants: tuple[Invariant, ...] = (Invariant.ONE_OWNER,)
    """The invariants to check. The others are skipped, because they may fail sooner without the rule."""


_INSIDE_POOL = (Invariant.INSIDE_POOL,)
"""The invariants for cases in which the missing rule leaves an address in use outside the pool."""

_SMALL = World(seeds="abx", owners="bx", crashing="x", crashes_max=1, grants_max=1, decisions_max=1)
"""Three members, of which x may grant its address to another member and may crash."""

_UNSEEN_GRANT = World(
    seeds="abcx",
    owners="x",
    proposers="ab",
    crashes_max=1,
    decisions_max=1,
    rounds_max=1,
    script=("x grants 0 to c", "c hears from x: 0", "x crashes"),
)
"""x has granted its address to c and crashed, so only c knows of the grant."""

_MINORITY_PROPOSAL = World(
    seeds="bcdx",
    owners="xd",
    proposers="bd",
    receivers="b",
    crashes_max=1,
    grants_max=1,
    decisions_max=1,
    script=("x grants 0 to b", "x crashes", "d proposes the removal of x", *promise_steps("d", "bc")),
)
"""Only d has accepted its proposal to reclaim the addresses of x, so a quorum can still decide otherwise."""

_OWNER_UNASKED = replace(
    WORLDS["owner-away"], script=("a proposes no pool", *promise_steps("a", "b"), "a waits no longer")
)
"""
Member a proposes to delete the pool, and continues without the promise of c, which owns the only address.
"""

CASES: Mapping[str, Case] = MappingProxyType(
    {
        "R1": Case(weakened_rules.IgnoresEarlierVotes(), WORLDS["outvoted"]),
        "R2": Case(weakened_rules.TrustsFenced(), _SMALL),
        "R2-serves": Case(weakened_rules.TransfersToFenced(), _SMALL, (Invariant.NOTHING_LOST,)),
        "R3": Case(weakened_rules.WidensRemovalWithinBallot(), WORLDS["chain"]),
        "R4": Case(weakened_rules.RemovesByMajority(), _UNSEEN_GRANT),
        "R4-alone": Case(
            weakened_rules.RemovesOnOneResponse(), before_switch(World(seeds="abx", owners="ax"))
        ),
        "R4-affirmed": Case(weakened_rules.NeedsNoSurvivorList(), WORLDS["electors"]),
        "R4-half": Case(
            weakened_rules.LetsEitherHalfDecide(),
            replace(WORLDS["apart"], seeds="ad"),
            (Invariant.AGREEMENT,),
        ),
        "R5": Case(weakened_rules.AppliesBeforeDecided(), _MINORITY_PROPOSAL),
        "R6": Case(
            weakened_rules.IgnoresOwnRemoval(),
            World(seeds="ax", owners="ax", proposers="a", claim=OperatorClaim.FORCED),
        ),
        "R7": Case(weakened_rules.RemovesRunningMembers(), replace(WORLDS["mistaken"], seeds="ax")),
        "admitted": Case(weakened_rules.AdmitsWithOneElector(), WORLDS["electors"]),
        "enrols": Case(weakened_rules.AdmitsDuringDecision(), before_switch(WORLDS["growing"])),
        "uses": Case(
            weakened_rules.VacatesUsedAddresses(),
            World(seeds="ab", owners="b", users="b", extents=(None,)),
            _INSIDE_POOL,
        ),
        "votes": Case(weakened_rules.DiscardsAcceptedProposals(), WORLDS["both-grow"]),
        "taken-up": Case(
            weakened_rules.RepeatsWithoutWithholding(), before_switch(WORLDS["taken-up"]), _INSIDE_POOL
        ),
        "late-call": Case(weakened_rules.FollowsLastPrepare(), WORLDS["given-up"], _INSIDE_POOL),
        "answer-stands": Case(weakened_rules.AcceptsAfterAdmitting(), before_switch(WORLDS["growing"])),
        "passed-over": Case(
            weakened_rules.NewcomerAssumesOwnVoteWon(),
            before_switch(WORLDS["passed-over"]),
            (Invariant.AGREEMENT,),
        ),
        "admits": Case(
            weakened_rules.AdmitsEveryAcceptor(), WORLDS["unenrolled"], (Invariant.ELECTORS_KNOW_MEMBERS,)
        ),
        "majority": Case(weakened_rules.DecidesWithOneElector(), WORLDS["two-pools"]),
        "new-electors": Case(
            weakened_rules.ElectsWithoutRoster(), WORLDS["new-electors"], (Invariant.ELECTORS_KNOW_MEMBERS,)
        ),
        "closed": Case(weakened_rules.ReclaimsWithoutAllPromises(), _UNSEEN_GRANT),
        "absent": Case(weakened_rules.TransfersToAbsent(), parked.MARK_KNOWN),
        "renewed": Case(weakened_rules.ReclaimsUnrenewedTokens(), parked.MARK_UNKNOWN),
        "late-grant": Case(weakened_rules.AcceptsLateGrants(), WORLDS["late-grant"]),
        "owners": Case(weakened_rules.ShrinksPoolWithoutOwners(), _OWNER_UNASKED, _INSIDE_POOL),
        "withheld": Case(weakened_rules.StopsWithholdingEarly(), WORLDS["owner-left-out"], _INSIDE_POOL),
        "restated": Case(weakened_rules.KeepsExcludedTokens(), WORLDS["excluded"], _INSIDE_POOL),
        "caught-up": Case(weakened_rules.CatchesUpWithoutOwners(), WORLDS["missed"]),
        "own-ballot": Case(weakened_rules.AssumesOwnVoteWon(), WORLDS["outvoted"]),
        "lost-majority": Case(weakened_rules.LearnsFromFenced(), WORLDS["lost-majority"], _INSIDE_POOL),
        "skips": Case(
            weakened_rules.SkipsNoDecisionNumbers(), WORLDS["unheard-of"], (Invariant.REMOVED_IS_BEHIND,)
        ),
        "name-stored": Case(weakened_rules.UsesNameWithoutQuorum(), WORLDS["name-taken"]),
        "names-frozen": Case(weakened_rules.StoresNamesDuringBallot(), WORLDS["name-taken"]),
        "names-passed": Case(weakened_rules.ElectsWithoutNames(), WORLDS["name-of-old-elector"]),
        "name-ended": Case(weakened_rules.TombstoneDeletesNewerRecord(), WORLDS["name-used-again"]),
        "end-stored": Case(
            weakened_rules.StoresNoTombstones(), WORLDS["name-ended"], (Invariant.STAYS_RELEASED,)
        ),
        "names-listed": Case(
            weakened_rules.KeepsOutdatedRecords(), WORLDS["end-forgotten"], (Invariant.STAYS_RELEASED,)
        ),
    }
)
"""The case for each disabled rule, by the name that the rule has in `docs/design/safety.md`."""
