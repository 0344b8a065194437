"""Durable allocations are replicated, and survive the loss and removal of their daemon."""

from __future__ import annotations

from dataclasses import replace

import pytest

from support.cluster import Cluster, MakeCluster, MakePool, messages
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.names import NameAction, NameReply, NameRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Gateways,
    GetAllocations,
    Release,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import KEPT_FROM_LABEL, Allocation
from weaveipam.core.replication.backlog import OVERDUE_S

VM = Allocate("vm", durable=True, labels=(("rack", "7"),))
VIP = replace(VM, key="vip", cluster_wide=True)
POD = Allocate("pod", sticky=True, name="web-0")
PAIR = replace(VM, key="pair", wants=(Want(pools=("p",)), Want(pools=("q",), prefix_length=124)))


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c, with a pool of each family."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"), make_pool("q", "fd00::/112"))
    made.run(5)
    return made


@pytest.fixture
def two(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemon a, which is the only elector, and b, which has joined it."""
    made = cluster()
    made.form("a", make_pool("p", "10.0.0.0/24"))
    made.add("b", join="a")
    made.run(10)
    assert [peer.name for peer in made.answer("a", GetDecisionProgress()).electors] == ["a"]
    return made


def remove(made: Cluster, name: str, at: str, survivors: tuple[str, ...] | None = None) -> None:
    """Remove a daemon that has crashed."""
    made.run(10)
    made.answer(at, RemovePeers((name,), survivors=survivors))
    made.run(20)
    assert made.answer(at, GetDecisionProgress((name,))).removed


def allocations(made: Cluster, names: str) -> dict[tuple[str, str], Allocation]:
    """The allocations at some daemons, by daemon and key."""
    listed = ((name, made.answer(name, GetAllocations()).allocations) for name in names)
    return {(name, allocation.key): allocation for name, found in listed for allocation in found}


def problems(made: Cluster, name: str) -> set[str]:
    """The kinds of the problems that `check` finds at a daemon."""
    return {problem.kind for problem in made.answer(name, GetCheck()).problems}


@pytest.mark.slow
def test_a_removal_keeps_durable_allocations_and_frees_others(three: Cluster) -> None:
    """
    After a removal, one heir has the durable allocations, and the other allocations are freed.

    Addresses and labels are preserved, also for blocks and for keys with several addresses.
    """
    had = [three.allocate("c", request.key, request) for request in (VM, VIP, PAIR)]
    three.allocate("c", "container")
    three.run(1)
    three.crash("c")
    remove(three, "c", "a")

    kept = allocations(three, "ab")
    labels = (("rack", "7"), (KEPT_FROM_LABEL, "c"))
    assert sorted(kept.values()) == sorted(allocation._replace(labels=labels) for allocation in had)
    assert len({name for name, _ in kept}) == 1
    assert problems(three, "a") | problems(three, "b") == set()


def test_a_gateway_survives_the_node_that_has_reserved_it(three: Cluster) -> None:
    """Pods on other nodes still use it, so it gets no label that invites its release."""
    address = three.allocate("c", "probe").addresses[0]
    three.answer("c", Release("probe"))
    three.allocate(
        "c", "pod", Allocate("pod", gateways=Gateways("lan", ((address.family, address.range.start),)))
    )
    three.run(1)
    (gateway,) = (it for it in allocations(three, "c").values() if it.key.startswith("gateway/"))
    three.crash("c")
    remove(three, "c", "a")

    assert [*allocations(three, "ab").values()] == [gateway]
    assert problems(three, "a") | problems(three, "b") == set()


@pytest.mark.slow
def test_a_cluster_wide_key_is_replicated_before_the_response(three: Cluster) -> None:
    """If a key's daemon is lost right after it responds, every other daemon still gives the same response."""
    number = three.ask("c", VIP)
    while number not in three.responses:
        three.run(0.001)
    three.crash("c")
    remove(three, "c", "a")

    had = three.responses[number].allocation
    assert [three.allocate(name, "vip", VIP) for name in "ab"] == [had, had]


@pytest.mark.parametrize("at", "ac")
def test_a_key_is_not_durable_without_the_electors(three: Cluster, at: str) -> None:
    """No daemon reports a key as durable until the electors have responded."""
    three.allocate("c", "vip", replace(VIP, durable=False))
    three.run(1)
    three.lose(NameRequest)

    refusal = three.answer(at, replace(VIP, wait_s=2.0))
    three.lose()

    assert isinstance(refusal, Refusal)
    assert refusal.reason in {Reason.NOT_READY, Reason.NOT_OWNER}
    assert three.allocate(at, "vip", VIP).durable


@pytest.mark.slow
def test_an_isolated_daemon_allocates_and_reports_the_missing_replica(three: Cluster) -> None:
    """
    An isolated daemon allocates, reports the missing replica, and replicates after the partition.

    It also repeats its response for a durable cluster-wide key after a restart.
    """
    vip = three.allocate("c", "vip", VIP)
    three.cut = {"c"}
    three.crash("c")
    three.start("c")
    three.run(10)

    assert three.allocate("c", "vip", VIP) == vip
    assert isinstance(three.responses[three.ask("c", VM)], Allocated)
    assert "unreplicated" not in problems(three, "c")
    three.run(OVERDUE_S)
    assert "unreplicated" in problems(three, "c")
    three.cut = set()
    three.run(20)
    assert problems(three, "c") == set()
    three.crash("c")
    remove(three, "c", "a")
    assert {key for _, key in allocations(three, "ab")} == {"vm", "vip"}


@pytest.mark.slow
def test_a_released_allocation_stays_released(three: Cluster) -> None:
    """A released allocation does not return, even if an elector missed its release and the reuse."""
    three.allocate("c", "old", replace(VM, key="old"))
    first = three.allocate("c", "vm", VM).client_addresses[0]
    three.run(1)
    three.crash("b")
    for key in ("old", "vm"):
        three.answer("c", Release(key))
    three.allocate("c", "next", replace(VM, key="next", wants=(Want(first.family, within=(first.range,)),)))
    three.run(1)
    three.crash("c")
    three.start("b")
    remove(three, "c", "b")

    assert [(key, kept.client_addresses) for (_, key), kept in allocations(three, "ab").items()] == [
        ("next", (first,))
    ]


@pytest.mark.slow
def test_allocations_survive_one_loss_after_another(three: Cluster) -> None:
    """Durable allocations survive a leave, new electors and repeated losses, as each heir replicates them."""
    had = three.allocate("c", "vm", VM)
    for name in "def":
        three.add(name, join="a")
    three.run(30)
    three.ask("c", Leave(), 30)
    running = "abdef"
    for _ in range(2):
        ((holder, _),) = allocations(three, running)
        running = running.replace(holder, "")
        three.crash(holder)
        remove(three, holder, running[0])

    assert [kept.addresses for kept in allocations(three, running).values()] == [had.addresses]


@pytest.mark.slow
def test_a_host_with_a_new_disk_gets_its_allocations_back(three: Cluster) -> None:
    """A host with a new disk gets its allocations back, and a client's repeated request deletes the label."""
    had = three.allocate("c", "vm", VM)
    three.run(1)
    three.lose_disk("c")
    three.start("c")
    remove(three, "c", "a")

    assert three.allocate("c", "vm", VM) == had


@pytest.mark.slow
def test_a_removed_daemon_that_returns_keeps_its_allocations(three: Cluster) -> None:
    """
    A removed daemon that returns keeps its allocations.

    The heir deletes its copies, except of cluster-wide keys and of keys that a client has claimed there.
    """
    had = [three.allocate("c", request.key, request) for request in (VM, PAIR)]
    three.allocate("c", "moved", replace(VM, key="moved"))
    three.allocate("c", "vip", VIP)
    three.run(1)
    three.crash("c")
    remove(three, "c", "a")
    heir = next(iter(allocations(three, "ab")))[0]
    three.allocate(heir, "moved", replace(VM, key="moved"))
    three.start("c")
    three.run(30)

    assert set(allocations(three, "abc")) == {("c", "vm"), ("c", "pair"), (heir, "moved"), (heir, "vip")}
    assert "address-in-use-twice" not in three.events()
    assert [three.allocate("c", request.key, request) for request in (VM, PAIR)] == had
    assert set().union(*(problems(three, name) for name in "abc")) == set()


@pytest.mark.parametrize(("lost", "survivor"), ["ab", "ba"])
def test_a_cluster_of_two_has_everything_on_both_nodes(two: Cluster, lost: str, survivor: str) -> None:
    """
    In a cluster of two, either node can be lost.

    The loss of the only elector is reported as a possible loss of records.
    """
    had = {two.allocate(lost, request.key, request).client_addresses for request in (VM, POD, VIP)}
    two.crash(lost)
    remove(two, lost, survivor, (survivor,))

    assert {kept.client_addresses for kept in allocations(two, survivor).values()} == had
    assert ("records-may-be-lost" in two.events(survivor)) == (lost == "a")


@pytest.mark.parametrize("seeds", ["a", "ab"])
def test_a_cluster_of_two_responds_after_the_second_copy(
    cluster: MakeCluster, make_pool: MakePool, seeds: str
) -> None:
    """
    A cluster of two responds only after the second copy, although the first node alone is a quorum.

    This holds whether that node is the only elector or one of two.
    """
    made = cluster()
    made.form(seeds, make_pool("p", "10.0.0.0/24"))
    if "b" not in seeds:
        made.add("b", join="a")
    made.run(10)
    made.allocate("a", "vip", replace(VIP, durable=False))
    made.run(1)
    made.delay = lambda _name, _send: 0.05

    number = made.ask("a", VIP, 0.04)
    assert number not in made.responses
    made.run(0.2)
    assert made.responses[number].allocation.durable


@pytest.mark.slow
def test_the_only_elector_works_without_its_standby(two: Cluster) -> None:
    """The only elector reports missing replicas while its standby is down, and sends them when it is back."""
    two.crash("b")
    had = {two.allocate("a", request.key, request).client_addresses for request in (VM, POD, VIP)}
    two.run(OVERDUE_S + 1)
    assert "unreplicated" in problems(two, "a")
    two.start("b")
    two.run(15)
    assert problems(two, "a") == set()
    two.crash("a")
    remove(two, "a", "b", ("b",))

    assert {kept.client_addresses for kept in allocations(two, "b").values()} == had


@pytest.mark.slow
def test_a_single_daemon_replicates_when_another_joins(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A single daemon replicates once another joins. Until then `check` is silent, as nothing can be done."""
    made = cluster()
    made.form("a", make_pool("p", "10.0.0.0/24"))
    had = made.allocate("a", "vm", VM)
    made.run(OVERDUE_S + 1)
    assert problems(made, "a") == set()
    made.add("b", join="a")
    made.run(15)
    made.crash("a")
    remove(made, "a", "b", ("b",))

    assert [kept.addresses for kept in allocations(made, "b").values()] == [had.addresses]


@pytest.mark.slow
def test_allocations_without_a_name_do_not_count_as_names(three: Cluster) -> None:
    """Nameless allocations do not count towards the name limit, and add no runs to the ring in a removal."""
    for name, host in three.hosts.items():
        host.settings = replace(host.settings, allocation=replace(host.settings.allocation, names_max=8))
        three.crash(name)
        three.start(name)
    three.run(5)
    for name in "abc":
        for number in range(6):
            three.allocate(name, "", replace(VM, key=f"{name}{number}"))
    ring = three.allocate("a", "pod", POD).ranges[0][0]
    runs = len(three.ring("a", ring).runs)
    three.crash("c")
    remove(three, "c", "a")

    assert len(allocations(three, "ab")) == 19
    assert len(three.ring("a", ring).runs) <= runs


def test_a_record_that_has_moved_is_not_sent_after_a_decision(three: Cluster, make_pool: MakePool) -> None:
    """
    A record that has moved is not sent again after a decision.

    Otherwise it would revive a released name once a list has replaced the name's end record.
    """
    three.lose(NameReply, of="b")
    three.allocate("c", "pod", POD)
    three.answer("c", Release("pod"))
    three.allocate("a", "pod", POD)
    three.answer("a", ChangePool("new", None, make_pool("new", "10.1.0.0/24")))
    three.run(1)
    three.sent.clear()
    three.run(5)

    sent = [message for name, send in three.sent if name == "c" for message in messages(send)]
    entries = [entry for message in sent if isinstance(message, NameRequest) for entry in message.entries]
    assert NameAction.STORE not in {entry.action for entry in entries}


@pytest.mark.slow
def test_a_removal_keeps_only_the_later_allocation_of_a_key(three: Cluster) -> None:
    """If the electors have missed the release of a key but not its next allocation, that allocation wins."""
    three.allocate("c", "", replace(VM, at=1000))
    three.run(2)
    three.cut = {"c"}
    three.answer("c", Release(key="vm"))
    latest = three.allocate("c", "", replace(VM, at=1005))
    three.crash("c")
    three.cut = set()
    three.lose(NameReply)  # so that the reconciliation cannot find the old record
    three.start("c")
    three.run(2)
    three.crash("c")
    three.lose()
    remove(three, "c", "a")

    kept = [(each.key, each.addresses) for each in allocations(three, "ab").values()]
    assert kept == [("vm", latest.addresses)]


@pytest.mark.slow
def test_an_heir_with_an_outdated_ring_knows_whose_key_it_inherits(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """If a donor and its receiver are removed together, an heir that missed the transfer knows the holder."""
    made = cluster()
    made.form("abcde", make_pool("p", "10.0.0.0/24"))
    made.run(10)
    address = made.allocate("d", "pod").addresses[0]
    made.answer("d", Release("pod"))
    made.drop = lambda _name, send: (
        send.target.host == "b" and any(isinstance(each, Ownership | RingShare) for each in messages(send))
    )
    made.allocate("e", "vm", replace(VM, wants=(Want(family=address.family, within=(address.range,)),)))
    made.run(2)
    made.crash("d")
    made.crash("e")
    made.run(10)

    made.answer("a", RemovePeers(("d", "e")))
    made.run(20)

    assert dict(allocations(made, "b")["b", "vm"].labels)[KEPT_FROM_LABEL] == "e"
