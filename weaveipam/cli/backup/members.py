"""
Determines which members can take part in a restore, and whether they have a quorum.

A daemon's *identity* is its name and an incarnation number, which changes when the daemon loses its disk. The
cluster can therefore still list an earlier identity of a daemon that is running.
"""

from __future__ import annotations

from dataclasses import dataclass

from ring.ring import Peer
from weaveipam.cli.common import ask
from weaveipam.cli.records.listing import LIST_WAIT_S
from weaveipam.client import api
from weaveipam.client.silent_members import state_of
from weaveipam.core.rules import RULES


@dataclass(frozen=True, slots=True)
class Members:
    """The state of the cluster's members at the start of a restore."""

    local: str
    """The name of the daemon that the command is connected to."""
    names: frozenset[str]
    """The names of all members, including those that are down."""
    running: frozenset[tuple[str, str]]
    """The name and incarnation of each member that responds."""
    unavailable: dict[str, str]
    """The reason why a member cannot accept claims, by member name."""
    has_quorum: bool
    """Whether a majority of the electors (voting members) responds."""


def read_members(local: str) -> Members:
    """Probes all members with an empty restore request to the daemon `local`, and returns their state."""
    probe = ask(api.restore([], wait_s=LIST_WAIT_S))
    # Ignore the earlier identities of daemons, which never respond.
    unavailable = {
        member["name"]: f"did not respond ({state_of(member)})"
        for member in probe["unanswered"]
        if not member["earlier"]
    }
    members = [
        member
        for member in ask(api.MEMBERS)
        if not (member["removed"] or member["closed"] or member["state"] == "left")
    ]
    running = frozenset(
        (member["name"], member["incarnation"]) for member in members if member["name"] not in unavailable
    )
    electors: dict[Peer, bool] = {}
    for elector in ask(api.DECISIONS)["electors"]:
        name, incarnation = elector["name"], elector["incarnation"]
        electors[Peer(name, int(incarnation, 16))] = (name, incarnation) in running
    has_quorum = RULES.is_majority(electors, [peer for peer, is_running in electors.items() if is_running])
    return Members(local, frozenset(member["name"] for member in members), running, unavailable, has_quorum)
