"""
Transmits long lists of name records in pages, so that the daemon can serve its clients between pages.

A *name record* is the replica of a sticky name or durable allocation, and some Paxos ballots exchange all
such records (see `name_lists.py`).

The sender *offers* a list by announcing a random number that identifies it, and the receiver fetches the
pages one at a time. Offers and fetches are held in memory and belong to one ballot, so they are discarded
when the member promises another ballot or learns of a decision.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.voting import NamePage, NamePageQuery
from weaveipam.core.state.membership_view import MembershipView, as_identity
from weaveipam.core.state.name_store import NameList

FETCHES_MAX = 4
"""The maximum number of lists that a member fetches concurrently."""
PAGE_TIMEOUT = 16
"""
How long members wait for the next page before they continue without the list, as a multiple of `repeat_s`.
"""


@dataclass(slots=True)
class _Offer:
    """A list that members can fetch from this member."""

    source: Iterator[NameList]
    pages: list[NameList] = field(default_factory=list)
    """The pages that have been read from `source` so far."""
    sent: dict[Peer, int] = field(default_factory=dict)
    """The highest page index that each member has requested."""


@dataclass(slots=True)
class _Fetch:
    """The progress of fetching one member's list."""

    offer: int
    take: Callable[[NamePage, float], list[Step]]
    """The callback that receives each page and the current time."""
    index: int = 0
    """The index of the next page."""
    ask_at: float = -math.inf
    """When to request that page, or to request it again."""
    until: float = math.inf
    """When the wait for the next page times out; infinite until that page has been requested."""


class NamePages:
    """Sends and receives the paginated lists of one ballot, and processes them in small steps."""

    def __init__(self, me: Peer, repeat_s: float, membership: MembershipView, rng: Random) -> None:
        self._me = me
        self._repeat_s = repeat_s
        self._membership = membership
        self._rng = rng
        self._offers: dict[int, _Offer] = {}
        self._fetches: dict[Peer, _Fetch] = {}
        """The active fetches, by sender. Only the first `FETCHES_MAX` of them request pages."""
        self._stalled: dict[Peer, _Fetch] = {}
        """The fetches that have timed out, by sender. They resume if the missing page arrives."""
        self._work: tuple[Iterator[Sequence[Step]], Callable[[float], list[Step]]] | None = None
        """
        The remaining steps of the current task and its completion callback, or None if there is no task.
        """
        self.progressing_until = -math.inf
        """The time until which the ballot is assumed to be still transferring lists, and is not preempted."""

    @property
    def is_busy(self) -> bool:
        """Whether this member is waiting for pages, or is processing a list."""
        return bool(self._fetches) or self._work is not None

    def note_progress(self, now: float) -> None:
        """Records that the ballot has made progress, which extends `progressing_until`."""
        self.progressing_until = now + PAGE_TIMEOUT * self._repeat_s

    def offer(self, pages: Iterator[NameList]) -> int:
        """Offers a list, and returns the number under which members can fetch it. Pages are read lazily."""
        number = self._rng.getrandbits(63) + 1
        self._offers[number] = _Offer(pages)
        return number

    def fetch(self, member: Peer, offer: int, on_page: Callable[[NamePage, float], list[Step]]) -> None:
        """
        Starts to fetch a member's list, and passes each page to `on_page` exactly once and in order.

        The fetch replaces any earlier fetch from the same member.
        """
        self._stalled.pop(member, None)
        self._fetches[member] = _Fetch(offer, on_page)

    def remind(self, member: Peer) -> list[Step]:
        """Requests the missing page again if the fetch from this member has timed out."""
        return self._query(member, self._stalled[member]) if member in self._stalled else []

    def work(self, task: Iterator[Sequence[Step]], on_done: Callable[[float], list[Step]]) -> None:
        """
        Starts a long task that runs in small steps.

        Each call of `wake` takes one item from `task`. When none is left, `wake` calls `on_done` with the
        current time.
        """
        self._work = task, on_done

    def respond(self, header: Header, query: NamePageQuery, now: float) -> list[Step]:
        """Responds with the requested page, or not at all if the offer no longer exists."""
        page = self._page(header.sender, query, now)
        return [] if page is None else [SendMessage(header.endpoint, page)]

    def receive(self, member: Peer, page: NamePage, now: float) -> list[Step]:
        """Processes a page if it is the next one that is expected from this member."""
        fetch = self._fetches.get(member) or self._stalled.get(member)
        if fetch is None or (fetch.offer, fetch.index) != (page.offer, page.index):
            return []
        self.note_progress(now)
        fetch.index, fetch.ask_at, fetch.until = page.index + 1, -math.inf, math.inf
        self._fetches[member] = self._stalled.pop(member, fetch)
        if page.is_last:
            del self._fetches[member]
        return fetch.take(page, now)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        if self._work is not None:
            return -math.inf
        return min(fetch.ask_at for _, fetch in self._active_fetches()) if self._fetches else math.inf

    def wake(self, now: float) -> list[Step]:
        """Advances the current task by one step, or else requests the next pages."""
        if self._work is not None:
            self.note_progress(now)
            task, on_done = self._work
            if (task_steps := next(task, None)) is not None:
                return [*task_steps]
            self._work = None
            return on_done(now)
        steps: list[Step] = []
        for member, fetch in self._active_fetches():
            if fetch.until <= now:
                self._stalled[member] = self._fetches.pop(member)
            elif fetch.ask_at <= now and member == self._me:
                page = self._page(member, NamePageQuery(fetch.offer, fetch.index), now)
                assert page is not None, "the own offer lasts as long as its fetch"
                steps += self.receive(member, page, now)
            elif fetch.ask_at <= now:
                fetch.ask_at = now + self._repeat_s
                fetch.until = min(fetch.until, now + PAGE_TIMEOUT * self._repeat_s)
                steps += self._query(member, fetch)
        return steps

    def _active_fetches(self) -> list[tuple[Peer, _Fetch]]:
        return list(islice(self._fetches.items(), FETCHES_MAX))

    def _query(self, member: Peer, fetch: _Fetch) -> list[Step]:
        sender = as_identity(member, self._membership)
        return (
            [] if sender is None else [SendMessage(sender.endpoint, NamePageQuery(fetch.offer, fetch.index))]
        )

    def _page(self, member: Peer, query: NamePageQuery, now: float) -> NamePage | None:
        offer, index = self._offers.get(query.offer), query.index
        if offer is None or index > len(offer.pages):
            return None
        # Read one page ahead, to know whether the requested page is the last.
        offer.pages += islice(offer.source, max(0, index + 2 - len(offer.pages)))
        if index > offer.sent.get(member, -1):
            offer.sent[member] = index
            self.note_progress(now)
        names, ended, _ = offer.pages[index] if index < len(offer.pages) else NameList()
        return NamePage(query.offer, index, names, ended, is_last=index + 1 >= len(offer.pages))
