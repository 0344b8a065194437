"""
Attaches lists of name records to Paxos promises and proposals.

The electors (voting members) store a replica, called a *name record*, of each sticky name, cluster-wide key
and durable allocation. Some ballots need all these records, for example to pass them on to new electors. Such
a ballot collects each member's list with its promise, merges the lists, and sends the result with the
proposal.

A short list travels in the message itself. For a long list the message carries only an *offer*: a random
number with which the receiver fetches the list in pages (see `name_pages.py`).

A promise counts, and a proposal is accepted, only after its last page has arrived. So the rest of the
protocol sees only complete lists.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.decisions.name_pages import NamePages
from weaveipam.core.protocol.decisions import Ballot, ClusterConfig, NameRecord
from weaveipam.core.protocol.effects import Persist, Step
from weaveipam.core.protocol.fields import encode_in_advance
from weaveipam.core.protocol.messages.voting import Accept, NamePage, Prepare, Promise
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.name_store import ListReceiver, NameList, NameStore, Place, in_pages
from weaveipam.core.state.sticky_names import own_names

PAGES_PER_STEP = 8
"""The number of pages to merge in one step, which takes about as long as decoding one page."""


@dataclass(slots=True)
class _PagedPromise:
    """A member's latest promise, and the records from the pages of its list that have arrived so far."""

    promise: Promise
    names: list[NameRecord] = field(default_factory=list)
    ended: list[NameRecord] = field(default_factory=list)
    """The tombstones of released names."""
    is_complete: bool = False

    def with_records(self) -> Promise:
        """Returns the promise with the fetched records in place of its offer."""
        return replace(self.promise, names=tuple(self.names), ended=tuple(self.ended), offer=0)


@dataclass(slots=True)
class _BallotLists:
    """The state that belongs to one ballot, and is discarded when that ballot ends."""

    config: ClusterConfig
    ballot: Ballot | None
    pages: NamePages
    own: tuple[int, int] | None = None
    """
    The `offer` and `listed` fields for this member's promises, or None until it has offered its list.

    `listed` is the number of the decision that last delivered a complete list to this member.
    """
    proposed: int = 0
    """The offer number of the proposal's list, or 0 if there is none."""
    promised: dict[Peer, _PagedPromise] = field(default_factory=dict)
    """The promise of each member whose list this proposer has started to fetch."""
    unstored: dict[Place, NameRecord] = field(default_factory=dict)
    """The first copy of each fetched record that this member does not store, for later copies to share."""
    is_chosen: bool = False
    """Whether the proposer has started to choose the command, and so counts no more promises."""


