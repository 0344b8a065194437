"""
COMPAT(0.2.0, stored): the last unanimous ballot, which switches an old cluster to majority decisions.

In clusters that 0.1.0 or 0.2.0 formed, every decision was unanimous at first. The stored configuration of
such a cluster lacks `by_majority`, and its members may have stored an unfinished ballot. Those members assume
that they never miss a decision, and the electors have no replicas of their sticky names. So all members must
promise and accept once more. The decision sets `by_majority`, unless it has to repeat a stored proposal.

`ballot.py` has the base class, and defines the terms *vote*, *vacate* and *withhold*.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.protocol.decisions import Vote
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.extent import removed_ranges


def proposal_class(state: AcceptorState) -> type[Proposal]:
    """Returns the class of ballot that a member in this state uses for its next decision."""
    return Proposal if state.config.by_majority else UnanimousProposal


@dataclass(frozen=True, slots=True, kw_only=True)
class UnanimousProposal(Proposal):
    """A ballot in which every remaining member must promise and accept."""

    votes_failed: bool = False
    """Whether it is certain that none of the earlier votes became a decision."""

    def with_withholding_postponed(self) -> Proposal:
        """
        Returns the ballot unchanged.

        Postponing is unnecessary under the unanimous rules, because any higher ballot lets the members
        allocate the withheld addresses again.
        """
        return self

    @property
    def asked_to_accept(self) -> frozenset[Peer]:
        """All remaining members."""
        return self.participants

    def needs_all(self, rules: Rules = RULES) -> bool:  # noqa: ARG002 - as in `Proposal`
        return True

    def with_next_round(self, rules: Rules = RULES) -> Proposal | None:
        """
        Returns the next `Prepare` round, or None if the promises suffice for a command.

        Under these rules, members may have stopped withholding the addresses of an earlier proposal.
        """
        return self.with_more_spans() or self.with_withholding_round(rules) or self.without_failed_vote(rules)

    def with_withholding_round(self, rules: Rules = RULES) -> Proposal | None:
        """
        Returns a round that asks the members to withhold the addresses that the command will remove.

        Returns None if they already withhold them. The round is needed if the ballot must repeat an earlier
        proposal, which may remove different addresses than the current request.
        """
        vote = self._vote(rules)
        vacates = self.request.vacates
        if vote is not None:
            vacates = removed_ranges(self.state.pools, self.state.config.after(vote.command).pools)
        same = rules.all_withheld(self.vacates, vacates)
        return None if same else replace(self.with_new_round(), vacates=vacates)

    def without_failed_vote(self, rules: Rules = RULES) -> Proposal | None:
        """
        Returns a round without the earlier proposal if that proposal has failed, and otherwise None.

        The proposal has failed if it removes addresses that are in use at a member. That member has not
        accepted it, and after its new promise it never will.
        """
        if self._vote(rules) is None or not rules.vote_failed(in_use=bool(self.uses)):
            return None
        return replace(self.with_new_round(), votes_failed=True)

    def is_blocked(self, rules: Rules = RULES) -> bool:
        """Returns whether the proposal removes addresses in use, even if it is a repeated proposal."""
        return not rules.may_vacate(in_use=bool(self.uses))

    def with_names_round(self, rules: Rules = RULES) -> Proposal | None:  # noqa: ARG002 - as above
        """Returns a round that asks all members for their names, because the electors have no records yet."""
        is_needed = self.request.name_space and not self.asks_names
        return replace(self.with_new_round(), asks_names=True) if is_needed else None

    def is_overtaken(self, state: AcceptorState) -> bool:  # noqa: ARG002 - as above
        """Returns False, because once all members have accepted, every later ballot repeats the proposal."""
        return False

    def _vote(self, rules: Rules) -> Vote | None:
        return None if self.votes_failed else rules.vote_to_repeat(self.votes)

    def _skips(self, rules: Rules) -> int:  # noqa: ARG002 - as above
        """Returns 0, because the lost electors cannot have decided anything without the survivors."""
        return 0
