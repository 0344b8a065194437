"""Once confirmed to a client, a sticky name keeps its address until released, whichever nodes are lost."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX, idle_name_key
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.names import NameAction, NameRequest
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.requests.remote import AskMembers
from weaveipam.core.protocol.values import IDLE_LABEL, NAMES, STATEFUL_POD_LABEL
from weaveipam.core.state.name_store import TOMBSTONES_MAX
from weaveipam.core.state.sticky_names import PROVISIONAL_TTL_S

pytestmark = pytest.mark.slow


def formed(names: str = "abc") -> Cluster:
    """A cluster with a pool for names."""
    it = Cluster()
    it.form(names, pool("names", "100::/64"), pool("p", "10.0.0.0/24"))
    it.run(5)
    return it


def sticky(name: str, key: str = "pod", exactly: int | None = None) -> Allocate:
    """A request for a sticky name, perhaps for one address."""
    wants = () if exactly is None else (Want(Family.V4, within=(Range(exactly, exactly + 1),)),)
    return Allocate(f"{key}/{name}", wants=wants, sticky=True, sticky_name=name, wait_s=4.0)


def given(it: Cluster, daemon: str, request: Allocate) -> int:
    """The address that a request gets."""
    return it.allocate(daemon, request.key, request).client_addresses[0].range.start


def stopped(it: Cluster, daemon: str, name: str) -> int:
    """The address of a new name, whose pod has been deleted."""
    had = given(it, daemon, sticky(name))
    it.answer(daemon, Release(f"pod/{name}"))
    return had


def release(it: Cluster, daemon: str, name: str) -> Any:
    """Returns the response to the release of a name."""
    return it.answer(daemon, Release(idle_name_key(name)))


def remove(it: Cluster, lost: str, at: str, survivors: str | None = None) -> None:
    """Some daemons lose power and are removed. No more packets are lost."""
    for name in lost:
        it.lose_power(name)
    it.run(5)
    it.ask(at, RemovePeers(tuple(lost), survivors=None if survivors is None else tuple(survivors)), wait_s=5)
    it.lose()
    assert not it.answer(at, GetDecisionProgress()).fenced


def kept(it: Cluster) -> list[str]:
    """The names whose addresses running daemons keep."""
    running = [name for name, host in it.hosts.items() if host.node is not None]
    keys = (each.key for name in running for each in it.answer(name, GetAllocations()).allocations)
    return sorted(key.removeprefix(IDLE_NAME_PREFIX) for key in keys if key.startswith(IDLE_NAME_PREFIX))


def stored(it: Cluster, daemon: str, kind: str) -> int:
    """The number of records of one kind on a disk."""
    return sum(key.kind == kind for key in it.hosts[daemon].disk)


def tells(send: Send, action: NameAction) -> bool:
    """Whether a packet tells an elector of the addresses of a name, or of its end."""
    requests = (message for message in messages(send) if isinstance(message, NameRequest))
    entries = (entry for request in requests for entry in request.entries if entry.action is action)
    return any(action is NameAction.END or entry.record.kept for entry in entries)


# Released names


@pytest.mark.parametrize("between", ["nothing", "a new elector", "a new list"])
def test_a_record_that_an_elector_has_failed_to_delete_does_not_win(between: str) -> None:
    """A record that an elector failed to delete neither revives a released name nor displaces a newer one."""
    it = formed()
    had = [stopped(it, "b", f"old-{index}") for index in range(8)]
    it.crash("c")
    assert all(isinstance(release(it, "b", f"old-{index}"), Released) for index in range(8))
    for index in range(4):
        given(it, "b", sticky(f"new-{index}", exactly=had[index]))
    for index in range(TOMBSTONES_MAX if between == "a new list" else 0):
        it.answer("b", Allocate(f"key-{index}", cluster_wide=True, wait_s=4.0))
        it.answer("b", Release(f"key-{index}"))
    if between == "a new elector":
        it.run(5)  # the owner repeats the ends until c counts as dead
        it.add("d", join="a,b")
        it.add("e", join="a,b")
    it.run(15)
    assert bool(stored(it, "a", "EndedName")) == (between == "nothing")
    it.crash("b")
    it.start("c")
    remove(it, "b", "a")

    assert kept(it) == [f"new-{index}" for index in range(4)]
    assert [given(it, "c", sticky(f"new-{index}", "next")) for index in range(4)] == had[:4]
    assert "name-lost" not in it.events()


def test_a_name_of_a_removed_member_stays_released() -> None:
    """
    A removed member's released name stays released, although the configuration still lists it as kept.

    A later decision takes unused names from its absent keeper.
    """
    it = formed("abcde")
    stopped(it, "e", "db")
    remove(it, "e", "a")
    (keeper,) = (name for name in "abcd" if it.answer(name, GetAllocations()).allocations)
    assert isinstance(release(it, keeper, "db"), Released)
    it.crash(keeper)
    it.run(5)
    new = [f"new-{index}" for index in range(10)]
    for name in new:
        stopped(it, "b" if keeper == "a" else "a", name)

    assert kept(it) == new
    assert "name-lost" not in it.events()


def test_a_released_name_does_not_wait_for_its_absent_owner() -> None:
    """A released name does not wait for its absent owner, even if one of two electors has its record."""
    it = formed()
    stopped(it, "b", "db")
    it.crash("c")
    release(it, "b", "db")
    it.crash("b")
    it.start("c")
    it.run(5)

    assert isinstance(it.answer("c", sticky("db")), Allocated)


@pytest.mark.parametrize("through", ["", "a", "b"])
def test_a_release_is_answered_when_the_electors_have_it(through: str) -> None:
    """A release is rejected until the electors have stored it, even via another daemon or after a crash."""
    it = formed()
    stopped(it, "b", "db")
    request = Release(idle_name_key("db"))

    def answer() -> Any:
        if not through:
            return it.answer("b", request)
        found = it.answer(through, AskMembers(request, names=("b",), wait_s=5.0))
        return found if isinstance(found, Refusal) else found.responses[0].response

    it.lose(NameRequest)
    assert "release of name db needs a majority of the electors" in answer().detail
    it.start("b")
    it.run(3)
    assert "Then release key name/db again" in answer().detail
    it.lose()
    assert isinstance(answer(), Released)
    remove(it, "b", "a")
    assert kept(it) == []


def test_the_later_of_two_names_keeps_their_address() -> None:
    """If the electors missed a release and have two names for one address, the later name keeps it."""
    it = formed()
    had = stopped(it, "b", "old")
    it.drop = lambda _name, send: tells(send, NameAction.END)
    assert isinstance(release(it, "b", "old"), Refusal)
    it.start("b")
    it.run(3)
    given(it, "b", replace(sticky("new", exactly=had), at=1))
    remove(it, "b", "a")

    assert kept(it) == ["new"]
    assert given(it, "c", sticky("new", "next")) == had


def test_a_name_that_begins_again_has_its_second_address() -> None:
    """A name that was released and reused has its second address, even if an elector has the first."""
    it = formed()
    stopped(it, "b", "db")
    it.crash("c")
    it.ask("b", Release(idle_name_key("db")))
    second = given(it, "b", sticky("db"))
    it.crash("b")
    it.start("c")
    remove(it, "b", "c")

    assert given(it, "c", sticky("db", "next")) == second


# The first answer


def test_a_name_survives_its_node_from_the_first_answer_on() -> None:
    """A name survives even if its node loses power at the moment of the first response."""
    it = formed()
    it.delay = lambda _name, send: 0.3 * tells(send, NameAction.STORE)
    number = it.ask("b", sticky("db"))
    it.dies = lambda name: name == "b" and number in it.responses
    it.drop = lambda name, _send: name == "b" and number in it.responses
    it.run(2)
    remove(it, "b", "a")

    assert (
        given(it, "c", sticky("db", "next"))
        == it.responses[number].allocation.client_addresses[0].range.start
    )


def test_no_client_gets_addresses_that_the_electors_lack() -> None:
    """
    No client gets a name's addresses before the electors have stored them, even after a restart.

    If no client asks again, the addresses are freed after a while.
    """
    it = formed()
    it.drop = lambda _name, send: tells(send, NameAction.STORE)
    assert "needs a majority of the electors" in it.answer("b", sticky("db")).detail
    it.start("b")
    it.run(3)
    assert it.answer("b", sticky("db")).reason is Reason.NOT_READY
    it.lose()
    it.run(PROVISIONAL_TTL_S)

    assert kept(it) == []
    assert not any(stored(it, name, "StoredName") for name in "abc")


@pytest.mark.parametrize("retries", [True, False])
def test_a_rejected_durable_key_is_retried_or_released(*, retries: bool) -> None:
    """A cluster-wide key that the electors did not store stays allocated, until its client acts."""
    it, request = formed(), Allocate("vm", cluster_wide=True, durable=True, wait_s=4.0)
    it.drop = lambda _name, send: tells(send, NameAction.STORE)
    assert it.answer("b", request).reason is Reason.NOT_READY
    it.lose()
    it.run(2 * PROVISIONAL_TTL_S)
    (left,) = it.answer("b", GetAllocations(key="vm")).allocations
    assert not left.durable

    it.answer("b", request if retries else Release("vm"))

    found = it.answer("b", GetAllocations(key="vm")).allocations
    assert [(each.addresses, each.durable) for each in found] == ([(left.addresses, True)] if retries else [])


def test_a_pod_restarts_on_a_node_that_is_cut_off() -> None:
    """A sticky pod restarts on an isolated node without any other daemon, even after the daemon restarts."""
    it = formed()
    had = stopped(it, "b", "db")
    it.cut = {"b"}
    it.start("b")
    it.run(10)

    assert given(it, "b", sticky("db", "next")) == had


def test_an_elector_that_was_away_gets_the_names_that_it_has_missed() -> None:
    """An elector that was down learns the names that it missed, and has them when it is the only survivor."""
    it = formed()
    given(it, "b", sticky("first"))
    it.crash("c")
    it.run(5)
    had = given(it, "b", sticky("db"))
    it.start("c")
    it.run(5)
    remove(it, "ab", "c", survivors="c")

    assert given(it, "c", sticky("db", "next")) == had


# Moves


def moving(it: Cluster, known: str) -> int:
    """
    Returns the address of a name whose grant from b to c is lost.

    `known` selects the new owners that the others learn: of the `name`, the `address`, `both` or `none`.
    """
    had = stopped(it, "b", "db")
    it.run(2)

    def is_lost(send: Send) -> bool:
        statements = (message for message in messages(send) if isinstance(message, Ownership | RingShare))
        kinds = {"name" if run.start in NAMES else "address" for each in statements for run in each.runs}
        is_grant = any(isinstance(message, Grant) for message in messages(send))
        return is_grant or (known != "both" and bool(kinds - {known}))

    it.drop = lambda name, send: name == "b" and is_lost(send)
    it.ask("c", sticky("db", "next"), wait_s=0.1)
    for ring, owners in it.running("b")._local.rings.all().items():
        if known in {"both", "name" if ring.family is Family.V6 else "address"}:
            node = it.running("c")
            it._perform(
                "c", node._finish(node._manager.learn(Ownership(ring, tuple(owners)), it.now), it.now)
            )
    return had


@pytest.mark.parametrize("lost", ["b", "c", "bc"])
@pytest.mark.parametrize("known", ["none", "name", "address", "both"])
def test_a_name_survives_its_donor_and_its_receiver(known: str, lost: str) -> None:
    """A name survives the loss of both its donor and its receiver before the grant has arrived."""
    it = formed("abcde")
    had = moving(it, known)
    remove(it, lost, "a")

    assert given(it, "d", sticky("db", "third")) == had
    assert "name-lost" not in it.events()


def test_a_name_survives_its_receiver_from_the_answer_on() -> None:
    """
    A name survives the loss of its receiver right after the response.

    Neither the donor nor the electors have heard from the receiver since.
    """
    it = formed()
    had = stopped(it, "b", "db")
    it.lose(GrantAck, NameRequest, Ownership, RingShare, of="c")
    assert given(it, "c", sticky("db", "next")) == had
    remove(it, "c", "a")

    assert given(it, "a", sticky("db", "third")) == had
    assert "name-lost" not in it.events()


@pytest.mark.parametrize("lost", ["donor", "receiver"])
def test_a_name_in_use_survives_a_leave_that_does_not_end(lost: str) -> None:
    """A name with a durable key survives a leave that is interrupted while the key is being transferred."""
    it = formed("abcde")
    had = given(it, "b", replace(sticky("db"), durable=True))
    it.lose(Grant)
    it.ask("b", Leave(), wait_s=3)
    grants = (message for _, send in it.sent for message in messages(send) if isinstance(message, Grant))
    receiver = next(grant.runs[0].owner.name for grant in grants if grant.allocations)
    gone = "b" if lost == "donor" else receiver
    others = [name for name in "acde" if name != gone]
    remove(it, gone, others[0])
    it.run(10)
    for name in others:
        it.answer(name, Release("pod/db"))

    assert given(it, others[0], sticky("db", "next")) == had
    assert not {"name-lost", "address-in-use-twice"} & it.events()


# Nodes that return


@pytest.mark.parametrize("pause_s", [0.0, 0.05, 0.3, 1.0, 3.0, 20.0])
def test_names_keep_their_addresses_when_a_removed_node_deletes_its_pods(pause_s: float) -> None:
    """
    Names keep their addresses whenever a returned node deletes its pods.

    It may do so before, while or after it gets their addresses back.
    """
    it = formed()
    had = [given(it, "c", sticky(f"db-{index}")) for index in range(4)]
    remove(it, "c", "a")
    it.start("c")
    it.run(pause_s)
    for index in range(4):
        it.answer("c", Release(f"pod/db-{index}"))
    it.run(3)

    assert [given(it, "a", sticky(f"db-{index}", "next")) for index in range(4)] == had
    assert not {"name-lost", "address-in-use-twice"} & it.events()


def test_a_removed_node_does_not_bring_a_released_name_back() -> None:
    """A returned node does not revive a released name, but its pod keeps the address while it runs."""
    it = formed()
    had = given(it, "c", sticky("db"))
    remove(it, "c", "a")
    assert [bool(release(it, name, "db").allocations) for name in "ab"].count(True) == 1
    it.start("c")
    it.run(20)

    assert given(it, "c", Allocate("pod/db")) == had
    assert not it.answer("c", GetCheck()).problems
    it.answer("c", Release("pod/db"))
    assert kept(it) == []


def return_and_outlive(it: Cluster, returned: str, lost: str) -> str:
    """A removed node returns, and then another one is lost and removed. Returns the remaining nodes."""
    it.start(returned)
    it.run(15)
    survivors = "".join(name for name in it.hosts if name != lost)
    remove(it, lost, returned, survivors)
    it.run(10)
    return survivors


@pytest.mark.parametrize("nodes", ["ab", "abc"])
@pytest.mark.parametrize("is_durable", [False, True])
@pytest.mark.parametrize(
    "later",
    [sticky("db"), Allocate("vm", durable=True), Allocate("vip", durable=True, cluster_wide=True)],
    ids=["sticky", "durable", "cluster-wide"],
)
def test_a_key_from_before_a_removal_loses_to_a_later_record(
    nodes: str, later: Allocate, *, is_durable: bool
) -> None:
    """The later record survives its node, unless the old key would have to be deleted for that."""
    it = formed(nodes)
    it.lose(NameRequest)
    had = given(it, "a", Allocate("old", durable=is_durable, at=1))
    it.hosts["a"].synced = dict(it.hosts["a"].disk)
    remove(it, "a", "b", nodes[1:])
    given(it, "b", replace(later, wants=sticky("", exactly=had).wants, at=100))

    heir = return_and_outlive(it, "a", "b")[-1]

    (record,) = it.answer(heir, GetAllocations()).allocations
    assert record.client_addresses[0].range.start == had
    if heir == "a":
        assert record.key == "old"
        assert losses(it, "a")
    else:
        assert record.key == (idle_name_key("db") if later.sticky else later.key)
        assert "in use twice" in str(it.answer("a", GetCheck()).problems)


def test_a_name_from_before_a_removal_loses_to_its_later_use() -> None:
    """The name keeps its second address, and the pod on the returned node keeps the first."""
    it = formed("abc")
    first = given(it, "a", sticky("db"))
    it.run(2)
    remove(it, "a", "b", "bc")
    for name in "bc":
        release(it, name, "db")
    second = given(it, "b", sticky("db", "next", exactly=first + 1))

    survivors = return_and_outlive(it, "a", "b")

    held = [each for name in survivors for each in it.answer(name, GetAllocations()).allocations]
    addresses = {each.key: each.client_addresses[0].range.start for each in held}
    assert addresses == {"pod/db": first, idle_name_key("db"): second}


# Losses


def losses(it: Cluster, daemon: str) -> list[Loss]:
    """The losses that a node has told its daemon of."""
    return [told for name, told in it.notifications if name == daemon and isinstance(told, Loss)]


@pytest.mark.parametrize("daemon", ["c", "d"])
def test_the_next_client_of_a_name_learns_that_its_address_is_lost(daemon: str) -> None:
    """
    If another key took a name's address, the name's next client is told of the loss, once.

    The receiver restarts before it hears of the name, and the other key asks for exactly that address.
    """
    it = formed("abcd")
    had = moving(it, "address")
    it.crash("b")
    it.start("c")
    it.run(3)
    given(it, "c", Allocate("other", wants=sticky("", exactly=had).wants))
    remove(it, "b", "a")
    (loss,) = losses(it, "c")
    answer = it.answer(daemon, sticky("db", "third"))

    assert loss.kind == "name-lost"
    assert loss.subject.startswith("db (had 10.")
    assert [assigned.range.start for assigned in answer.lost] == [had]
    assert not it.answer(daemon, sticky("db", "third")).lost


@pytest.mark.parametrize(("removals", "names"), [(("d", "c"), ["at-b", "at-c"]), (("cd",), ["at-b"])])
def test_names_outlast_their_nodes_from_the_first_decision_on(
    removals: tuple[str, ...], names: list[str]
) -> None:
    """A node that is down delays the decision that an earlier release left open, but no sticky name."""
    it = formed("abcde")
    it.upgrade_from_0_1()
    it.crash("d")
    it.run(10)
    had = {f"at-{daemon}": stopped(it, daemon, f"at-{daemon}") for daemon in "bc"}
    for lost in removals:
        remove(it, lost, "a")

    assert kept(it) == names
    assert all(given(it, "a", sticky(name)) == had[name] for name in names)


def test_no_other_key_gets_the_address_of_a_name_on_its_way() -> None:
    """No other key gets the address of a name in transit, even on request or after the receiver restarts."""
    it = formed("abcd")
    had = moving(it, "both")
    it.run(5)
    it.start("c")
    it.run(3)

    assert isinstance(it.answer("c", Allocate("other", wants=sticky("", exactly=had).wants)), Refusal)
    remove(it, "b", "a")
    assert given(it, "d", sticky("db", "third")) == had


def test_a_client_that_asks_for_another_pool_learns_what_it_had() -> None:
    """A client that moves its name to another pool learns its old address, and no loss is reported."""
    it = formed()
    had = stopped(it, "b", "db")
    it.answer("b", ChangePool("q", None, pool("q", "10.1.0.0/24")))
    answer = it.answer("b", replace(sticky("db"), wants=(Want(pools=("q",)),), exchange=True))

    assert [assigned.range.start for assigned in answer.lost] == [had]
    assert losses(it, "b") == []


def test_an_idle_name_has_its_age_and_its_stateful_pod() -> None:
    """An idle name keeps only its stateful pod's label, and ages from the release or the node's removal."""
    it, tie = formed(), (STATEFUL_POD_LABEL, "shop/db-0")
    for daemon in "abc":
        given(it, daemon, replace(sticky(daemon), labels=(("uid", "7"), tie), at=1000))
    it.run(20)

    it.answer("a", Release("pod/a"))
    remove(it, "c", at="a")

    idle = [
        entry for name in "ab" for entry in it.answer(name, GetAllocations()).allocations if entry.is_idle
    ]
    assert [(((IDLE_LABEL, "true"), tie), True)] * 2 == [
        (entry.labels, 1020 <= entry.since < 1040) for entry in idle
    ]
