"""Determines which members are electors, and whether enough of them are reachable for a quorum."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from ring.ring import Peer
from weaveipam.cli.common import Failure, ask
from weaveipam.client import api
from weaveipam.core.rules import RULES

if TYPE_CHECKING:
    from weaveipam.client import responses


class Quorum(NamedTuple):
    """The electors (voting members), as one daemon sees them."""

    electors: frozenset[Peer]
    """All electors. Empty if they are unknown, for example because the daemon has not joined a cluster."""
    reachable: frozenset[Peer]
    """The electors that the daemon does not consider dead."""

    def describe(self) -> str:
        """Returns a summary such as `ok (2 of 3 electors reachable)`."""
        if not self.electors:
            return "unknown"
        noun = "elector" if len(self.electors) == 1 else "electors"
        counts = f"{len(self.reachable)} of {len(self.electors)} {noun} reachable"
        if RULES.is_majority(self.electors, self.reachable):
            return f"ok ({counts})"
        return f"LOST ({counts}); pools cannot be changed, and new nodes cannot join"


def read_quorum(members: Iterable[responses.Member]) -> Quorum:
    """Asks the daemon for the electors, and looks up their state in `members`."""
    try:
        electors = frozenset(map(peer_of, ask(api.DECISIONS)["electors"]))
    except Failure:
        electors = frozenset()
    running = (peer_of(member) for member in members if member["state"] in {"alive", "suspect"})
    return Quorum(electors, electors.intersection(running))


def peer_of(identity: responses.Identity) -> Peer:
    """Converts an identity from an HTTP API response to a `Peer`."""
    return Peer(identity["name"], int(identity["incarnation"], 16))
