"""
Models the consensus proposals of weaveipam 0.1.0 in the model checker.

In that release, every decision needed the agreement of all members. A daemon that is upgraded during a
decision finds a promise or a vote for such a proposal on its disk, and the current protocol must handle it
safely.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from simulations.explorer.worlds import World
from weaveipam.core.decisions.acceptor import RingsById
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.decisions.unanimous import UnanimousProposal
from weaveipam.core.rules import RULES, Rules


@dataclass(frozen=True, slots=True, kw_only=True)
class OldProposal(UnanimousProposal):
    """A proposal as release 0.1.0 made it, which does not switch the cluster to decisions by majority."""

    def with_command(self, rings: RingsById, rules: Rules = RULES, **known: Any) -> Proposal:
        """
        Returns a copy of the proposal with the command (the value to decide) that members should accept.

        If the proposer must repeat a command from an earlier ballot, that command stays unchanged. A new
        command gets none of the fields that were added after 0.1.0.
        """
        proposal = UnanimousProposal.with_command(self, rings, rules, **known)
        if proposal.command is None or self._vote(rules) is not None:
            return proposal
        command = replace(proposal.command, by_majority=False, all_promised=False, absent=None)
        return replace(proposal, command=command)


def before_switch(world: World) -> World:
    """Returns a copy of a world whose cluster has not switched to majority decisions yet."""
    return replace(world, unanimous=(OldProposal,))
