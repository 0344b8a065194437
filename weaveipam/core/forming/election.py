"""
Elects the daemon that forms a new cluster with `consensus=N`. It needs the votes of more than half of N.

This is not the Paxos protocol that the members of a cluster use (see `weaveipam.core.decisions`). Here no
daemon has a list of the N daemons, and some of them may be down. They only have to choose a founder, which
needs no ballots:

- Each daemon votes for itself, which makes it a *candidate*, or for another candidate.
- A candidate that learns of a candidate with a lower name withdraws, and votes for that candidate. The
  daemons that had voted for the withdrawn candidate change their votes accordingly.
- A candidate with enough votes forms the cluster, and never changes its vote.

A vote is persisted before it is sent, and changes only after its candidate has withdrawn. Any two majorities
share a daemon, which votes for the second candidate only after the first has withdrawn. So only one cluster
is formed, provided that at most N daemons take part and none of them loses its disk during the election.

The trade-off is that no other daemon can take over. If the winner is lost just before it forms the cluster,
an operator must bootstrap again.
"""

from __future__ import annotations

from collections.abc import Mapping

from ring.ring import Peer

CONSENSUS_MAX = 100
"""
The largest allowed N.

A larger election would be slower and no safer, and any number of daemons can join later.
"""


class FounderElection:
    """
    This daemon's part in the election.

    The methods take `others`, which maps each other daemon to its vote, or to None if it has not voted yet.

    Args:
        me: The identity of this daemon.
        expected: N, the number of daemons that take part.
        vote: The vote that this daemon has persisted, if any.
    """

    def __init__(self, me: Peer, expected: int, vote: Peer | None = None) -> None:
        self.expected = expected
        self.vote = vote
        self._me = me

    @property
    def quorum(self) -> int:
        """The number of votes that win the election: more than half of N."""
        return self.expected // 2 + 1

    def update_vote(self, others: Mapping[Peer, Peer | None]) -> bool:
        """Casts or updates this daemon's vote, and returns whether the vote has changed."""
        before = self.vote
        if len(others) + 1 >= self.quorum and not self.has_won(others):
            if before in {None, self._me}:
                # Vote for the lowest candidate, which may be this daemon.
                self.vote = min((self._me, *(peer for peer, vote in others.items() if vote == peer)))
            else:
                # If the chosen candidate has withdrawn, follow its vote.
                self.vote = others.get(before) or before
        return self.vote != before

    def has_won(self, others: Mapping[Peer, Peer | None]) -> bool:
        """Returns whether this daemon has enough votes to form the cluster."""
        votes = (self.vote, *others.values())
        return self.vote == self._me and votes.count(self._me) >= self.quorum

    def why(self, others: Mapping[Peer, Peer | None]) -> str:
        """Explains why no cluster has been formed yet, and what the operator can do."""
        votes = {self._me: self.vote, **others}
        names = ",".join(peer.name for peer in votes)
        if len(votes) < self.quorum:
            return (
                f"{self.quorum} of {self.expected} daemons must agree on a cluster, but this one knows only "
                f"{len(votes)} ({names}); are the others running with --init consensus={self.expected}, and "
                "does --join reach them?"
            )
        missing = {vote.name for vote in votes.values() if vote is not None and vote not in votes}
        if not missing:
            return f"agreeing on a new cluster with {names}; {self.quorum} of {self.expected} must respond"
        return (
            f"waiting for {','.join(sorted(missing))} to form the cluster; run weaveipam status there, since "
            "it may only be unreachable; if its host is permanently down, or lost its disk, "
            "stop all daemons, remove their data directories, and start them again"
        )