class NameLists:
    """Sends and receives this member's name lists, both as an acceptor and as the proposer."""

    def __init__(
        self, acceptor: Acceptor, local: LocalState, membership: MembershipView, rng: Random
    ) -> None:
        self._acceptor = acceptor
        self._local = local
        self._page_size = local.settings.names_per_page
        self._new_pages = partial(NamePages, acceptor.me, local.settings.repeat_s, membership, rng)
        self._latest = _BallotLists(acceptor.state.config, None, self._new_pages())

    @property
    def _lists(self) -> _BallotLists:
        """The state for the currently promised ballot. A new promise or a decision resets it."""
        state = self._acceptor.state
        if self._latest.config is not state.config or self._latest.ballot != state.promised:
            self._latest = _BallotLists(state.config, state.promised, self._new_pages())
        return self._latest

    @property
    def pages(self) -> NamePages:
        """The paginated lists of the ballot that this member has promised."""
        return self._lists.pages

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return -math.inf if self._local.names.has_garbage else self.pages.wake_at

    def wake(self, now: float) -> list[Step]:
        """Continues processing the lists. A former elector also deletes a batch of its stored records."""
        return [*self._local.names.sweep(PAGES_PER_STEP * self._page_size), *self.pages.wake(now)]

    # As an acceptor

    def build_promise(self, request: Prepare, now: float) -> Promise:
        """Returns the `Promise` to send after this member has promised, with its names if requested."""
        promise, lists, store = self._acceptor.build_promise(request, now), self._lists, self._local.names
        if not request.names:
            return promise
        if lists.own is None:
            local_names = own_names(self._local)
            first_names = tuple(islice(local_names, self._page_size + 1))
            if store.size + len(first_names) <= self._page_size:
                names, ended, listed = store.as_list()
                return replace(promise, names=(*names, *first_names), ended=ended, listed=listed)
            names, ended, listed = store.snapshot()
            pages = chain(
                map(NameList, in_pages(chain(names, first_names, local_names), self._page_size)),
                (NameList(ended=page) for page in in_pages(ended, self._page_size)),
            )
            lists.own = lists.pages.offer(pages), listed
        return replace(promise, offer=lists.own[0], listed=lists.own[1])

    def store(self, request: Accept, accept: Callable[[Accept, float], list[Step]]) -> list[Step]:
        """
        Fetches and stores the list of a proposal, and then calls `accept` without the list.

        The proposal must belong to the ballot that this member has promised.
        """
        lists, proposer = self._lists, request.ballot.proposer
        if lists.proposed:
            return lists.pages.remind(proposer)
        lists.proposed, receiver = request.offer, ListReceiver(self._local.names, request.number)

        def store_page(page: NamePage, _now: float) -> list[Step]:
            if page.is_last:
                lists.pages.work(receiver.finish(self._page_size), partial(accept, without_names(request)))
            return [*receiver.add(page.names)]

        lists.pages.fetch(proposer, request.offer, store_page)
        return []

    # As the proposer

    def collect(
        self,
        member: Peer,
        promise: Promise,
        count_promise: Callable[[Peer, Promise, float], list[Step]],
        now: float,
    ) -> list[Step]:
        """Calls `count_promise` with a member's complete promise, as soon as all pages have arrived."""
        lists = self._lists
        if not promise.offer:
            return count_promise(member, promise, now)
        if (promise.number, promise.ballot) != (lists.config.number + 1, lists.ballot) or lists.is_chosen:
            return []
        previous = lists.promised.get(member)
        if previous is not None and previous.promise.offer == promise.offer:
            previous.promise = promise
            return (
                count_promise(member, previous.with_records(), now)
                if previous.is_complete
                else lists.pages.remind(member)
            )
        paged = lists.promised[member] = _PagedPromise(promise)

        def add_page(page: NamePage, now: float) -> list[Step]:
            paged.names += map(self._intern, page.names)
            paged.ended += page.ended
            paged.is_complete = page.is_last
            return count_promise(member, paged.with_records(), now) if paged.is_complete else []

        lists.pages.fetch(member, promise.offer, add_page)
        return []

    def _intern(self, record: NameRecord) -> NameRecord:
        """Returns an equal record that reuses an earlier copy, because every elector sends the same list."""
        place = record.place
        known = self._local.names.get(place) or self._lists.unstored.setdefault(place, record)
        return known if known == record else record.sharing(known.kept)

    def choose(
        self, proposal: Proposal, vote: Callable[[Proposal, Accept, float], list[Step]], now: float
    ) -> list[Step]:
        """
        Chooses the command, and calls `vote` with the resulting proposal and the proposer's own `Accept`.

        If the lists are long, `vote` is called later, after they have been merged and stored.
        """
        lists, acceptor = self._lists, self._acceptor
        is_short = (
            sum(len(name_list.names) + len(name_list.ended) for name_list in proposal.listed)
            <= self._page_size
        )
        assert not self.has_lost_lists(proposal), "only a member that has promised may store the list"
        if is_short:
            chosen = proposal.with_command(acceptor.rings, is_settled=acceptor.is_settled)
            return vote(chosen, chosen.accept(acceptor.me), now)

        def merge_and_store() -> Iterator[list[Persist]]:
            """Merges the lists, chooses the command and stores the list, yielding after each small step."""
            nonlocal proposal
            merged = NameStore()
            yield from ([] for _ in merged.merge(proposal.listed, PAGES_PER_STEP * self._page_size))
            names = merged.snapshot().names
            proposal = proposal.with_command(acceptor.rings, is_settled=acceptor.is_settled, names=names)
            if len(names) > self._page_size:
                lists.proposed = lists.pages.offer(map(NameList, in_pages(names, self._page_size)))
            if proposal.accept(acceptor.me).lists_names:
                receiver = ListReceiver(self._local.names, proposal.number)
                yield from map(receiver.add, in_pages(names, self._page_size))
                yield from receiver.finish(self._page_size)
            assert proposal.command is not None, "it was just chosen"
            yield from (
                [] for _ in encode_in_advance(proposal.command.kept, PAGES_PER_STEP * self._page_size)
            )

        lists.is_chosen, lists.promised, lists.unstored = True, {}, {}
        lists.pages.work(
            merge_and_store(), lambda now: vote(proposal, without_names(proposal.accept(acceptor.me)), now)
        )
        return []

    def accept(self, proposal: Proposal, member: Peer) -> Accept:
        """Returns the `Accept` message for a member, in which an offer replaces a long list."""
        request, lists = proposal.accept(member), self._lists
        is_offered = lists.ballot == proposal.ballot and lists.proposed
        return replace(request, names=(), offer=lists.proposed) if request.names and is_offered else request

    def describe_progress(self, proposal: Proposal) -> str:
        """Describes for an operator what a ballot is doing with long lists, or returns "" if it has none."""
        if proposal.command is not None:
            count = len(proposal.command.kept)
            return f"moving {count:,} durable allocations and names" if count > self._page_size else ""
        count = sum(len(paged.names) for paged in self._lists.promised.values())
        return f"read {count:,} replicas from the electors" if count > self._page_size else ""

    def has_lost_lists(self, proposal: Proposal) -> bool:
        """
        Returns whether a ballot cannot continue because its lists have been discarded.

        That happens when the proposer itself promises a higher ballot.
        """
        needs_pages = proposal.asks_names and (
            proposal.command is None or len(proposal.names) > self._page_size
        )
        return needs_pages and self._lists.ballot != proposal.ballot

    def is_awaited(self, proposal: Proposal) -> bool:
        """Returns whether any of the next electors still has to fetch the proposal's pages and accept."""
        lists, electors = self._lists, proposal.command.electors if proposal.command else ()
        return bool(lists.proposed and proposal.awaited.intersection(electors))


def without_names(request: Accept) -> Accept:
    """Returns the request without its list, for use after the list has been stored."""
    return replace(request, names=(), lists_names=False, offer=0)
