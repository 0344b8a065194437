"""
Lets the removal of a member finish while other members are down.

Suppose that node X is removed while node P is down. X may have transferred some addresses to P without any
other member knowing, so it is unsafe to reassign X's addresses. Normally the removal therefore needs a
*promise* (a Paxos phase 1 response) from every remaining member. Until then X is *closed*: it is no longer a
member, but still owns its addresses.

The cluster avoids that wait by ruling P out in advance, while X is still running:

1. When P has been unreachable for a while, a decision *marks* it as absent.
2. Every daemon that knows this decision stops transferring addresses to P.
3. Each of those daemons *renews* its addresses: it raises their version (*token*) to the decision's number.

Only a daemon that knows the decision can own a renewed address, so the address cannot reach P, not even
through a third daemon. A removal can therefore reclaim renewed addresses without P's promise.

When P returns and learns of its mark, it proposes a decision, because the first decision in which it takes
part clears the mark. `docs/design/safety.md` has the full argument.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from random import Random

from ring.ring import Peer, Ring, Run
from weaveipam.core.decisions.names import owners_of
from weaveipam.core.protocol.decisions import Absence, ClusterConfig
from weaveipam.core.protocol.requests.membership import PendingReclaim
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.settings import AllocationSettings

CHECKS_MIN = 2
"""
The minimum number of consecutive `Housekeeping` checks that a member must miss before it is marked.

A restart takes less time than that.
"""
MEMBERS_PER_CHECK = 8
"""
The required number of checks grows by one for every this many members.

Larger clusters wait longer because a mark is more expensive there: every member announces its renewed tokens
to all others.
"""
CHECKS_MAX = 40
"""The maximum number of required checks, however large the cluster is."""


def next_absences(
    config: ClusterConfig, number: int, silent: Collection[Peer], overdue: Collection[Peer]
) -> tuple[Absence, ...]:
    """
    Returns the marks that apply after a decision, sorted by member.

    A member that has promised loses its mark. Any other marked member keeps its original mark.

    Args:
        config: The configuration before the decision.
        number: The number of the decision.
        silent: The remaining members that have not promised.
        overdue: The members to mark if they have not promised.
    """
    since = dict.fromkeys(overdue, number) | config.absent_since
    return tuple(Absence(peer, since[peer]) for peer in sorted(silent) if peer in since)


def reclaimable_members(
    closed: Collection[Peer],
    silent: Collection[Peer],
    config: ClusterConfig,
    rings: Mapping[RingId, Ring],
    rules: Rules = RULES,
) -> frozenset[Peer]:
    """
    Returns the `closed` members whose addresses can be reclaimed without the `silent` members' promises.

    That is safe if all silent members are marked as absent, and all addresses of the closed member have been
    renewed since the latest of those marks. None of them can then have reached a silent member.
    """
    since = config.absent_since
    if not closed or not all(member in since for member in silent):
        return frozenset()
    marked_at = max((since[member] for member in silent), default=0)
    runs = (run for ring in rings.values() for run in ring if run.owner in closed)
    return frozenset(closed).difference(
        run.owner for run in runs if not rules.postdates_marks(run, marked_at)
    )


def pending_reclaims(
    silent: Collection[Peer], config: ClusterConfig, rings: Mapping[RingId, Ring]
) -> tuple[PendingReclaim, ...]:
    """Groups the closed members by the `silent` members that keep them out of `reclaimable_members`."""
    if not config.closed:
        return ()
    closed, since = frozenset(config.closed), config.absent_since
    oldest: dict[Peer, Run] = {}
    for run in (run for ring in rings.values() for run in ring if run.owner in closed):
        if run.owner not in oldest or run.token < oldest[run.owner].token:
            oldest[run.owner] = run

    def waits_for(owner: Peer, member: Peer) -> bool:
        if member not in since:
            return True
        return owner in oldest and not RULES.postdates_marks(oldest[owner], since[member])

    groups: dict[frozenset[Peer], list[Peer]] = {}
    for owner in sorted(closed):
        awaited = frozenset(member for member in silent if waits_for(owner, member))
        groups.setdefault(awaited, []).append(owner)
    return tuple(PendingReclaim(tuple(owners), tuple(sorted(awaited))) for awaited, owners in groups.items())


def owners_sharing_with_unreachable(
    kept: Iterable[Allocation], rings: Mapping[RingId, Ring], reachable: Collection[Peer]
) -> frozenset[Peer]:
    """
    Returns all owners of those allocations whose addresses partly belong to an unreachable member.

    An allocation can have several owners if its addresses were being transferred when a member failed.
    """
    all_owners: set[Peer] = set()
    for allocation in kept:
        owners = set(owners_of(allocation, rings))
        if not owners.issubset(reachable):
            all_owners |= owners
    return frozenset(all_owners)


class AbsenceWatch:
    """Decides when to mark other members as absent, and when to ask for this member's mark to be cleared."""

    def __init__(self, settings: AllocationSettings, rng: Random) -> None:
        self._settings = settings
        self._rng = rng
        self._missed_checks: dict[Peer, int] = {}
        """For each unreachable member, the number of consecutive checks that have found it unreachable."""
        self.overdue: frozenset[Peer] = frozenset()
        """The members that have been unreachable for long enough to be marked."""
        self.clear_mark_at = math.inf
        """
        When this member proposes a decision that clears its own mark, in seconds on the monotonic clock.
        """

    def count(self, unreachable: Collection[Peer], member_count: int) -> None:
        """Records which members a housekeeping check has found unreachable, and updates `overdue`."""
        required_checks = min(CHECKS_MIN + member_count // MEMBERS_PER_CHECK, CHECKS_MAX)
        self._missed_checks = {member: self._missed_checks.get(member, 0) + 1 for member in unreachable}
        self.overdue = frozenset(
            member for member, checks in self._missed_checks.items() if checks >= required_checks
        )

    def schedule_mark_clearing(self, me: Peer, config: ClusterConfig, now: float) -> None:
        """
        Sets `clear_mark_at` to a new random time, or to infinity if this member is not marked.

        One ballot clears the marks of all members that take part in it. So if a whole zone returns, its
        members spread their attempts over time, and each postpones its attempt when it sees another member's
        ballot.
        """
        since = config.absent_since
        if me not in since:
            self.clear_mark_at = math.inf
            return
        self.clear_mark_at = now + self._settings.repeat_s * (1 + len(since) * self._rng.random())
