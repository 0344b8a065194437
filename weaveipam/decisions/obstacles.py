"""
What keeps members from deciding, in sentences for operators, with the command that helps.

Decisions and new daemons need a majority of the electors, and addresses can be taken only with the answer of
each identity that may own them.
An identity that is gone never answers, so an operator must remove it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ring.ring import Peer
from weaveipam.decisions.acceptor import AcceptorState
from weaveipam.protocol.decisions import RingRanges
from weaveipam.protocol.messages.voting import Declined, Objection
from weaveipam.protocol.name_pools import range_in_words
from weaveipam.protocol.requests.conflicts import Problem
from weaveipam.protocol.suggesting import listed
from weaveipam.protocol.values import MemberState
from weaveipam.rules import RULES
from weaveipam.state.neighbours import Neighbours, as_identity, display_name


def objection(member: Peer, declined: Declined, *, is_older: bool = False) -> str:
    """Why a member takes no part in a ballot.  `is_older`: it cannot read what a majority has decided."""
    named = ", ".join(peer.name for peer in declined.fenced)
    match declined.why:
        case Objection.HEARD:
            return has_heard(member, declined.fenced)
        case Objection.CLOSED:
            return f"{member.name} knows that {named} is to be removed too"
        case Objection.BALLOT:
            return f"{member.name} takes part in another ballot"
        case Objection.ROSTER_GREW:
            return f"{member.name} has admitted a new member meanwhile"
        case Objection.UNKNOWN if is_older:
            return f"{member.name} missed a decision before a downgrade; upgrade it again, and it catches up"
        case Objection.DECIDED | Objection.UNKNOWN:
            return f"{member.name} knows more or fewer decisions than this daemon"


def has_heard(member: Peer, running: Iterable[Peer]) -> str:
    """That a member delays a removal, as it has heard from the daemons to remove."""
    named = ", ".join(peer.name for peer in running)
    return f"{member.name} has heard from {named} just now, and is asked again until it agrees"


def owners_away(owners: Mapping[Peer, Iterable[RingRanges]], neighbours: Neighbours) -> str:
    """Which addresses a change of pools cannot take because their owners are away; empty if none."""
    sentences = []
    for owner in sorted(owners):
        ranges = [range_in_words(span.ring.family, part) for span in owners[owner] for part in span.ranges]
        sentences.append(f"{display_name(owner, neighbours)} does not answer, and may use {listed(ranges)}")
    return "; ".join(sentences)


def ask_for_survivors(known: Collection[str]) -> str:
    """That an operator must name all members that remain; `known` are the names of those that seem to."""
    ask = "half of the electors or more are to be removed, so name all remaining daemons with --survivors"
    return f"{ask}; this one knows {','.join(sorted(known)) or 'none'}"


def removal_command(gone: Collection[Peer], state: AcceptorState, neighbours: Neighbours) -> str:
    """
    The command that removes some identities, with `--survivors` if it needs that.

    Args:
        gone: At least one identity.
        state: The state of this daemon.
        neighbours: The members that this daemon knows.
    """
    names = " ".join(display_name(peer, neighbours) for peer in sorted(gone))
    command = f"weaveipam peer remove {names}"
    if RULES.electors_suffice(gone, state.electors):
        return command
    present = {state.me, *(neighbour.peer for neighbour in neighbours.alive())}
    others = present.union(state.roster, state.electors) - state.config.removed_peers
    return f"{command} --survivors {','.join(sorted({other.name for other in others.difference(gone)}))}"


def is_earlier(identity: Peer, neighbours: Neighbours) -> bool:
    """Whether its daemon has a later identity, so that this one never answers again."""
    latest = neighbours.get(identity.name)
    return latest is not None and latest.peer > identity


def unremoved(identities: Collection[Peer], state: AcceptorState, neighbours: Neighbours) -> dict[Peer, str]:
    """
    The identities that are gone but not removed, each with a sentence that says what to do.

    Those that have left are not among them, as the members remove these without an operator.
    """
    candidates = sorted(set(identities) - state.config.removed_peers - {state.me})
    gone = [identity for identity in candidates if not _answers_or_left(identity, neighbours)]
    earlier = {identity for identity in gone if is_earlier(identity, neighbours)}
    found: dict[Peer, str] = {}
    for identity in gone:
        # Earlier identities never answer, so a removal that does not name them would wait for ever.
        command = removal_command(earlier | {identity}, state, neighbours)
        if identity in earlier:
            found[identity] = (
                f"{identity} is an earlier identity of {identity.name} that was never removed: once no pod "
                f"on that host has an address from before, run {command}"
            )
        else:
            found[identity] = (
                f"{identity.name} does not answer: start it again, or if it is gone for good run {command}"
            )
    return found


def unremoved_problems(found: dict[Peer, str], owners: Collection[Peer]) -> list[Problem]:
    """A problem for each identity that owns nothing.  Addresses of the others are reported elsewhere."""
    why = "decisions and new daemons wait for it"
    return [
        Problem("identity-left-over", f"{advice}; {why}")
        for identity, advice in found.items()
        if identity not in owners
    ]


def _answers_or_left(identity: Peer, neighbours: Neighbours) -> bool:
    member = as_identity(identity, neighbours)
    return (member is not None and member.present) or neighbours.state_of(identity) is MemberState.LEFT
