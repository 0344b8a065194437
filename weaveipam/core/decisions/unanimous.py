"""
COMPAT(0.2.0, stored): the ballot that ends the rules of 0.1.0, under which every decision was unanimous.

It serves stored data: a configuration without `by_majority`, perhaps with an unfinished ballot. A member that
follows such a configuration cannot miss a decision, and its names have no records at the electors. So all
members promise and accept once more. The decision sets `by_majority`, unless it repeats a stored proposal.

A cluster that 0.2.0 formed began with such a configuration too.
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
    """The kind of ballot that makes the next decision of a member."""
    return Proposal if state.config.by_majority else UnanimousProposal


@dataclass(frozen=True, slots=True, kw_only=True)
class UnanimousProposal(Proposal):
    """A ballot in which every remaining member promises and accepts."""

    votes_failed: bool = False
    """Whether it is certain that none of the votes is decided."""

    def withholding_later(self) -> Proposal:
        """The same ballot: here a higher ballot ends the withholding too."""
        return self

    @property
    def asked_to_accept(self) -> frozenset[Peer]:
        """All remaining members."""
        return self.quorum

    def needs_all(self, rules: Rules = RULES) -> bool:  # noqa: ARG002 - as in `Proposal`
        """Always true."""
        return True

    def with_next_question(self, rules: Rules = RULES) -> Proposal | None:
        """As in `Proposal`. Members may have ended their withholding for an earlier proposal."""
        return self.with_more_spans() or self.with_vacated_of_vote(rules) or self.without_failed_vote(rules)

    def with_vacated_of_vote(self, rules: Rules = RULES) -> Proposal | None:
        """
        Ask members not to give out the addresses that the proposal removes from pools; None if they agreed.

        This is needed if the ballot repeats an earlier proposal, which changes other pools than the request.
        """
        vote = self._vote(rules)
        vacates = self.request.vacates
        if vote is not None:
            vacates = removed_ranges(self.state.pools, self.state.config.after(vote.command).pools)
        same = rules.all_withheld(self.vacates, vacates)
        return None if same else replace(self.again(), vacates=vacates)

    def without_failed_vote(self, rules: Rules = RULES) -> Proposal | None:
        """
        Drop an earlier proposal if it cannot have been decided; None if it may have been, or there is none.

        It removes addresses that are in use at a member.  That member has not accepted it, and after its new
        promise it never will.
        """
        if self._vote(rules) is None or not rules.vote_failed(in_use=bool(self.uses)):
            return None
        return replace(self.again(), votes_failed=True)

    def is_blocked(self, rules: Rules = RULES) -> bool:
        """As in `Proposal`, also for a proposal that it repeats."""
        return not rules.may_vacate(in_use=bool(self.uses))

    def with_names_question(self, rules: Rules = RULES) -> Proposal | None:  # noqa: ARG002 - as above
        """Ask all members for the names that they use, since the electors have no records yet."""
        is_needed = self.request.name_space and not self.asks_names
        return replace(self.again(), asks_names=True) if is_needed else None

    def is_overtaken(self, state: AcceptorState) -> bool:  # noqa: ARG002 - as above
        """Never: if all members have accepted, every later ballot repeats the proposal."""
        return False

    def _vote(self, rules: Rules) -> Vote | None:
        return None if self.votes_failed else rules.vote_to_repeat(self.votes)

    def _skips(self, rules: Rules) -> int:  # noqa: ARG002 - as above
        """No number: lost electors cannot have decided anything without the survivors."""
        return 0
