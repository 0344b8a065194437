"""
Formats the human-readable labels of the model checker's steps.

A counterexample is printed as a list of labels, such as "b hears from a: decision 2 is made". Each protocol
message is rendered as a short sentence that its sender might say.

The model clusters in `catalog` script their first steps with prefixes of these labels, so a change of wording
here can break `World.script`.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.address import Range
from ring.ring import Peer, Run
from simulations.explorer.member import SentMessage
from weaveipam.core.protocol.decisions import Ballot, Command, RingRanges
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.names import NameReply, NameRequest
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AdmissionRequest,
    AdmissionVote,
    ConfigShare,
    Decided,
    Declined,
    Prepare,
    Promise,
    RemovalNotice,
)
from weaveipam.core.protocol.values import Pool


def arrival_label(receiver: Peer, message: SentMessage) -> str:
    """
    Returns the label for the arrival of a message.

    >>> arrival_label(Peer("b", 1), SentMessage(Peer("a", 1), None, Decided(2)))
    'b hears from a: decision 2 is made'
    """
    return f"{receiver.name} hears from {message.sender.name}: {_content_text(message)}"


def format_names(peers: Iterable[Peer]) -> str:
    """Formats peers as a sorted list of names, or as `nobody` if there are none."""
    return " and ".join(sorted(peer.name for peer in peers)) or "nobody"


def format_pools(definitions: Iterable[Pool]) -> str:
    """Formats the address ranges of pools, or returns `no pool` if there are none."""
    parts = (part for pool in definitions for part in pool.ranges)
    extents = [" without ".join(map(_range, (part.range, *part.excluded))) for part in parts]
    return f"a pool of {' and '.join(extents)}" if extents else "no pool"


def format_runs(runs: Iterable[Run]) -> str:
    """
    Formats entries of the ownership map, each with its addresses, owner, token (version) and author.

    >>> from ring.ring import Token
    >>> format_runs([Run(0, 2, Token(1, 3), Peer("a", 1), Peer("b", 1))])
    "0-1 is a's at (1, 3), says b"
    """
    return ", ".join(
        f"{_range(Range(run.start, run.stop))} is {run.owner.name}'s at {tuple(run.token)}, "
        f"says {run.author.name}"
        for run in runs
    )


def _range(addresses: Range) -> str:
    first, last = addresses.start, addresses.stop - 1
    return str(first) if first == last else f"{first}-{last}"


def _content_text(message: SentMessage) -> str:  # noqa: C901  # one case per message
    match message.content:
        case Ownership() | Grant() | GrantAck():
            return _transfer_text(message.content)
        case NameRequest() | NameReply():
            return _name_text(message.content)
        case Prepare(number, ballot, fenced, asked, vacates=spans, names=wants_names):
            again = f", asked again ({asked})" if asked > 1 else ""
            demands = f", keep back {_spans(spans)}" if spans else ""
            demands += ", list the names" if wants_names else ""
            ask = f"promise ballot {_ballot(ballot)} of decision {number}"
            return f"{ask} without {format_names(fenced)}{again}{demands}"
        case Promise(
            number, ballot, _, _, statements, vote, roster, uses, owned=owned_spans, names=listed, ended=ended
        ):
            known = "; ".join(format_runs(statement.runs) for statement in statements) or "what you know"
            accepted = (
                "" if vote is None else f", have accepted in {_ballot(vote.ballot)}: {_command(vote.command)}"
            )
            admitted = f", have admitted {format_names(roster)}" if roster else ""
            used = (
                f", {', '.join(_range(address_use.range) for address_use in uses)} is in use" if uses else ""
            )
            own = f", own {_spans(owned_spans)}" if owned_spans else ""
            own += f", have the names {', '.join(_range(name.address) for name in listed)}" if listed else ""
            own += f", have the ends of {', '.join(_range(name.address) for name in ended)}" if ended else ""
            report = f"know {known}{admitted}{used}{own}{accepted}"
            return f"I promise ballot {_ballot(ballot)} of decision {number}, {report}"
        case Declined(number, ballot, why):
            return f"not ballot {_ballot(ballot)} of decision {number}: {why.name.lower()}"
        case Accept(number, ballot, command):
            return f"accept in ballot {_ballot(ballot)} as decision {number}: {_command(command)}"
        case Accepted(number, ballot):
            return f"I have accepted ballot {_ballot(ballot)} of decision {number}"
        case Decided(number, made_by):
            return f"decision {number} is made" + (f" by ballot {_ballot(made_by)}" if made_by else "")
        case AdmissionRequest(number):
            return f"admit me, as of decision {number}"
        case AdmissionVote(number):
            return f"you are admitted, as of decision {number}"
        case ConfigShare(config):
            return f"{config.number} decisions are made"
        case RemovalNotice(closed):
            return f"removed are {format_names(closed)}"


def _transfer_text(content: Ownership | Grant | GrantAck) -> str:
    match content:
        case Ownership(_, runs):
            return format_runs(runs)
        case Grant(runs=runs):
            return f"{format_runs(runs)}, and in use"
        case GrantAck():
            return "I have what you gave"


def _name_text(content: NameRequest | NameReply) -> str:
    if isinstance(content, NameReply):
        return f"I have stored the name of request {content.done[0]}"
    (entry,) = content.entries
    name = f"{_range(entry.record.address)} at {tuple(entry.record.token)}"
    return f"{entry.action.name.lower()} the name {name}, as of decision {content.number}"


def _ballot(ballot: Ballot) -> str:
    """Formats a ballot as `FENCED.ROUND.PROPOSER`, where FENCED is the number of members being removed."""
    return f"{ballot.fenced}.{ballot.round}.{ballot.proposer.name}"


def _command(command: Command) -> str:
    """Formats the value of a proposal: the members that it removes, the new owners, and any other changes."""
    taken = "; ".join(format_runs(statement.runs) for statement in command.statements) or "all owners stay"
    changed = f", {format_pools(command.put)}" if command.put or command.drop else ""
    closed = f", closing {format_names(command.closes)}" if command.closes else ""
    electors = f", with the electors {format_names(command.electors)}" if command.by_majority else ""
    marks = f", {format_names(absence.peer for absence in command.absent)} absent" if command.absent else ""
    return f"without {format_names(command.removes)}, {taken}{changed}{closed}{electors}{marks}"


def _spans(spans: Iterable[RingRanges]) -> str:
    return ", ".join(_range(addresses) for span in spans for addresses in span.ranges)
