"""Determines which members are electors, and whether enough of them are reachable for a quorum."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from ring.ring import Peer
from weaveipam.cli.common import Failure, ask
from weaveipam.core.rules import RULES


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


def read_quorum(members: Iterable[Mapping[str, Any]]) -> Quorum:
    """Asks the daemon for the electors, and looks up their state in `members`, a `/v1/members` response."""
    try:
        electors = frozenset(map(peer_of, ask("GET", "/v1/decisions")["electors"]))
    except Failure:
        electors = frozenset()
    running = (peer_of(member) for member in members if member["state"] in {"alive", "suspect"})
    return Quorum(electors, electors.intersection(running))


def peer_of(identity: Mapping[str, Any]) -> Peer:
    """Converts an identity from an HTTP API response to a `Peer`."""
    return Peer(identity["name"], int(identity["incarnation"], 16))
