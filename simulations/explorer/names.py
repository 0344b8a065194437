"""
Models the protocol for sticky names in the model checker.

A *sticky name* keeps its IP addresses from one pod to the next, even if the daemon that served it is lost.
Before a member uses a name, a quorum of the electors (voting members) must therefore store a record of it.
When the name is released, they store a *tombstone*, so that an outdated copy of the record cannot revive it.

Names have owners just as addresses do, so the model represents each name as one address. The electors run the
daemon's real `NameStore`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ring.address import Range
from ring.ring import Peer
from simulations.explorer.member import RING, Member, SentMessage, Step
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest
from weaveipam.core.protocol.messages.voting import Accept, Promise
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.name_store import NameList, NameStore


def build_requests(member: Member, address: int, action: NameAction) -> tuple[SentMessage, ...]:
    """Returns the messages that ask every elector to store a name's record or its tombstone."""
    config = member.acceptor.config
    request = NameRequest(config.number, (_entry(member, address, action),))
    return tuple(SentMessage(member.me, elector, request) for elector in config.electors)


def may_use(member: Member, address: int, rules: Rules) -> bool:
    """
    Returns whether a member may start to use a name.

    A quorum must have stored the name's record. In addition, the member must not have listed its names for a
    decision that is still in progress, because that list would then be incomplete.
    """
    request = _entry(member, address, NameAction.STORE).request
    electors = [elector for number, elector in member.stored_by if number == request]
    return not member.acceptor.freezes_names and rules.is_name_stored(member.acceptor.electors, electors)


def receive(member: Member, sender: Peer, content: NameRequest | NameReply, rules: Rules) -> Step:
    """Handles a name request as an elector, or records an elector's reply."""
    if isinstance(content, NameReply):
        return replace(member, stored_by=member.stored_by | {(content.done[0], sender)}), ()
    if content.number != member.acceptor.config.number or not member.acceptor.stores_names():
        return member, ()
    store = _store(member, rules)
    _, reply = store.handle(content.entries, content.number + 1)
    return replace(member, names=store.as_list()), (SentMessage(member.me, sender, reply),)


def with_names(promise: Promise, member: Member) -> Promise:
    """Returns a copy of a promise with the names that the member stores, and those that it owns and uses."""
    used = sorted(member.used.intersection(member.owned()))
    names, ended, listed = member.names
    own = (_entry(member, address, NameAction.STORE).record for address in used)
    return replace(promise, names=(*names, *own), ended=ended, listed=listed)


def after_accept(member: Member, request: Accept, rules: Rules) -> Member:
    """Returns an elector's state after it has stored the names in a proposal that it accepted."""
    store = _store(member, rules)
    if request.lists_names:
        store.take_list(request.names, request.number)
    elif request.names:
        store.store(request.names, request.number)
    return replace(member, names=store.as_list())


def after_decision(member: Member) -> Member:
    """Returns a member's state after a decision. A member that is not an elector drops its stored names."""
    return member if member.acceptor.stores_names() else replace(member, names=NameList())


def revived_record(owner: Member, listed: Iterable[NameRecord], number: int) -> NameRecord | None:
    """
    Returns a proposed record that would revive a released name, or None if there is none.

    Args:
        owner: The member whose releases are checked. A release counts once a quorum has stored its tombstone.
        listed: The names that a proposal lists as in use.
        number: The number of the proposal's decision. Only releases before that decision count.
    """
    config = owner.acceptor.config
    if config.number >= number:
        return None
    for record in listed:
        request = _request_number(record, config.number, NameAction.END)
        if RULES.is_name_stored(
            config.electors, [elector for confirmed, elector in owner.stored_by if confirmed == request]
        ):
            return record
    return None


def _store(member: Member, rules: Rules) -> NameStore:
    """Returns a `NameStore` with the records and tombstones that a member has as an elector."""
    return NameStore(member.names.names, rules, member.names.ended, member.names.list_number)


def _entry(member: Member, address: int, action: NameAction) -> NameEntry:
    """Returns the entry with which a member asks the electors to store or release one of its names."""
    run = member.ring.at(address)
    assert run is not None, "the member owns the name"
    record = NameRecord(RING, Range(address, address + 1), run.token)
    return NameEntry(_request_number(record, member.acceptor.config.number, action), action, record)


def _request_number(record: NameRecord, decisions: int, action: NameAction) -> int:
    """
    Returns a request number whose digits encode the action, address, token and decision number.

    Deriving the number from the request saves a counter, which would multiply the states of the model.
    """
    return int("".join(map(str, (action.value, record.address.start, *record.token, decisions))))
