"""Long lists of names travel and are stored in pages."""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from typing import Any

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.messages.voting import Accept, NamePage, Prepare, Promise
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, ReplaceElectors
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.state.name_store import NameList, NameStore

PAGE, LIMIT = 2, 12
IN_USE = {f"n{index}" for index in range(3, LIMIT)}
pytestmark = pytest.mark.slow


def formed() -> Cluster:
    """The electors a, b and c have the names `IN_USE` and three ends. d is no elector."""
    it = Cluster()
    it.form("abc", pool("p", "10.0.0.0/24"))
    it.add("d", join="a")
    for name, host in it.hosts.items():
        allocation = replace(host.settings.allocation, names_per_page=PAGE, names_max=LIMIT)
        host.settings = replace(host.settings, allocation=allocation)
        it.start(name)
    it.run(10)
    for index in range(LIMIT):
        assert isinstance(ask(it, f"n{index}"), Allocated)
    for index in range(3):
        release(it, f"n{index}")
    it.run(2)
    it.sent.clear()
    return it


def ask(it: Cluster, name: str, daemon: str = "a") -> Any:
    """Returns the response to a request for a sticky name."""
    return it.answer(daemon, Allocate(name, sticky=True, wait_s=5.0))


def release(it: Cluster, name: str) -> None:
    """Releases a name."""
    it.answer("a", Release(key=name))
    it.answer("a", Release(key=idle_name_key(name)))


def stored(it: Cluster, daemon: str) -> NameList:
    """The list on the disk of a daemon."""
    return NameStore.restore([*map(codec.decode_record, it.hosts[daemon].disk.values())]).as_list()


def names(it: Cluster, daemon: str) -> set[str]:
    """Returns the names in the list on a daemon's disk."""
    return {record.kept.name for record in stored(it, daemon).names if record.kept}


def electors(it: Cluster) -> str:
    """The names of the electors."""
    return "".join(peer.name for peer in it.answer("a", GetDecisionProgress()).electors)


def sent(it: Cluster, *kinds: type) -> list[Any]:
    """All messages of some kinds."""
    return [message for _, send in it.sent for message in messages(send) if isinstance(message, kinds)]


@pytest.mark.parametrize("loss", [0, 0.1])
def test_a_new_elector_gets_all_names_in_pages(loss: float) -> None:
    """
    A new elector gets all names in pages.

    The former elector deletes its records, and the other electors delete their end records.
    """
    it = formed()
    it.loss = it.late = loss
    it.ask("a", ReplaceElectors(("c",)), wait_s=20)

    assert electors(it) == "abd"
    assert [(names(it, name), stored(it, name).ended) for name in "abd"] == [(IN_USE, ())] * 3
    assert stored(it, "c") == NameList()
    assert max(len(message.names) for message in sent(it, Promise, Accept, NamePage)) == PAGE


@pytest.mark.parametrize("victim", "acd")
@pytest.mark.parametrize("effects", [5, 13, 31])
def test_a_crash_between_two_pages_loses_no_name(victim: str, effects: int) -> None:
    """After a crash between two pages, a stored list is complete, and no released name comes back."""
    it, done = formed(), count()
    it.dies = lambda name: name == victim and next(done) == effects
    it.ask("a", ReplaceElectors(("c",)), wait_s=0.5)
    it.dies = lambda _name: False
    it.lose_power(victim)

    assert names(it, victim) == IN_USE or not stored(it, victim).list_number
    it.start(victim)
    it.run(30)
    assert electors(it) == "abd"
    assert sum(names(it, name) == IN_USE for name in "abd") >= 2
    assert all(names(it, name) <= IN_USE for name in "abcd")
    assert isinstance(ask(it, "new"), Allocated)


def test_no_member_interrupts_a_slow_list() -> None:
    """No member interrupts a ballot that transfers a list slowly. Its pool change is made afterwards."""
    it = formed()
    it.delay = lambda _name, send: float(any(isinstance(each, NamePage) for each in messages(send)))
    it.ask("a", ReplaceElectors(("c",)), wait_s=3)
    change = it.ask("d", ChangePool("q", None, pool("q", "10.1.0.0/24"), wait_s=30), wait_s=30)

    assert len({prepare.ballot for prepare in sent(it, Prepare) if prepare.names}) == 1
    assert isinstance(it.responses[change], PoolChanged)
    assert names(it, "d") == IN_USE


def test_a_member_whose_pages_are_lost_stops_no_decision() -> None:
    """A decision completes although one member's pages are lost, because a majority is enough."""
    it = formed()
    it.lose(NamePage, of="c")
    it.ask("a", ReplaceElectors(("c",)), wait_s=10)

    assert names(it, "d") == IN_USE


@pytest.mark.parametrize("off", ["", "c"])
def test_a_name_beyond_the_limit_is_refused(off: str) -> None:
    """A new name beyond the limit is rejected, but existing names still move, and a release makes room."""
    it = formed()
    it.cut = set(off)
    assert all(isinstance(ask(it, name), Allocated) for name in "xyz")
    refusal = ask(it, "more", "d")

    assert refusal.reason is Reason.CONFLICT
    assert "has 12 sticky names" in refusal.detail
    it.answer("a", Release(key="x"))
    assert isinstance(ask(it, "x", "b"), Allocated)
    release(it, "y")
    assert isinstance(ask(it, "other"), Allocated)
