"""A removal is reported if the survivors know that records may be lost, and not otherwise."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.ring import Peer
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Notify, Send
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.voting import Candidacy, Decided, Promise
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, Leave, RemovePeers
from weaveipam.core.protocol.values import Endpoint

VM = Allocate("vm", durable=True)
WITH_ELECTORS = "removed with half or more of the electors"


class MixedCluster(Cluster):
    """The daemons in `outdated` send the candidacy of 0.3.0."""

    outdated = ""

    def _send(self, name: str, send: Send) -> None:
        if name in self.outdated:
            header, sent = codec.decode_packet(send.packet)
            send = replace(send, packet=codec.encode_packet(header, [*map(_as_outdated, sent)]))
        super()._send(name, send)


def _as_outdated(message: Message) -> Message:
    if isinstance(message, Promise) and message.candidacy is not None:
        return replace(message, candidacy=replace(message.candidacy, obeys_absences=False))
    return replace(message, obeys_absences=False) if isinstance(message, Candidacy) else message


def formed(seeds: str, joiners: str = "", outdated: str = "") -> MixedCluster:
    """A cluster in which each daemon has a pod."""
    it = MixedCluster()
    it.outdated = outdated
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


@pytest.mark.parametrize("has_records", [False, True])
def test_scaling_down_is_no_loss(*, has_records: bool) -> None:
    """Nodes vanish one after the other, also after the others have restarted."""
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
    """The survivor would have received their records."""
    it = formed(seeds, joiners)
    lose(it, lost, "b", "b")

    assert losses(it) == []


def test_lost_electors_are_reported_once_if_the_cluster_has_records() -> None:
    """Neither a restart nor a new member reports the removal again."""
    it = formed("abc")
    it.allocate("a", "vm", VM)
    lose(it, "ac", "b", "b")
    it.start("b")
    for name in "de":
        it.add(name, join="b")
    it.run(60)

    assert losses(it) == [("b", f"a ({WITH_ELECTORS})"), ("b", f"c ({WITH_ELECTORS})")]


def test_the_only_elector_is_lost_while_its_standby_is_down() -> None:
    """The survivor has no record, but it cannot have received any."""
    it = formed("a", "b")
    it.crash("b")
    it.allocate("a", "vm", VM)
    it.crash("a")
    it.start("b")
    lose(it, "a", "b", "b")

    assert losses(it) == [("b", f"a ({WITH_ELECTORS})")]


@pytest.mark.parametrize(("seeds", "joiners", "reporters"), [("abc", "", "bc"), ("a", "b", "b")])
def test_a_daemon_that_did_not_replicate_is_reported(seeds: str, joiners: str, reporters: str) -> None:
    """The electors know its release, and so does the standby of the only elector."""
    it = formed(seeds, joiners, outdated="a")
    lose(it, "a", "b", reporters)

    subject = "a (ran 0.3.0, which does not replicate durable allocations)"
    assert losses(it) == [(name, subject) for name in reporters]


def test_electors_that_did_not_store_replicas_are_reported() -> None:
    """The removed daemon itself runs this release."""
    it = formed("abc", "d", outdated="bc")
    lose(it, "d", "a")

    assert ("a", "d (removed while half or more of the electors ran 0.3.0)") in losses(it)


@pytest.mark.slow
def test_an_identity_that_did_not_replicate_is_reported_after_gossip_has_forgotten_it() -> None:
    """The daemon is no elector, and its host returns with a new disk long before the removal."""
    it = formed("abc", "defghi", outdated="i")
    it.outdated = ""
    it.lose_disk("i")
    it.start("i")
    it.run(60)
    it.answer("a", RemovePeers(("i",)))
    it.run(20)

    assert ("a", f"{Peer('i', 1)} (ran 0.3.0, which does not replicate durable allocations)") in losses(it)


def test_an_upgraded_daemon_is_no_loss() -> None:
    """It announces its new release when it starts."""
    it = formed("abc", outdated="c")
    it.outdated = ""
    it.start("c")
    it.run(10)
    lose(it, "c", "a")

    assert losses(it) == []


def test_a_leave_is_no_loss_with_any_release() -> None:
    """The daemon hands over its addresses."""
    it = formed("abc", outdated="c")
    it.answer("c", Release("pod"))
    it.answer("c", Leave())
    it.run(120)

    assert it.answer("a", GetDecisionProgress(("c",))).removed
    assert losses(it) == []


def test_a_removal_before_replication_began_is_reported() -> None:
    """While decisions need all members, the electors store no records."""
    it = formed("abc")
    it.upgrade_from_0_1()
    it.crash("c")
    lose(it, "c", "a")

    assert losses(it) == [(name, "c (removed before the cluster began to replicate)") for name in "ab"]


def test_a_removal_is_reported_if_it_is_the_first_input_after_a_restart() -> None:
    """The driver submits the packets that have arrived before it fires the first timer."""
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


def test_a_stateful_pod_that_moves_after_a_removal_is_no_loss() -> None:
    """Its name keeps the address."""
    it = formed("abc")
    request = Allocate("web", sticky=True, name="web-0")
    had = it.allocate("c", "web", request).given
    lose(it, "c", "a")

    assert it.allocate("b", "web", request).given == had
    assert losses(it) == []
