"""Models the ballots of release 0.1.0, whose promises and votes an upgraded daemon may find on its disk."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from weaveipam.core.decisions.acceptor import RingsById
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.decisions.unanimous import UnanimousProposal
from weaveipam.core.rules import RULES, Rules


@dataclass(frozen=True, slots=True, kw_only=True)
class OldProposal(UnanimousProposal):
    """A unanimous ballot that does not enable `by_majority`, so the next decision must be unanimous too."""

    def with_command(self, rings: RingsById, rules: Rules = RULES, **known: Any) -> Proposal:
        """Chooses the command as `Proposal` does, but omits the fields added since 0.1.0 from a new one."""
        proposal = UnanimousProposal.with_command(self, rings, rules, **known)
        if proposal.command is None or self._vote(rules) is not None:
            return proposal
        command = replace(proposal.command, by_majority=False, all_promised=False, absent=None)
        return replace(proposal, command=command)
