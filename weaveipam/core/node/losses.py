"""
Notifies the daemon of lost sticky names and durable allocations, and of removals that may have lost some.

To survive the loss of their daemon, sticky names and durable allocations are replicated as *records* to the
electors (voting members). If there is only one elector, it replicates them to one other member, its
*standby*.

When a daemon is removed, the remaining members never learn what it had on its disk. They can only tell
whether replication may have failed: either the cluster did not replicate yet, or it has lost half or more of
its electors. Other removals are not reported, so that routine autoscaling leaves no findings in `weaveipam
check`.
"""

from __future__ import annotations

import math
from collections.abc import Container

from ring.ring import Peer
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, ClusterConfig
from weaveipam.core.protocol.effects import Notify, SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.voting import CandidacyQuery
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, display_name


class LossDetector:
    """The component that detects losses on one node. The node calls `follow` after each input."""

    def __init__(self, decisions: DecisionMember, local: LocalState, membership: MembershipView) -> None:
        self._decisions = decisions
        self._local = local
        self._membership = membership
        self._config: ClusterConfig | None = None
        """
        The configuration that was last examined, or None until the node is restored or has joined a cluster.
        """

    def restore(self) -> None:
        """Starts from the stored configuration, because even the first input can bring a removal."""
        self._config = self._decisions.acceptor.state.config

    def follow(self, now: float) -> list[Notify]:
        """Returns a notification for each loss since the last call."""
        losses = self._local.lost_names.take_new()
        before, self._config = self._config, self._decisions.acceptor.state.config
        if before is not None and before is not self._config:
            losses += self._removal_losses(before, self._config, now)
        return [Notify(loss) for loss in losses]

    def query_candidacy(self, header: Header, now: float) -> list[SendMessage]:
        """
        Returns a query for the sender's `Candidacy`, if needed, to send with the ack to its ping.

        A `Candidacy` shows that a member has been in contact, and so could replicate its records. Members
        announce it once, and only to electors. So an elector may have missed it, and a standby never receives
        it from the only elector.
        """
        electors = self._decisions.acceptor.state.config.electors
        must_know = self._local.me in electors or electors == (header.sender,)
        if must_know and header.sender not in self._decisions.candidacies.known(now):
            return [SendMessage(header.endpoint, CandidacyQuery())]
        return []

    def _removal_losses(self, before: ClusterConfig, after: ClusterConfig, now: float) -> list[Loss]:
        """Returns a loss for each member removed between two configurations whose records may be lost."""
        removed_peers = after.former_peers - before.former_peers
        # Only electors report, because an operator must acknowledge the finding on each node that has it.
        reporters = set(before.electors).difference(removed_peers) or after.electors
        if not removed_peers or self._local.me not in reporters:
            return []
        cause = self._loss_cause(before, after, self._decisions.candidacies.known(now))
        losses = []
        for peer in sorted(removed_peers):
            # A member that has left has handed over its records.
            if cause and self._membership.state_of(peer) is not MemberState.LEFT:
                name = display_name(peer, self._membership)
                losses.append(Loss("records-may-be-lost", f"{name} ({cause})"))
        return losses

    def _loss_cause(self, before: ClusterConfig, after: ClusterConfig, known: Container[Peer]) -> str:
        """Explains why any removed member's records may lack a replica, or returns "" without evidence."""
        if not before.by_majority:
            return "removed before the cluster began to replicate"
        # The decision number jumps by `SURVIVORS_SKIP` when a removal has cost the electors their quorum.
        if after.number - before.number >= SURVIVORS_SKIP and not self._had_no_records(before, after, known):
            return "removed with half or more of the electors"
        return ""

    def _had_no_records(self, before: ClusterConfig, after: ClusterConfig, known: Container[Peer]) -> bool:
        """
        Returns whether the lost electors are known to have had no records.

        That is the case if this daemon would have received their replicas, and stores none. `known` contains
        the members whose `Candidacy` has arrived.
        """
        if after.kept or any(record.kept for record in self._local.names.snapshot().names):
            return False
        is_standby = len(before.electors) == 1 and before.electors[0] in known
        if not is_standby and self._local.me not in before.electors:
            return False
        lost = after.former_peers.intersection(before.electors)
        return all(self._decisions.acceptor.heard_at(elector) > -math.inf for elector in lost)
