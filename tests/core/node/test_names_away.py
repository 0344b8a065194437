"""Sticky names and cluster-wide keys while a node is down."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.messages.names import NameRequest
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.messages.voting import Prepare, Promise
from weaveipam.core.protocol.records import StoredName
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetConflicts
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.state.settings import AllocationSettings


def formed(names: str = "abcde", *, lan: bool = False) -> Cluster:
    """A cluster in which the first daemon owns all name addresses."""
    it = Cluster()
    it.form(names, pool("p", "10.0.0.0/24"))
    for name, host in it.hosts.items() if lan else ():
        host.settings = replace(host.settings, allocation=AllocationSettings.preset("lan"))
        it.start(name)
    it.run(10)
    it.ask(names[0], ChangePool("names", None, pool("names", "100::/64")), wait_s=2)
    it.run(1)
    return it


def sticky(name: str, key: str = "pod") -> Allocate:
    """A request for a sticky name."""
    return Allocate(f"{key}/{name}", sticky=True, sticky_name=name, wait_s=4.0)


def cluster_key(key: str) -> Allocate:
    """A request for a cluster-wide key."""
    return Allocate(key, cluster_wide=True, wait_s=4.0)


def ask(it: Cluster, daemon: str, request: Allocate) -> Any:
    """Returns the response to a request, which may have to wait."""
    number = it.ask(daemon, request, wait_s=5)
    return it.responses[number]


def address(answer: Any) -> int:
    """Returns the address in a response, which must have one."""
    assert isinstance(answer, Allocated), answer
    return answer.allocation.client_addresses[0].range.start


def records(it: Cluster, daemon: str) -> list[NameRecord]:
    """The records of names on the disk of a daemon."""
    stored = map(codec.decode_record, it.hosts[daemon].disk.values())
    return [record.name for record in stored if isinstance(record, StoredName)]


def number(it: Cluster, daemon: str) -> int:
    """The number of decisions that a daemon knows."""
    return int(it.answer(daemon, GetDecisionProgress()).number)


def delay(it: Cluster, seconds: float, is_slow: Callable[[Any], object]) -> None:
    """From now on, packets with such messages are late."""
    it.delay = lambda _name, send: seconds * any(map(is_slow, messages(send)))


@pytest.mark.slow
@pytest.mark.parametrize("off_s", [0, 30])
def test_new_names_are_served_while_their_owner_is_off(off_s: int) -> None:
    """New names are served at several daemons while their owner is down, even before gossip detects that."""
    it = formed(lan=True)
    it.crash("a")
    it.run(off_s)
    requests = [(sticky, cluster_key)[index % 2](f"n{index}") for index in range(40)]
    numbers = [it.ask("bcde"[index // 2 % 4], request) for index, request in enumerate(requests)]
    it.run(2)

    assert len({address(it.responses.get(number)) for number in numbers}) == 40


@pytest.mark.slow
def test_a_name_in_use_stays_with_its_absent_owner() -> None:
    """A name in use stays with its absent owner, and repeated requests for it cause no decisions."""
    it = formed()
    had = address(ask(it, "a", cluster_key("old")))
    it.cut = {"a"}
    address(ask(it, "b", cluster_key("new")))
    it.run(20)
    before = number(it, "b")
    refusal = ask(it, "b", cluster_key("old"))

    assert refusal.reason is Reason.NOT_READY
    assert "key old has its addresses at a" in refusal.detail
    assert number(it, "b") == before
    assert address(ask(it, "a", cluster_key("old"))) == had
    it.cut = set()
    it.run(10)
    assert address(ask(it, "b", cluster_key("old"))) == had


@pytest.mark.slow
def test_a_running_daemon_is_not_blamed_for_its_earlier_identity() -> None:
    """After a disk is lost, every daemon's refusal for one of its names blames the earlier identity."""
    it = formed()
    address(ask(it, "e", cluster_key("old")))
    earlier = it.hosts["e"].peer
    it.lose_disk("e")
    it.start("e")
    it.run(20)

    for daemon in "be":
        assert f"at {earlier}, an earlier identity of e" in ask(it, daemon, cluster_key("old")).detail


@pytest.mark.slow
def test_a_daemon_that_is_cut_off_makes_no_new_name() -> None:
    """
    An isolated daemon creates no new name, because the others may take over its unused names.

    After the partition, both sides give the same response.
    """
    it = formed()
    it.cut = {"a"}
    refusal = ask(it, "a", cluster_key("k"))
    given = address(ask(it, "b", cluster_key("k")))

    assert isinstance(refusal, Refusal)
    assert "key k needs a majority of the electors, and b, c, d" in refusal.detail
    assert isinstance(ask(it, "a", cluster_key("k")), Refusal)
    it.cut = set()
    it.run(10)
    assert address(ask(it, "a", cluster_key("k"))) == given
    assert not [report for _, report in it.reports if report.event in {"ownership-lost", "next-life"}]


