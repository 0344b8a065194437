"""The steps of a member in worlds whose addresses stand for names. Electors have the daemon's store."""

from __future__ import annotations

from dataclasses import replace

from ring.address import Range
from ring.ring import Peer
from simulations.explorer.member import RING, Member, SentMessage, Step
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest
from weaveipam.core.rules import Rules
from weaveipam.core.state.name_store import NameStore


def requests(member: Member, address: int, action: NameAction) -> tuple[SentMessage, ...]:
    """The messages that tell all electors of a name."""
    config = member.acceptor.config
    request = NameRequest(config.number, (_entry(member, address, action),))
    return tuple(SentMessage(member.me, elector, request) for elector in config.electors)


def may_use(member: Member, address: int, rules: Rules) -> bool:
    """Whether enough electors have stored a name."""
    request = _entry(member, address, NameAction.STORE).request
    electors = [elector for number, elector in member.stored_by if number == request]
    return not member.acceptor.freezes_names and rules.is_name_stored(member.acceptor.electors, electors)


def receive(member: Member, sender: Peer, content: NameRequest | NameReply, rules: Rules) -> Step:
    """Answers as an elector, or counts an answer."""
    if isinstance(content, NameReply):
        return replace(member, stored_by=member.stored_by | {(content.done[0], sender)}), ()
    if content.number != member.acceptor.config.number or not member.acceptor.stores_names():
        return member, ()
    store = NameStore(member.names, rules)
    _, reply = store.answer(content.entries)
    is_awaited = content.entries[0].action is NameAction.STORE
    return replace(member, names=store.all()), (SentMessage(member.me, sender, reply),) if is_awaited else ()


def listed(member: Member) -> tuple[NameRecord, ...]:
    """The names for a promise: stored ones, and those that the member owns and uses."""
    used = sorted(member.used.intersection(member.owned()))
    return (*member.names, *(_entry(member, address, NameAction.STORE).record for address in used))


def after_decision(member: Member) -> Member:
    """A member that is no elector stores no names."""
    return member if member.acceptor.stores_names() else replace(member, names=())


def _entry(member: Member, address: int, action: NameAction) -> NameEntry:
    """Its number tells the address, the token and the number of decisions, which are below ten."""
    run = member.ring.at(address)
    assert run is not None, "the member owns the name"
    number = (
        (address * 10 + run.token.generation) * 10 + run.token.epoch
    ) * 10 + member.acceptor.config.number
    return NameEntry(number, action, NameRecord(RING, Range(address, address + 1), run.token))
