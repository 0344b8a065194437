"""Threads report facts to one journal, which passes them to the checkers."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from ring.address import Family, Range
from ring.ring import Peer
from simulations.simulator.facts import KeyAllocated, KeyRequested, Refused
from simulations.testbeds.hosts.journal import TAIL_MAX, Journal
from weaveipam.core.protocol.values import RingId

LIFE = Peer("n1", 1)
RING = RingId("default", Family.V4)


def give(journal: Journal, key: str, address: int) -> None:
    """A key requests and gets an address."""
    request = journal.next_request()
    journal.record(
        partial(KeyRequested, request_id=request, machine="n1", identity=LIFE, key=key, is_allocation=True)
    )
    journal.record(
        partial(KeyAllocated, request_id=request, addresses=((RING, Range(address, address + 1)),))
    )


def test_a_planted_duplicate_is_found() -> None:
    """One address for two keys violates uniqueness. The journal keeps the events before it."""
    journal = Journal()
    give(journal, "one", 7)
    give(journal, "two", 8)
    sound = list(journal.checkers.violations)
    give(journal, "three", 7)

    assert (sound, [violation.checker for violation in journal.checkers.violations]) == ([], ["uniqueness"])
    assert "key='three'" in journal.tail[-2]
    assert len(journal.tail) == 6


def test_every_thread_is_heard() -> None:
    """All facts of all threads are counted, request numbers are unique, and time never goes back."""
    journal = Journal()
    with ThreadPoolExecutor(8) as workers:
        list(workers.map(lambda number: give(journal, f"k{number}", number), range(400)))
    give(journal, "again", 399)

    moments = [float(line.split()[0]) for line in journal.tail]
    assert (journal.given_count, journal.facts_count) == (401, 802)
    assert (len(moments), moments) == (TAIL_MAX, sorted(moments))


def test_marks_last_until_they_end() -> None:
    """
    `end` ends lasting marks of the named machines.

    Marks of single moments have no end. `close` ends the rest.
    """
    journal = Journal()
    journal.mark("pause", ["n1"], "", lasting=True)
    journal.mark("pause", ["n2"], "", lasting=True)
    journal.mark("crash", ["n1"], "")
    journal.end("pause", ["n1"])
    first = [mark.until for mark in journal.marks]
    journal.close()
    last = [mark.until for mark in journal.marks]

    assert first[0] == last[0]
    assert last[0] is not None
    assert last[0] > journal.marks[0].at
    assert (first[1], last[2]) == (journal.marks[1].at, None)
    assert last[1] is not None
    assert last[1] > journal.marks[1].at


def test_a_refusal_gives_nothing() -> None:
    """A refused request does not count as an allocation."""
    journal = Journal()
    journal.record(
        partial(KeyRequested, request_id=1, machine="n1", identity=LIFE, key="k", is_allocation=True)
    )
    journal.record(partial(Refused, request_id=1, reason="exhausted", detail=""))

    assert (journal.given_count, journal.checkers.violations) == (0, [])