@pytest.mark.slow
def test_a_released_key_is_new_again() -> None:
    """A released key's record ends, so a new request does not wait for the daemon that had the key."""
    it = formed()
    address(ask(it, "e", cluster_key("k")))
    assert [len(records(it, name)) for name in "abcde"] == [1] * 5
    it.answer("e", Release(key="k"))
    it.run(0.1)
    it.crash("e")

    assert not any(records(it, name) for name in "abcd")
    address(ask(it, "b", cluster_key("k")))


@pytest.mark.slow
def test_a_refused_name_leaves_no_record() -> None:
    """A rejected request leaves no record of its name, although the name was stored before the failure."""
    it = formed()
    held = [it.ask("b", Allocate(f"k{index}", wait_s=5.0)) for index in range(256)]
    it.run(8)
    assert all(isinstance(it.responses[number], Allocated) for number in held)

    assert ask(it, "c", sticky("db")).reason is Reason.EXHAUSTED
    it.run(3)
    assert not any(records(it, name) for name in "abcde")


@pytest.mark.slow
def test_new_electors_get_all_names() -> None:
    """After all first electors are gone, a name in use is still not taken for a new one."""
    it = formed("abc")
    address(ask(it, "a", cluster_key("old")))
    for name in "defg":
        it.add(name, join="a,b,c")
    it.run(15)
    for name in "abc":
        it.crash(name)
        it.run(15)

    assert "has its addresses at a" in ask(it, "d", cluster_key("old")).detail
    address(ask(it, "d", cluster_key("new")))


@pytest.mark.slow
@pytest.mark.parametrize("is_running", [True, False])
def test_a_sticky_name_keeps_its_address_when_its_node_is_removed(*, is_running: bool) -> None:
    """A removed node's sticky name keeps its address, and no other key gets it, even if the pool is full."""
    it = formed()
    had = address(ask(it, "e", sticky("db")))
    if not is_running:
        it.answer("e", Release(key="pod/db"))
    it.run(0.1)
    it.crash("e")
    it.run(10)
    it.ask("a", RemovePeers(("e",)))
    it.run(2)
    others = [it.ask("b", Allocate(f"k{index}", wait_s=5.0)) for index in range(256)]
    it.run(10)

    assert sum(isinstance(it.responses[number], Allocated) for number in others) == 255
    assert address(ask(it, "c", sticky("db", "next"))) == had


@pytest.mark.slow
def test_a_pod_that_comes_back_with_its_removed_node_keeps_its_name() -> None:
    """
    A pod that returns with its removed node keeps its name.

    The address is not a duplicate, because the others have only kept it for the name.
    """
    it = formed()
    had = address(ask(it, "e", sticky("db")))
    it.run(0.1)
    it.crash("e")
    it.run(10)
    it.ask("a", RemovePeers(("e",)))
    it.run(2)
    it.start("e")
    it.run(20)

    assert not [report for _, report in it.reports if report.event == "address-in-use-twice"]
    assert not it.answer("e", GetConflicts()).foreign
    assert address(ask(it, "e", sticky("db"))) == had
    assert ask(it, "b", sticky("db", "next")).reason is Reason.IN_USE
    it.answer("e", Release(key="pod/db"))
    assert address(ask(it, "b", sticky("db", "next"))) == had
    assert [record.kept and record.kept.key for record in records(it, "a")] == [idle_name_key("db")]


@pytest.mark.slow
def test_a_key_from_before_the_upgrade_ends_its_record() -> None:
    """Releasing a key from before the upgrade ends its record, which the electors got from a decision."""
    it = formed("abc")
    address(ask(it, "b", cluster_key("k")))
    it.upgrade_from_0_1()
    it.run(10)
    assert all(records(it, name) for name in "abc")
    it.answer("b", Release(key="k"))
    it.run(0.1)

    assert not any(records(it, name) for name in "abc")


def test_a_key_that_is_released_during_a_start_ends_its_record() -> None:
    """Releasing a key ends its record, even before the starting daemon has sent its names again."""
    it = formed("abc")
    address(ask(it, "b", cluster_key("k")))
    it.start("b")
    it.ask("b", Release(key="k"), wait_s=2)

    assert not any(records(it, name) for name in "abc")


