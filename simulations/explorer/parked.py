"""
Worlds (model clusters) in which a member is removed while another member, `p`, is unreachable.

A removal normally needs a promise from every remaining member, because any of them may have received a
*grant* (a transfer of addresses) from the removed one. So that `p` does not block removals forever, a
decision *marks* it as absent. It may still be running behind a network partition, and is then called
*parked*.

A member that knows of the mark grants nothing to `p`. It proves that by *renewing* its *tokens*, which are
the version numbers of its addresses. A removal can reclaim the addresses with renewed tokens without asking
`p`. See "Removals while a member is down" in `docs/design/safety.md`.
"""

from __future__ import annotations

from dataclasses import replace

from simulations.explorer.worlds import World, promise_steps


def _decision_steps(proposer: str, members: str) -> tuple[str, ...]:
    """
    Returns the steps that complete a ballot after `members` have promised.

    Afterwards, only the proposer knows the result.
    """
    return (
        f"{proposer} waits no longer",
        *(f"{member} hears from {proposer}: accept" for member in members),
        *(f"{proposer} hears from {member}: I have accepted" for member in members),
    )


def _catch_up_steps(member: str, number: int = 1) -> tuple[str, ...]:
    """Returns the steps in which a member that has missed all decisions gets the configuration from `a`."""
    return (
        f"{member} hears from a: decision {number}",
        f"a hears from {member}: decision 0",
        f"{member} hears from a: {number} decisions",
    )


_MARKED = (
    "a proposes a decision",
    *promise_steps("a", "b"),
    *_decision_steps("a", "b"),
    "b hears from a: decision 1",
)
"""The steps in which a and b decide to mark p as absent."""

PARKED = World(
    seeds="abpx",
    owners="x",
    marked="p",
    crashing="x",
    proposers="a",
    crashes_max=1,
    grants_max=2,
    rounds_max=1,
    decisions_max=3,
    idle_decisions_max=1,
    script=_MARKED,
)
"""x owns the only address, and does not know yet that p is marked as absent."""

RENEWED = replace(
    PARKED,
    script=(*_MARKED, *_catch_up_steps("x"), "x renews its tokens", "a hears from x: 0"),
    proposers="ap",
)
"""The owner, x, has renewed its token. p may propose a decision, which clears its mark."""

EPOCH_KEPT = replace(
    PARKED,
    keeps_epochs=True,
    proposers="ap",
    script=(*_MARKED, *_catch_up_steps("x"), "x renews only its generations"),
)
"""x has renewed its token with epoch 0, so its statement looks like one of the decision that marked p."""

MARK_UNKNOWN = replace(PARKED, script=(*_MARKED, "x grants 0 to p", "p hears from x: 0", "x crashes"))
"""x has granted its address to p without knowing of the mark, and has crashed. Only p knows of the grant."""

MARK_KNOWN = replace(
    RENEWED,
    proposers="a",
    receivers="p",
    decisions_max=2,
    script=(*RENEWED.script, "b hears from x: 0", *_catch_up_steps("p")),
)
"""All members know of the mark, and p is the only possible receiver of a grant."""

THIRD_NODE = replace(
    PARKED,
    seeds="abcpxy",
    crashing="xy",
    crashes_max=2,
    grants_max=3,
    receivers="py",
    decisions_max=2,
    script=(
        "a proposes a decision",
        *promise_steps("a", "bc"),
        *_decision_steps("a", "bc"),
        *(f"{member} hears from a: decision 1" for member in "bc"),
        *_catch_up_steps("x"),
        "x renews its tokens",
        "a hears from x: 0",
        "x grants 0 to y",
        "x crashes",
    ),
)
"""x has granted the address to y, which does not know of the mark and may pass the address on to p."""

LATE_GRANT = replace(
    PARKED,
    owners="p",
    receivers="bx",
    script=(
        "p grants 0 to x",
        "x hears from p: 0",
        "x grants 0 to b",
        "x crashes",
        *_MARKED,
        "a proposes the removal of x",
        "b hears from a: promise ballot 1.1.a",
        "a hears from b: I promise ballot 1.1.a",
        "a waits no longer",
        "b hears from a: accept in ballot 1.1.a",
        "a hears from b: I have accepted ballot 1.1.a",
        "b hears from a: decision 2",
        *_catch_up_steps("p", 2),
        "a hears from p: 0",
    ),
)
"""
Member x was removed while only p knew that x had an address. Its grant of that address to b is in flight.
"""
