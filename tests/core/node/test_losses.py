"""A removal is reported if the survivors know that records may be lost, and not otherwise."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.effects import Notify
from weaveipam.core.protocol.messages.voting import Decided
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, Leave, RemovePeers
from weaveipam.core.protocol.values import Endpoint

VM = Allocate("vm", durable=True)
WITH_ELECTORS = "removed with half or more of the electors"


def formed(seeds: str, joiners: str = "") -> Cluster:
    """A cluster in which each daemon has a pod."""
    it = Cluster()
    it.form(seeds, pool("p", "10.0.0.0/22"))
    for name in joiners:
        it.add(name, join=seeds[0])
    it.run(15)
    for name in seeds + joiners:
        it.allocate(name, "pod")
    return it


def lose(it: Cluster, names: str, at: str, survivors: str = "") -> None:
    """Crash some daemons, and remove them."""
    it.run(1)
    for name in names:
        it.crash(name)
    it.run(10)
    it.answer(at, RemovePeers(tuple(names), survivors=tuple(survivors) or None))
    it.run(20)
    assert it.answer(at, GetDecisionProgress(tuple(names))).removed


def losses(it: Cluster) -> list[tuple[str, str]]:
    """Each daemon that has reported a loss, with the subject."""
    return sorted((name, told.subject) for name, told in it.notifications if isinstance(told, Loss))


@pytest.mark.slow
@pytest.mark.parametrize("has_records", [False, True])
def test_scaling_down_is_no_loss(*, has_records: bool) -> None:
    """No loss is reported when nodes vanish one after the other, even after the others have restarted."""
    it = formed("abc", "de")
    if has_records:
        it.allocate("e", "vm", VM)
    for name in "ab":
        it.start(name)
    for name in "edcb":
        lose(it, name, "a")

    assert losses(it) == []


@pytest.mark.parametrize(("seeds", "joiners", "lost"), [("a", "b", "a"), ("abc", "", "ac")])
def test_lost_electors_with_only_pods_are_no_loss(seeds: str, joiners: str, lost: str) -> None:
    """Lost electors with only pods are no loss, because the survivor would have received their records."""
    it = formed(seeds, joiners)
    lose(it, lost, "b", "b")

    assert losses(it) == []


@pytest.mark.slow
def test_lost_electors_are_reported_once_if_the_cluster_has_records() -> None:
    """Lost electors are reported once if the cluster has records, and not again after a restart or a join."""
    it = formed("abc")
    it.allocate("a", "vm", VM)
    lose(it, "ac", "b", "b")
    it.start("b")
    for name in "de":
        it.add(name, join="b")
    it.run(60)

    assert losses(it) == [("b", f"a ({WITH_ELECTORS})"), ("b", f"c ({WITH_ELECTORS})")]


def test_the_only_elector_is_lost_while_its_standby_is_down() -> None:
    """Losing the only elector is reported if its standby was down, and so could not receive records."""
    it = formed("a", "b")
    it.crash("b")
    it.allocate("a", "vm", VM)
    it.crash("a")
    it.start("b")
    lose(it, "a", "b", "b")

    assert losses(it) == [("b", f"a ({WITH_ELECTORS})")]


@pytest.mark.slow
def test_a_leave_is_no_loss() -> None:
    """A leave is not reported as a loss, because the daemon hands over its addresses."""
    it = formed("abc")
    it.answer("c", Release("pod"))
    it.answer("c", Leave())
    it.run(120)

    assert it.answer("a", GetDecisionProgress(("c",))).removed
    assert losses(it) == []


@pytest.mark.slow
def test_a_removal_before_replication_began_is_reported() -> None:
    """A removal is reported while decisions need all members, because electors then store no records."""
    it = formed("abc")
    it.upgrade_from_0_1()
    it.crash("c")
    lose(it, "c", "a")

    assert losses(it) == [(name, "c (removed before the cluster began to replicate)") for name in "ab"]


@pytest.mark.slow
def test_a_removal_is_reported_if_it_is_the_first_input_after_a_restart() -> None:
    """
    A removal is reported even if it is the first input after a restart.

    The driver submits the packets that have arrived before it fires the first timer.
    """
    it = formed("abc")
    it.upgrade_from_0_1()
    it.crash("c")
    it.run(10)
    it.lose(Decided)
    it.ask("a", RemovePeers(("c",)))
    for _ in range(10_000):
        if losses(it):
            break
        it.run(0.0005)
    decided = [
        send for _, send in it.sent if send.target.host == "b" and Decided in map(type, messages(send))
    ]
    it.start("b")

    effects = it.running("b").receive(decided[-1].packet, Endpoint("a", 1), it.now)

    assert Notify(Loss("records-may-be-lost", "c (removed before the cluster began to replicate)")) in effects


@pytest.mark.slow
def test_a_stateful_pod_that_moves_after_a_removal_is_no_loss() -> None:
    """A stateful pod that moves after a removal is no loss, because its name keeps the address."""
    it = formed("abc")
    request = Allocate("web", sticky=True, name="web-0")
    had = it.allocate("c", "web", request).client_addresses
    lose(it, "c", "a")

    assert it.allocate("b", "web", request).client_addresses == had
    assert losses(it) == []
