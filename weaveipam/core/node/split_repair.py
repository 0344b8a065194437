"""
Restores what running containers need after this member has abandoned its configuration in a split.

In a *split* (see `splits`), members have conflicting results for the same decision, and the losing side
adopts the configuration of the winning side. That causes two problems for a member on the losing side:

- A pool that only the losing side had is *lost*, although containers may still use its addresses. This module
  proposes the pool again.
- The winning side's electors (voting members) may never have admitted this member, so it is missing from
  their *roster*. This module asks them for admission.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from ring.address import meeting, subtract
from ring.ring import Peer
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.decisions.pool_change import request_for
from weaveipam.core.protocol.decisions import ClusterConfig, RingRanges
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages.voting import AdmissionRequest, AdmissionVote
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.pools import Change, ChangeNetwork, ChangePool
from weaveipam.core.protocol.values import Pool, PoolRange, RingId
from weaveipam.core.rules import RULES
from weaveipam.core.state.extent import added_ranges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity

SUFFIX = "-split"
"""The name suffix of the pool that replaces a lost pool, if the lost pool conflicts with an existing one."""
NAME_PREFIX_MAX = 48
"""The most characters of the lost pool's name that precede `SUFFIX`, so that the result is a valid name."""


class SplitRepair:
    """The component that proposes lost pools again and requests readmission. It is idle until `begin`."""

    def __init__(self, decisions: DecisionMember, local: LocalState, membership: MembershipView) -> None:
        self._decisions = decisions
        self._local = local
        self._membership = membership
        self._lost: list[Pool] = []
        """The lost pools whose addresses are still in use on this node."""
        self._proposed: Change | None = None
        """The change that was last proposed, if any."""
        self._admitted_by: set[Peer] | None = None
        """The electors that have confirmed this member on their roster, or None if no more are needed."""
        self.wake_at = math.inf
        """When `wake` is next due, in seconds on the monotonic clock."""

    def begin(self, earlier: Sequence[Pool], now: float) -> None:
        """Starts the repair. `earlier` contains the pools of the configuration that was just abandoned."""
        self._lost += pools_in_use(self._local, earlier, self._local.pools.listed)
        self._admitted_by, self.wake_at = set(), now

    def admitted_by(self, elector: Peer, vote: AdmissionVote) -> None:
        """Counts an elector's admission vote."""
        if self._admitted_by is not None and vote.newcomer == self._local.me:
            self._admitted_by.add(elector)

    def wake(self, now: float) -> list[Step]:
        """Proposes the next missing pool, and asks the electors to add this member to the roster."""
        if now < self.wake_at:
            return []
        steps = [*self._ask_for_admission(), *self._propose_pool(now)]
        is_done = not self._lost and self._admitted_by is None
        self.wake_at = math.inf if is_done else now + 2 * self._local.settings.inquiry_s
        return steps

    def _ask_for_admission(self) -> list[SendMessage]:
        state = self._decisions.acceptor.state
        if self._admitted_by is None:
            return []
        if state.me in state.electors or RULES.is_admitted(state.electors, self._admitted_by):
            self._admitted_by = None
            return []
        members = (as_identity(peer, self._membership) for peer in sorted(state.electors - self._admitted_by))
        request = AdmissionRequest(state.config.number, knows_absences=state.config.absent is not None)
        return [SendMessage(member.endpoint, request) for member in members if member]

    def _propose_pool(self, now: float) -> list[Step]:
        proposer, readiness = self._decisions.proposer, self._local.readiness
        if self._proposed in proposer.changes or not (readiness.voting and readiness.admitted):
            return []
        config = self._decisions.acceptor.state.config
        self._lost = pools_in_use(self._local, self._lost, config.pools)
        if not self._lost:
            return []
        pool = self._lost.pop(0)
        self._lost.append(pool)  # rotate, so that a rejected pool blocks no other
        self._proposed = restoring_change(pool, config)
        return proposer.want(self._proposed, now)


def pools_in_use(
    local: LocalState, before: Sequence[Pool], after: Sequence[Pool], *, only_own: bool = False
) -> list[Pool]:
    """
    Returns the pools in `before` with addresses that are in use on this node, but in no pool of `after`.

    With `only_own`, allocations whose addresses another member owns are ignored.
    """
    removed_ranges = (
        {span.ring: span.ranges for span in added_ranges(after, before)} if local.allocations else {}
    )

    def is_used(ring: RingId, part: PoolRange) -> bool:
        return any(
            not allocation.is_idle and not (only_own and local.foreign.includes(allocation))
            for addresses in meeting(removed_ranges.get(ring, ()), part.range)
            for allocation in local.allocations.within(ring, addresses)
        )

    return [
        pool
        for pool in (before if removed_ranges else ())
        if any(is_used(RingId(pool.network, part.family), part) for part in pool.ranges)
    ]


def restoring_change(pool: Pool, config: ClusterConfig) -> Change:
    """
    Returns the next change that brings the addresses of a lost pool back into a configuration.

    A missing network is created first. The pool is then restored unchanged if it does not conflict. Otherwise
    a disabled pool receives those of its addresses that no other pool contains.
    """
    if not config.has_network(pool.network):
        return ChangeNetwork(pool.network, exists=True)
    unchanged = ChangePool(pool.name, None, pool)
    if not isinstance(request_for(unchanged, config), Refusal):
        return unchanged
    name = pool.name[:NAME_PREFIX_MAX] + SUFFIX
    current = config.pool(name)
    ranges = [*_ranges_within(pool, added_ranges(config.pools, [pool])), *(current.ranges if current else ())]
    ranges.sort(key=lambda part: (part.family, part.range))
    return ChangePool(name, current, Pool(name, pool.network, tuple(ranges), True, manual=pool.is_opt_in))


def _ranges_within(pool: Pool, spans: Sequence[RingRanges]) -> list[PoolRange]:
    """Returns the parts of a pool's ranges that lie within `spans`."""
    return [
        PoolRange(
            part.family,
            piece,
            part.prefix_length,
            part.gateway,
            meeting(subtract(part.excluded, part.beyond_limit), piece),
            attributes=part.attributes,
        )
        for span in spans
        for part in pool.ranges
        if part.family is span.ring.family
        for piece in meeting(span.ranges, part.range)
    ]