@pytest.mark.slow
def test_a_name_that_moves_during_the_switch_to_a_majority_is_stored() -> None:
    """
    A name that moves during the switch to majority decisions is stored.

    Its new owner promises before the move, and its former owner after it.
    """
    it = formed("abcde")
    had = address(ask(it, "b", sticky("db")))
    it.answer("b", Release(key="pod/db"))
    before, it.sent = number(it, "a"), []

    def is_call(message: object) -> bool:
        return isinstance(message, Prepare) and message.names

    it.drop = lambda _name, send: send.target.host == "b" and any(map(is_call, messages(send)))
    it.upgrade_from_0_1()
    while not any(is_call(message) for _, send in it.sent for message in messages(send)):
        it.sent.clear()
        it.run(0.1)
    it.run(0.1)
    assert address(it.answer("c", sticky("db", "next"))) == had
    it.run(1)
    assert number(it, "a") == before
    it.lose()
    it.run(3)
    it.cut = {"c"}
    address(ask(it, "d", sticky("new")))

    assert "has its addresses at c" in ask(it, "d", sticky("db", "third")).detail


@pytest.mark.slow
def test_a_late_record_does_not_bring_back_exchanged_addresses() -> None:
    """After a removal, a name has its latest addresses, even if a record with exchanged ones arrives late."""
    it = formed()
    it.ask("e", ChangePool("q", None, pool("q", "10.1.0.0/24")), wait_s=1)
    delay(it, 1.0, lambda message: isinstance(message, NameRequest) and message.entries[0].record.kept)
    it.answer("e", replace(sticky("db"), wants=(Want(pools=("p",)),)))
    it.answer("e", Release(key="pod/db"))
    delay(it, 0.0, bool)
    other = replace(sticky("db"), wants=(Want(pools=("q",)),), exchange=True)
    had = address(ask(it, "e", other))
    it.crash("e")
    it.run(10)
    it.ask("a", RemovePeers(("e",)), wait_s=2)

    assert address(ask(it, "c", sticky("db", "next"))) == had


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["elector is off", "owner crashes"])
def test_a_record_that_outlasts_its_name_ends_later(fault: str) -> None:
    """A record that outlasts its released name is deleted later, while names in use keep their records."""
    it = formed("abc")
    address(ask(it, "b", cluster_key("stays")))
    address(ask(it, "a", cluster_key("stays too")))
    address(it.answer("b", cluster_key("ends")))
    if fault == "elector is off":
        it.crash("c")
        it.run(10)
        it.ask("b", Release(key="ends"), wait_s=2)
        it.start("c")
    else:
        it.lose(NameRequest)
        it.ask("b", Release(key="ends"), wait_s=2)
        it.start("b")
        it.lose()
    assert len(records(it, "c")) == 3
    it.run(30)

    assert [len(records(it, name)) for name in "abc"] == [2] * 3


@pytest.mark.slow
def test_new_names_are_served_if_their_grant_to_a_running_daemon_is_lost() -> None:
    """
    New names are served even if their grant to a running daemon is lost.

    That daemon owns them according to the ring, but cannot allocate them while the donor is down.
    """
    it = formed("abc")
    it.lose(Grant)
    it.cancel("b", it.ask("b", cluster_key("k"), wait_s=0.05))
    it.crash("a")
    it.lose()
    it.run(10)
    before = number(it, "c")

    address(ask(it, "c", cluster_key("k")))
    assert number(it, "c") == before + 1


@pytest.mark.slow
@pytest.mark.parametrize("daemons", ["b", "bcd"])
def test_waiting_clients_do_not_interrupt_a_slow_decision(daemons: str) -> None:
    """Waiting clients do not interrupt a decision that takes seconds to list thousands of names."""
    it = formed(lan=True)
    address(ask(it, "e", cluster_key("old")))
    it.crash("a")
    it.run(15)
    delay(it, 3.0, lambda message: isinstance(message, Promise) and message.names)
    numbers = [it.ask(name, replace(cluster_key(name), wait_s=8.0)) for name in daemons]
    it.run(8.1)

    assert len({address(it.responses[number]) for number in numbers}) == len(daemons)


def test_a_returned_node_does_not_confirm_the_release_of_a_name() -> None:
    """A removed node that returns rejects the release of its outdated idle name, which an heir now has."""
    it = formed("abc")
    assert isinstance(ask(it, "c", sticky("vm")), Allocated)
    it.ask("c", Release("pod/vm"))
    it.run(2)
    it.crash("c")
    it.run(10)
    it.ask("a", RemovePeers(("c",)), wait_s=5)
    it.run(5)
    it.start("c")

    response = it.answer("c", Release(idle_name_key("vm")))

    assert isinstance(response, Refusal)
    assert (Reason.NOT_READY, True) == (response.reason, "still starting" in response.detail)
