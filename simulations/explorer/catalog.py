"""
The worlds that the model checker explores.

A *world* is a small cluster whose members have one-letter names, and whose addresses are small integers. Most
worlds start with a script of steps that leads close to a critical interleaving, which would otherwise be too
deep for an exhaustive search. Each step in a script is a prefix of a label from `step_labels` or `choices`.
The docstring of a world describes the situation after its script.

`worlds.World` explains the fields. The descriptions use these terms from `docs/design/safety.md`:

- A *grant* transfers an address from one member to another.
- Members make *decisions* with Paxos. A proposer starts a *ballot*, collects *promises*, and then asks the
  members to *accept* its proposal. The *electors* are the members whose votes count.
- A member *withholds* (stops allocating) the addresses that a proposal would remove from the pool.
- In the worlds about sticky *names*, each address represents one name. The electors store a record of each
  name that is in use, and a *tombstone* when it is released.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from ring.address import Range
from simulations.explorer import parked
from simulations.explorer.old_release import OldProposal, before_switch
from simulations.explorer.worlds import SETTLE, OperatorClaim, World, promise_steps
from weaveipam.core.decisions.unanimous import UnanimousProposal

_SECOND_PROPOSER = World(
    seeds="abx",
    owners="xxa",
    crashing="x",
    proposers="ab",
    crashes_max=1,
    grants_max=1,
    decisions_max=1,
    script=("x crashes", "a proposes the removal of x", "b hears from a: promise"),
)
"""Members a and b successively propose to remove x, which may have made a grant that only b knows of."""

_CHAIN = World(
    seeds="abcx",
    owners="x",
    crashing="bx",
    proposers="a",
    grants_max=2,
    decisions_max=1,
    rounds_max=2,
    script=(
        "x grants 0 to b",
        "b hears from x: 0",
        "x crashes",
        "a proposes the removal of x",
        *promise_steps("a", "c"),
    ),
)
"""
x has granted its address to b, which can pass it on. Only b knows of the grant while x is being removed.
"""

_CRASHED_PROPOSER = World(
    seeds="bcdx",
    owners="cxdb",
    proposers="bcd",
    grants_max=0,
    decisions_max=1,
    script=(
        "x crashes",
        "d proposes the removal of x",
        *promise_steps("d", "bc"),
        "d crashes",
    ),
)
"""d has proposed to give the addresses of x to c, and has crashed as the only member that accepted."""

_ELECTORS = World(
    seeds="abc",
    newcomers="n",
    owners="a",
    crashing="ab",
    proposers="bc",
    grants_max=1,
    decisions_max=1,
    rounds_max=1,
    script=("n asks to be admitted", "a hears from n: admit me"),
)
"""n joins, and the electors that know of it may crash."""

_GROWING = World(
    seeds="a",
    newcomers="bcn",
    owners="a",
    crashing="a",
    receivers="n",
    proposers="ab",
    crashes_max=1,
    rounds_max=1,
    grants_max=1,
    idle_decisions_max=1,
    script=(
        "b asks to be admitted",
        "c asks to be admitted",
        SETTLE,
        "a proposes a decision",
        "b hears from a: promise",
        "c hears from a: promise",
        "n asks to be admitted",
    ),
)
"""n joins while the only elector, a, is about to make b and c electors too."""

_PASSED_OVER = World(
    seeds="abc",
    newcomers="n",
    owners="a",
    crashing="a",
    proposers="ab",
    crashes_max=1,
    grants_max=0,
    decisions_max=1,
    idle_decisions_max=1,
    script=(
        "n asks to be admitted",
        "a hears from n: admit me",
        "a proposes a decision",
        *promise_steps("a", "bcn"),
        "n hears from a: accept",
        "a crashes",
    ),
)
"""Member a has crashed. No other elector has admitted n, or has accepted the proposal that n has accepted."""

_UNKNOWN_NEWCOMER = World(
    seeds="bcdefgy",
    newcomers="mn",
    owners="b",
    crashing="y",
    proposers="by",
    crashes_max=1,
    grants_max=0,
    decisions_max=1,
    idle_decisions_max=1,
    script=(
        "m asks to be admitted",
        SETTLE,
        "n asks to be admitted",
        "y hears from n: admit me",
        "y proposes a decision",
        *promise_steps("y", "bcdefgmn"),
        *(f"{name} hears from y: accept" for name in "mn"),
        "y crashes",
        "b proposes the removal of y",
        *promise_steps("b", "cdefgm"),
        *(f"{name} hears from b: accept" for name in "cdefgm"),
        *(f"b hears from {name}: I have accepted" for name in "cdefgm"),
    ),
)
"""The newcomer n has accepted a proposal, but members that do not know n decide on a different one."""

_DUPLICATE_MESSAGES = World(
    seeds="a",
    newcomers="bn",
    owners="a",
    proposers="b",
    crashes_max=1,
    grants_max=1,
    idle_decisions_max=1,
    script=("b asks to be admitted", SETTLE),
)
"""b sends a proposal to the only elector, and its messages may arrive twice."""

_ABANDONED_DELETION = World(
    seeds="ab",
    owners="b",
    users="b",
    proposers="a",
    extents=(None, Range(0, 2)),
    crashes_max=0,
    decisions_max=1,
    script=("a proposes no pool", *promise_steps("a", "b")),
)
"""
Member a has accepted its own proposal to delete the pool, and may propose a larger pool before b accepts.
"""

_REPEATED_DELETION = World(
    seeds="abc",
    owners="c",
    users="c",
    proposers="ab",
    extents=(None, Range(0, 2)),
    crashes_max=1,
    grants_max=1,
    decisions_max=1,
    idle_decisions_max=1,
    script=(
        "a proposes no pool",
        *promise_steps("a", "bc"),
    ),
)
"""Only a has accepted its proposal to delete the pool. The owner, c, may receive another ballot first."""

_BOTH_GROW = World(
    seeds="ab",
    owners="a",
    extents=(Range(0, 2),),
    crashes_max=0,
    decisions_max=1,
    script=(
        "a proposes a pool of 0-1",
        *promise_steps("a", "b"),
        "b hears from a: accept",
    ),
)
"""
Both members have accepted that a owns the pool's new address, but b may still propose itself as the owner.
"""

_MISTAKEN = World(seeds="abx", owners="ax", crashes_max=0, decisions_max=1, claim=OperatorClaim.WRONG)
"""Operators may mistakenly try to remove a member that is running and reachable."""
_PARTITIONED = World(
    seeds="abcd", owners="ad", proposers="ad", crashes_max=0, decisions_max=1, claim=OperatorClaim.PARTITIONED
)
"""The two sides of a partition may remove each other."""
_FORCED = World(seeds="abx", owners="ax", crashes_max=1, claim=OperatorClaim.FORCED)
"""Operators may force the removal of a running member."""


_FAULTLESS = World(seeds="abc", owners="a", crashes_max=0, grants_max=0, decisions_max=1)
"""A template with three electors, in which no member crashes and no address is granted."""

_TWO_POOLS = replace(_FAULTLESS, proposers="ab", extents=(Range(0, 2),))
"""Members a and b both propose to widen the pool, each with itself as the owner of the new address."""

_OUTVOTED = replace(
    _TWO_POOLS,
    script=("a proposes a pool", *promise_steps("a", "c"), "a waits no longer", "b proposes a pool"),
)
"""Only a has accepted its own proposal, and b has started a higher ballot."""

_OWNER_UNREACHABLE = replace(
    _FAULTLESS, owners="c", users="c", proposers="ab", extents=(None,), idle_decisions_max=1
)
"""A quorum wants to delete the pool, but the remaining member, c, owns its only address."""

_ALL_WITHHOLD = ("a proposes no pool", *promise_steps("a", "bc"), *promise_steps("a", "bc", asked=2))
"""The steps in which a proposes to delete the pool, and all members stop allocating from it."""

_OWNER_LEFT_OUT = replace(_OWNER_UNREACHABLE, script=(*_ALL_WITHHOLD, "b hears from a: accept"))
"""A quorum has accepted the deletion of the pool. The owner, c, may receive another ballot first."""

_EXCLUDED = replace(
    _FAULTLESS, owners="aa", users="c", proposers="a", receivers="c", grants_max=1, excludes=True
)
"""A quorum may exclude an address from the pool, which its owner may then grant to the third member, c."""

_NEW_ELECTORS = World(
    seeds="a",
    newcomers="bcn",
    owners="a",
    crashing="a",
    crashes_max=1,
    grants_max=0,
    idle_decisions_max=1,
    script=(
        *(f"{name} asks to be admitted" for name in "bcn"),
        SETTLE,
        "a proposes a decision",
        *promise_steps("a", "bc"),
    ),
)
"""The only elector is about to make b and c electors, but they do not know the fourth member, n."""

_MISSED = World(
    seeds="abc",
    owners="a",
    proposers="a",
    receivers="b",
    extents=(None, Range(0, 1)),
    crashes_max=0,
    grants_max=1,
    script=(
        "a grants 0 to b",
        "b hears from a: 0",
        *_ALL_WITHHOLD,
        "c hears from a: accept",
        "a hears from c: I have accepted",
        "c hears from a: decision 1",
        "a proposes a pool",
    ),
)
"""The pool is deleted and created again, and b, the former owner of its address, misses both decisions."""

_LOST_MAJORITY = World(
    seeds="abc",
    newcomers="n",
    owners="a",
    users="c",
    crashing="ab",
    proposers="bcn",
    grants_max=0,
    extents=(Range(0, 2),),
    script=(
        "n asks to be admitted",
        SETTLE,
        "c proposes a pool",
        *promise_steps("c", "b"),
        "c waits no longer",
        "b hears from c: accept",
        "b proposes a pool",
        *promise_steps("b", "a"),
        "b waits no longer",
        "a hears from b: accept",
        "b hears from a: I have accepted",
        "c hears from b: decision 1",
        "b hears from c: decision 0",
        "a crashes",
        "b crashes",
        "n proposes the removal of a and b",
        *promise_steps("n", "c"),
        "c hears from n: accept",
    ),
)
"""Two of three electors have assigned a new address to the third, c, and crash before c learns of it."""

_UNKNOWN_DECISION = replace(
    _TWO_POOLS,
    proposers="ac",
    crashes_max=2,
    script=(
        "a proposes a pool",
        *promise_steps("a", "b"),
        "a waits no longer",
        "b hears from a: accept",
        "a hears from b: I have accepted",
    ),
)
"""Two of three electors have made a decision that the third, c, knows nothing about."""

_NAMES = replace(_FAULTLESS, owners="c", users="ac", proposers="a", names=True)
"""Member a may take over the unused names of c, while c may start to use its name."""

_TAKEOVER_PROPOSED = (
    "a proposes to take the unused names of c",
    *promise_steps("a", "b"),
    "a waits no longer",
)
"""The steps in which a proposes to take over the unused names of c, and b promises."""

_NAMES_LISTED = (*promise_steps("a", "b", asked=2), "a waits no longer")
"""The steps of the second round of that ballot, in which the electors list their names."""

_NAME_CLAIMED = ("c claims 0", "c hears from c: store", "c hears from c: I have stored")
"""The steps in which c asks the electors to store the name 0, and stores it as one of those electors."""

_NAME_MOVED = replace(
    _NAMES,
    script=(
        *_NAME_CLAIMED,
        *_TAKEOVER_PROPOSED,
        *_NAMES_LISTED,
        "b hears from a: accept",
        "a hears from b: I have accepted",
        "a claims 0",
        "a hears from a: store",
        "a hears from a: I have stored",
    ),
)
"""
A decision has moved a name to a after its former owner, c, had started to claim it. Both want to use it.
"""

_NAME_USED_AGAIN = replace(
    _NAMES,
    grants_max=1,
    script=(
        *_NAME_CLAIMED,
        "b hears from c: store",
        "c hears from b: I have stored",
        "c allocates 0",
        "c releases 0",
        *_NAME_CLAIMED,
        "b hears from c: store",
        "c hears from b: I have stored",
        "c allocates 0",
        *_TAKEOVER_PROPOSED,
    ),
)
"""c has released a name and uses it again, while the tombstone from the release is still in flight."""

_TOMBSTONE_MISSED = (
    *_NAME_CLAIMED,
    "a hears from c: store",
    "c hears from a: I have stored",
    "c allocates 0",
    "c releases 0",
    *(f"{elector} hears from c: end" for elector in "bc"),
    *(f"c hears from {elector}: I have stored the name of request 2" for elector in "bc"),
)
"""The steps in which c uses and releases a name, and a stores the name but misses its tombstone."""

_NAME_RELEASED = replace(_NAMES, script=(*_TOMBSTONE_MISSED, *_TAKEOVER_PROPOSED))
"""The elector a has missed the tombstone of a released name, and asks b for its list of names."""

_TOMBSTONE_DROPPED = replace(
    _NAMES,
    proposers="ab",
    decisions_max=2,
    script=(
        *_TOMBSTONE_MISSED,
        "b proposes to take the unused names of a",
        *promise_steps("b", "c"),
        "b waits no longer",
        *promise_steps("b", "c", asked=2),
        "b waits no longer",
        "c hears from b: accept",
        "b hears from c: I have accepted",
        "a hears from b: decision 1 is made",
        "b hears from a: decision 0 is made",
        "a hears from b: 1 decisions",
        "a proposes to take the unused names of c",
        "b hears from a: promise",
        "a hears from b: I promise ballot 0.1.a",
        "a waits no longer",
    ),
)
"""
b and c have replaced a name's tombstone with a complete list of names, but a still has the stale record.
"""

_NAME_OF_OLD_ELECTOR = World(
    seeds="c",
    newcomers="ab",
    owners="c",
    users="ac",
    proposers="ac",
    names=True,
    crashes_max=0,
    grants_max=0,
    idle_decisions_max=1,
    script=(
        "a asks to be admitted",
        "b asks to be admitted",
        SETTLE,
        *_NAME_CLAIMED,
        "c allocates 0",
        "c proposes a decision",
        SETTLE,
        *_TAKEOVER_PROPOSED,
    ),
)
"""The only elector stored a name before a and b became electors. Those two now form a quorum on their own."""

WORLDS: Mapping[str, World] = MappingProxyType(
    {
        "three": World(seeds="abx", owners="bxa", decisions_max=2, grants_max=2, coalesces=True),
        "four": World(seeds="abcx", owners="cxa", grants_max=1),
        "five": World(seeds="abcdx", owners="xdb", grants_max=2),
        "pair": World(seeds="ab", newcomers="mn", owners="ab", grants_max=1, idle_decisions_max=1),
        "joining": World(seeds="abc", newcomers="n", owners="ab", grants_max=2),
        "leftover": World(seeds="ax", newcomers="n", owners="ax", grants_max=2, restarts=True),
        "again": _SECOND_PROPOSER,
        "electors": _ELECTORS,
        "growing": _GROWING,
        "passed-over": _PASSED_OVER,
        "unenrolled": before_switch(_UNKNOWN_NEWCOMER),
        "doubled": _DUPLICATE_MESSAGES,
        "chain": _CHAIN,
        "two-ask": _CRASHED_PROPOSER,
        "sole": World(
            seeds="a",
            newcomers="bcn",
            owners="a",
            idle_decisions_max=2,
            script=("b asks to be admitted", "c asks to be admitted", SETTLE),
        ),
        "mistaken": _MISTAKEN,
        "apart": _PARTITIONED,
        "forced": _FORCED,
        "forced-join": World(
            seeds="abx", newcomers="n", owners="ax", crashes_max=1, claim=OperatorClaim.FORCED
        ),
        "grow-or-delete": World(
            seeds="abc",
            owners="ab",
            users="ab",
            extents=(Range(0, 3), Range(0, 1), None),
            crashes_max=0,
            grants_max=1,
            decisions_max=1,
        ),
        "created-again": World(
            seeds="ab",
            owners="a",
            users="ab",
            extents=(Range(0, 1), Range(0, 2), None),
            crashes_max=0,
            grants_max=1,
        ),
        "change-and-remove": World(
            seeds="abx",
            owners="xa",
            users="ax",
            crashing="x",
            extents=(Range(1, 3), None),
            crashes_max=1,
            grants_max=1,
        ),
        "grow-and-join": World(
            seeds="a", newcomers="mn", owners="a", crashing="a", extents=(Range(0, 2),), grants_max=1
        ),
        "drained": World(
            seeds="abc",
            owners="ab",
            users="b",
            proposers="ac",
            extents=(Range(0, 1),),
            crashes_max=0,
            grants_max=1,
            decisions_max=1,
            idle_decisions_max=1,
            prepares_max=3,
        ),
        "handed-over": World(
            seeds="abx",
            owners="x",
            users="abx",
            leavers="x",
            proposers="ab",
            extents=(None,),
            crashes_max=1,
            grants_max=2,
            decisions_max=1,
            script=("x allocates 0",),
        ),
        "taken-up": _REPEATED_DELETION,
        "both-grow": before_switch(_BOTH_GROW),
        "given-up": before_switch(_ABANDONED_DELETION),
        "two-pools": _TWO_POOLS,
        "outvoted": _OUTVOTED,
        "owner-away": _OWNER_UNREACHABLE,
        "owner-left-out": _OWNER_LEFT_OUT,
        "new-electors": _NEW_ELECTORS,
        "shrinking": replace(
            _TWO_POOLS, proposers="ac", retiring="ab", crashes_max=2, decisions_max=2, idle_decisions_max=1
        ),
        "excluded": _EXCLUDED,
        "missed": _MISSED,
        "parked": parked.PARKED,
        "renewed": parked.RENEWED,
        "epoch-kept": parked.EPOCH_KEPT,
        "either-renewal": replace(parked.PARKED, owners="xb", keeps_epochs=True, coalesces=True),
        "third-node": parked.THIRD_NODE,
        "late-grant": parked.LATE_GRANT,
        "lost-majority": _LOST_MAJORITY,
        "unheard-of": _UNKNOWN_DECISION,
        "names": replace(_NAMES, users="abc", proposers="ab", crashes_max=1, grants_max=1, decisions_max=2),
        "name-taken": _NAME_MOVED,
        "name-used-again": _NAME_USED_AGAIN,
        "name-ended": _NAME_RELEASED,
        "end-forgotten": _TOMBSTONE_DROPPED,
        "name-of-old-elector": _NAME_OF_OLD_ELECTOR,
        "upgrade": World(
            seeds="abx",
            owners="xa",
            crashing="x",
            crashes_max=1,
            grants_max=1,
            decisions_max=3,
            idle_decisions_max=3,
            extents=(Range(0, 3),),
            unanimous=(UnanimousProposal, OldProposal),
        ),
    }
)
"""All worlds by name. None of them violates an invariant while all rules are enabled."""
