"""
Rejects the pool mode `layer2` until every member runs a release that supports it.

COMPAT(0.6.0, running): that release announces such a pool in `local` mode, so it would add addresses to the
hosts that the operator wants to keep free of them. No address can be duplicated, so the check is not part of
the decision, and relies on the wire version in each member's last packet.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import NamedTuple

from ring.ring import Peer
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.forming.known_identities import KnownIdentities
from weaveipam.core.node.packets import Packets
from weaveipam.core.protocol.effects import Reply, SendMessage, Step
from weaveipam.core.protocol.messages.voting import CandidacyQuery
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import Change, ChangePool
from weaveipam.core.protocol.values import Endpoint, MemberState, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.membership_view import MembershipView

LAYER2_SINCE = 5
"""The wire version of the first release that supports `layer2`."""
QUERY_TIMEOUT_S = 2.0
"""The most seconds that a change waits for reachable members to reveal their wire version."""
QUERY_INTERVAL_S = 0.5


class _WaitingChange(NamedTuple):
    change: Change
    arrived_at: float

    @property
    def timeout_at(self) -> float:
        return self.arrived_at + min(QUERY_TIMEOUT_S, self.change.wait_s / 2)


class UpgradeGate:
    """Passes clients' changes to the proposer, after checking that the members support them."""

    def __init__(
        self, decisions: DecisionMember, membership: MembershipView, known: KnownIdentities, packets: Packets
    ) -> None:
        self._decisions = decisions
        self._membership = membership
        self._known = known
        self._packets = packets
        self._waiting: dict[int, _WaitingChange] = {}
        self.wake_at = math.inf
        """When `wake` is next due, in seconds on the monotonic clock."""

    def change(self, request_id: int, change: Change, now: float) -> list[Step]:
        """Handles a change like `Proposer.change`. A change that enables `layer2` continues in `wake`."""
        if not self._enables_layer2(change):
            return self._decisions.proposer.change(request_id, change, now)
        self._waiting[request_id], self.wake_at = _WaitingChange(change, now), now
        return self.wake(now)

    def cancel(self, request_id: int) -> None:
        """Forgets a change whose client has disconnected."""
        self._waiting.pop(request_id, None)

    def wake(self, now: float) -> list[Step]:
        """Queries the members that may be outdated, and proposes or rejects changes whose wait is over."""
        if now < self.wake_at:
            return []
        # Any response will do, because its header contains the wire version.
        queries = [SendMessage(endpoint, CandidacyQuery()) for endpoint in self._unconfirmed()]
        steps: list[Step] = [*queries]
        for request_id, waiting in list(self._waiting.items()):
            if queries and now < waiting.timeout_at:
                continue
            del self._waiting[request_id]
            if refusal := self._refusal():
                steps.append(Reply(request_id, refusal))
            else:
                change = replace(waiting.change, wait_s=waiting.change.wait_s - (now - waiting.arrived_at))
                steps += self._decisions.proposer.change(request_id, change, now)
        due_times = (min(now + QUERY_INTERVAL_S, waiting.timeout_at) for waiting in self._waiting.values())
        self.wake_at = min(due_times, default=math.inf)
        return steps

    def _enables_layer2(self, change: Change) -> bool:
        pools = (change.wanted, *change.beside) if isinstance(change, ChangePool) else ()
        config = self._decisions.acceptor.state.config
        return any(_is_layer2(pool) and not _is_layer2(config.pool(pool.name)) for pool in pools if pool)

    def _unconfirmed(self) -> list[Endpoint]:
        """
        Returns the reachable members that have not shown their support to this process.

        A stored version is not enough, because it may predate a rollback of the whole cluster.
        """
        return [
            member.endpoint
            for member in self._membership.alive()
            if min(self._known.version_of(member.peer), self._packets.version_for(member.endpoint))
            < LAYER2_SINCE
        ]

    def _refusal(self) -> Refusal | None:
        """Returns the rejection that lists the members which may lack `layer2`, or None if there are none."""
        state, attendance = self._decisions.acceptor.state, self._decisions.proposer.attendance
        members = (attendance.present() | attendance.absent()) - state.config.former_peers
        versions = {
            peer.name: self._known.version_of(peer)
            for peer in sorted(members)
            if peer.name != state.me.name and self._may_run(peer)
        }
        problems = []
        if older := [name for name, version in versions.items() if 0 < version < LAYER2_SINCE]:
            problems.append(f"Upgrade {listed(older)}")
        unknown = [name for name, version in versions.items() if not version]
        # A daemon that joins never hears from a member that is down, so it relies on an earlier check.
        if unknown and not any(map(_is_layer2, state.config.pools)):
            problems.append(f"Start or remove {listed(unknown)}, whose release is unknown")
        if not problems:
            return None
        reason = "the mode layer2 needs a release after 0.6.0 on every member"
        return Refusal(Reason.NOT_READY, ". ".join([reason, *problems, "Until then, use the mode local"]))

    def _may_run(self, peer: Peer) -> bool:
        """Returns whether an identity has neither left the cluster nor been replaced by a later one."""
        latest = self._membership.get(peer.name)
        is_replaced = latest is not None and latest.peer > peer
        return not is_replaced and self._membership.state_of(peer) is not MemberState.LEFT


def _is_layer2(pool: Pool | None) -> bool:
    return pool is not None and pool.services == "layer2"
