"""Nodes form a cluster, mostly with `--init consensus=N`, and two clusters meet."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from ring.ring import Peer
from support.cluster import MakeCluster, MakePool
from weaveipam.core.node.startup import REJOIN_S
from weaveipam.core.protocol.codec import encode_record
from weaveipam.core.protocol.records import BirthVote
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.settings import SetInit, SetJoin, SetWaitReason
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus, Status
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, GenesisBallot, Pool
from weaveipam.core.state.settings import AllocationSettings


def expecting(made: Any, count: int, pools: tuple[Pool, ...], names: str = "") -> str:
    """Start so many daemons that know each other and wait for so many. Returns their names."""
    names = names or "abcdefg"[:count]
    for name in names:
        made.add(name, consensus=count, join=",".join(names), pools=pools)
    return names


def ids(made: Any) -> set[str]:
    """The clusters of the running daemons."""
    return {made.status(name).cluster_id for name, host in made.hosts.items() if host.node} - {""}


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5, 7])
def test_the_expected_number_forms_one_cluster(cluster: MakeCluster, make_pool: MakePool, count: int) -> None:
    """Each of the daemons is a seed with a share of the addresses."""
    made = cluster()
    names = expecting(made, count, (make_pool("blue", "10.0.0.0/24"),))
    made.run(3)

    assert [True] * count == [made.status(name).ready for name in names]
    assert 1 == len(ids(made))
    assert all(pool.owned >= 256 // count - 16 for name in names for pool in made.status(name).pools)


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.1, 0.4])
@pytest.mark.parametrize("seed", range(5))
def test_forms_under_loss(cluster: MakeCluster, make_pool: MakePool, seed: int, loss: float) -> None:
    """Lost and repeated packets delay the forming of a cluster, and never cause two clusters."""
    lossy = cluster(seed, loss=loss)
    names = expecting(lossy, 3, (make_pool("blue", "10.0.0.0/24"),))
    lossy.run(20)

    assert [True] * 3 == [lossy.status(name).ready for name in names]
    assert 1 == len(ids(lossy))


def test_a_majority_forms_and_the_others_join(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Two of three daemons form the cluster. The third joins when it starts."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    for name in "ab":
        made.add(name, consensus=3, join="a,b,c", pools=pools)
    made.run(3)
    assert made.status("a").ready
    assert made.status("b").ready
    made.add("c", consensus=3, join="a,b,c", pools=pools)
    made.run(5)

    assert made.status("c").ready
    assert 1 == len(ids(made))
    assert "seeds-differ" not in made.events()


def test_fewer_than_a_majority_wait(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Two of four daemons form no cluster. The status gives their number, names and possible causes."""
    made = cluster()
    for name in "ab":
        made.add(name, consensus=4, join="a,b,c,d", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.run(5)
    status = made.status("a")

    assert set() == ids(made)
    assert "forming" == status.state
    assert "3 of 4 daemons must agree" in status.why_not_ready
    assert "knows only 2 (a,b)" in status.why_not_ready


@pytest.mark.parametrize("count", [2, 4])
def test_two_halves_never_both_form(cluster: MakeCluster, make_pool: MakePool, count: int) -> None:
    """Neither half of an even number forms a cluster. After the partition there is one."""
    made = cluster()
    made.cut = set("abcd"[: count // 2])
    names = expecting(made, count, (make_pool("blue", "10.0.0.0/24"),))
    made.run(10)
    assert set() == ids(made)
    made.cut = set()
    made.run(5)

    assert 1 == len(ids(made))
    assert all(made.status(name).ready for name in names)


def test_votes_survive_a_restart(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If the forming daemon stops before it tells the others, they wait for it."""
    made = cluster()
    made.dies = lambda name: any(key.kind == "Born" for key in made.hosts[name].disk)
    names = expecting(made, 3, (make_pool("blue", "10.0.0.0/24"),))
    made.run(3)
    (dead,) = (name for name in names if made.hosts[name].node is None)
    others = set(names) - {dead}
    made.dies = lambda _name: False
    for name in others:
        made.crash(name)
        made.start(name)
    made.run(10)
    assert set() == ids(made)
    assert all(f"waiting for {dead} to form" in made.status(name).why_not_ready for name in others)
    made.start(dead)
    made.run(5)

    assert 1 == len(ids(made))
    assert all(made.status(name).ready for name in names)


def test_a_daemon_with_a_vote_of_an_earlier_release_only_joins(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """A daemon with a vote from an earlier release only joins, because that genesis may have been decided."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    ballot = GenesisBallot(2, Peer("c", 1))
    vote = BirthVote(ballot, ballot, ClusterGenesis(bytes(16), (ballot.proposer,), pools))
    for name in "ab":
        made.add(name, consensus=3, join="a,b,c", pools=pools)
        made.crash(name)
    made.hosts["a"].disk[vote.record_key] = encode_record(vote)
    made.hosts["b"].disk[vote.record_key] = encode_record(BirthVote(ballot, None, None))
    for name in "ab":
        made.start(name)
    made.run(5)
    assert set() == ids(made)
    assert "this daemon agreed to a cluster of c" in made.status("a").why_not_ready
    made.add("c", consensus=3, join="a,b,c", pools=pools)
    made.run(5)

    assert all(made.status(name).ready for name in "abc")


@pytest.mark.slow
def test_a_daemon_without_its_disk_does_not_vote_again(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon that lost its disk forms no second cluster with a daemon that knew it, and reports why."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    made.drop = lambda name, send: (
        "c" in {name, send.target.host} and "c" in made.hosts and len(made.hosts["c"].disk) > 1
    )
    expecting(made, 3, pools)
    made.run(3)
    assert made.status("a").ready
    assert not made.status("c").ready
    made.crash("b")
    made.lose_disk("a")
    made.drop = lambda _name, _send: False
    made.start("a")
    made.run(10)

    assert not made.status("a").ready
    assert not made.status("c").ready
    assert "knows an earlier identity of this daemon (a" in made.status("a").why_not_ready
    assert "does not vote" in made.status("a").why_not_ready
    made.lose_disk("c")
    made.crash("a")
    made.start("a")
    made.start("c")
    made.run(10)
    assert not made.status("a").ready
    assert "another daemon knew an earlier identity of this one (a" in made.status("a").why_not_ready
    made.start("b")
    made.run(5)
    assert [False, True, False] == [made.status(name).ready for name in "abc"]
    # Two of three are gone with their disks.
    assert "majority of the electors" in made.status("a").why_not_ready
    assert 1 == len(ids(made))


@pytest.mark.slow
@pytest.mark.parametrize("init", [{"seeds": "a,b,c"}, {"consensus": 3}])
@pytest.mark.parametrize("lost", "abc")
def test_a_daemon_without_its_disk_does_not_form_alone(
    cluster: MakeCluster, make_pool: MakePool, lost: str, init: dict[str, Any]
) -> None:
    """A daemon that lost its disk waits while it is isolated, and then joins its former cluster."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    for name in "abc":
        made.add(name, join="a,b,c", pools=pools, **init)
    made.run(3)
    before = ids(made)
    made.cut = {lost}
    made.lose_disk(lost)
    made.start(lost)
    made.run(20)
    assert "forming" == made.status(lost).state
    made.cut = set()
    made.run(10)

    assert made.status(lost).ready
    assert ids(made) == before


def test_more_daemons_than_expected_form_nothing(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    Four daemons that expect three form no cluster, because they could have two majorities.

    They wait until one of them is set to join only.
    """
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    for name in "abcd":
        made.add(name, consensus=3, join="a,b,c,d", pools=pools)
    made.run(5)
    assert set() == ids(made)
    assert "more daemons than expected were started with --init consensus=3" in made.status("a").why_not_ready
    assert "(a,b,c,d)" in made.status("a").why_not_ready
    made.crash("d")
    made.hosts["d"].settings = replace(made.hosts["d"].settings, consensus=0)
    made.start("d")
    made.run(10)

    assert [True] * 4 == [made.status(name).ready for name in "abcd"]
    assert 1 == len(ids(made))


@pytest.mark.parametrize(
    ("other", "said"), [({"consensus": 5}, "b with consensus=5"), ({"seeds": "a,b"}, "b with seeds=a,b")]
)
def test_different_options_are_reported(
    cluster: MakeCluster, make_pool: MakePool, other: dict[str, Any], said: str
) -> None:
    """Two daemons with different `--init` options form nothing. Both report it, and show it."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    made.add("a", consensus=2, join="b", pools=pools)
    made.add("b", join="a", pools=pools, **other)
    made.run(5)

    assert set() == ids(made)
    assert "seeds-differ" in made.events("a") & made.events("b")
    assert said in made.status("a").why_not_ready
    assert "consensus=2" in made.status("b").why_not_ready


@pytest.mark.parametrize("other", [{"consensus": 5}, {"seeds": "a,d"}])
def test_a_late_daemon_with_other_options_joins(
    cluster: MakeCluster, make_pool: MakePool, other: dict[str, Any]
) -> None:
    """A late daemon joins whatever its `--init` specifies, and both sides report the difference."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    expecting(made, 3, pools)
    made.run(3)
    made.add("d", join="a", pools=pools, **other)
    made.run(5)

    assert made.status("d").ready
    assert 1 == len(ids(made))
    assert "seeds-differ" in made.events("a") & made.events("d")


def test_a_list_of_seeds_replaces_a_vote(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon with a vote on its disk that is started with a list of seeds follows the list."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    made.drop = lambda name, _send: name == "b"
    expecting(made, 2, pools)
    made.hosts["b"].node = None
    made.run(3)
    made.start("b")
    made.run(3)
    for name in "ab":
        made.crash(name)
        made.hosts[name].settings = replace(made.hosts[name].settings, consensus=0, seeds=("a", "b"))
        made.start(name)
    made.drop = lambda _name, _send: False
    made.run(5)

    assert [True, True] == [made.status(name).ready for name in "ab"]
    assert 1 == len(ids(made))


@pytest.mark.slow
def test_two_clusters_report_how_to_become_one(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Two clusters that meet both report their names and how to merge them, and that advice works."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    made.cut = {"a", "b"}
    for name, seeds in (("a", "a,b"), ("b", "a,b"), ("x", "x,y"), ("y", "x,y")):
        made.add(name, seeds=seeds, join="a,b,x,y", pools=pools)
    made.run(3)
    before = ids(made)
    assert 2 == len(before)
    made.cut = set()
    made.run(30)

    assert before == ids(made)
    for name in "abxy":
        shown = " ".join(made.status(name).conflicts)
        assert all(cluster_id in shown for cluster_id in before)
        assert "start them with --init observe" in shown
    for name in "xy":
        made.lose_disk(name)
        made.hosts[name].settings = replace(made.hosts[name].settings, seeds=())
        made.start(name)
    made.run(70)
    assert 1 == len(ids(made))
    assert all(made.status(name).ready and not made.status(name).conflicts for name in "abxy")


def test_both_clusters_report_each_other(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Both clusters report each other, although only one daemon knows the other cluster's address."""
    made = cluster()
    pools = (make_pool("blue", "10.0.0.0/24"),)
    made.add("a", seeds="a", pools=pools)
    made.add("x", seeds="x", pools=pools)
    made.run(3)
    made.hosts["x"].settings = replace(made.hosts["x"].settings, join=(Endpoint("a", 1),))
    made.start("x")
    made.run(10)

    for name in "ax":
        (problem,) = made.answer(name, GetCheck()).problems
        assert all(cluster_id in problem.detail for cluster_id in ids(made))


@pytest.mark.slow
@pytest.mark.parametrize("join", ["", "d"])
def test_the_only_seed_forms_no_second_cluster_without_its_disk(
    cluster: MakeCluster, make_pool: MakePool, join: str
) -> None:
    """
    The only seed forms no second cluster after it loses its disk.

    It knows no running daemon, but its members contact it while it listens, and it joins them.
    """
    made = cluster()
    made.add("a", seeds="a", join=join, pools=(make_pool("blue", "10.0.0.0/24"),))
    for name in "bcd":
        made.add(name, join="a")
    made.run(5)
    before = {made.allocate(name, f"{name}1").addresses[0].range for name in "abcd"}
    formed = made.status("b").cluster_id
    made.crash("d")
    made.lose_disk("a")
    made.run(60)
    settings = made.hosts["a"].settings
    made.hosts["a"].settings = replace(settings, allocation=replace(settings.allocation, listen_s=REJOIN_S))
    made.start("a")
    made.run(REJOIN_S)
    made.start("d")

    assert made.status("a").cluster_id == formed
    made.ask("b", RemovePeers(("a",)), wait_s=5)
    assert made.allocate("a", "a2").addresses[0].range not in before


@pytest.mark.parametrize("why", ["clock", "name"])
def test_a_daemon_that_its_cluster_refuses_forms_no_other(
    cluster: MakeCluster, make_pool: MakePool, why: str
) -> None:
    """
    The only seed forms no second cluster after a disk loss, even if its cluster rejects it.

    It is rejected because its clock went back, or because another host has its name.
    """
    made = cluster()
    made.add("a", seeds="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.add("b", join="a")
    made.run(5)
    formed = made.status("b").cluster_id
    settings = made.hosts["a"].settings
    patient = replace(settings, allocation=replace(settings.allocation, listen_s=REJOIN_S))
    if why == "clock":
        made.lose_disk("a")
        made.run(10)
        made.hosts["a"].settings, made.hosts["a"].peer = patient, Peer("a", 0)
    else:
        made.add("x", join="b")
        moved = Endpoint("x", 1)
        made.hosts["x"].settings = replace(patient, endpoint=moved, join=(Endpoint("b", 1),))
        made.lose_disk("x")
        made.hosts["x"].peer = Peer("a", 2)
    refused = "a" if why == "clock" else "x"
    made.start(refused)
    made.run(2 * REJOIN_S)

    assert made.status(refused).cluster_id in {"", formed}
    assert not made.status(refused).ready


@pytest.mark.slow
@pytest.mark.parametrize("alone_s", [0.01, 3.0])
def test_a_founder_with_an_old_disk_finds_the_others(
    cluster: MakeCluster, make_pool: MakePool, alone_s: float
) -> None:
    """A founder with a disk from around the genesis knows no member, but rejoins when they contact it."""
    made = cluster()
    made.add("a", seeds="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.run(alone_s)
    image = dict(made.hosts["a"].disk)
    for name in "bc":
        made.add(name, join="a")
    made.run(5)
    made.allocate("a", "a1")
    made.run(5)
    made.crash("a")
    settings = made.hosts["a"].settings
    made.hosts["a"].settings = replace(settings, allocation=replace(settings.allocation, listen_s=REJOIN_S))
    made.hosts["a"].disk = image
    made.start("a")
    made.run(2 * REJOIN_S)

    assert 1 == len(ids(made))
    assert made.hosts["a"].peer != Peer("a", 1), "what it gave is not on this disk"


def test_join_endpoints_can_change_while_a_daemon_waits(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A waiting daemon joins as soon as it gets the right endpoint, and stops asking the wrong one."""
    made = cluster()
    made.add("a", seeds="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.add("b", join="x")
    made.run(3)
    assert "contacting x:1" in made.status("b").why_not_ready
    told = made.answer("b", SetJoin((Endpoint("a", 1),)))
    assert isinstance(told, Status)
    made.sent.clear()
    made.run(3)

    assert made.status("b").ready
    assert 1 == len(ids(made))
    assert "x" not in {send.target.host for name, send in made.sent if name == "b"}


def test_seeds_can_be_corrected_while_they_wait(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Daemons with a wrong list of seeds form a cluster as soon as they get the right one."""
    made = cluster()
    for name in "ab":
        made.add(name, seeds="a,b,typo", join="a,b", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.run(3)
    assert "typo" in made.status("a").why_not_ready
    for name in "ab":
        made.answer(name, SetInit(("a", "b")))
    made.run(3)

    assert [True, True] == [made.status(name).ready for name in "ab"]
    assert 1 == len(ids(made))
    made.answer("a", SetInit(("a",), is_first=True))
    made.run(1)
    assert 1 == len(ids(made)), "a member forms nothing"


def test_a_wait_reason_can_be_set_at_the_start(cluster: MakeCluster) -> None:
    """A wait reason that is set at the start already appears in the first line of the log."""
    made = cluster()
    made.add("a", join="b")
    made.crash("a")
    made.hosts["a"].settings = replace(made.hosts["a"].settings, waits_for="asking somebody else")
    made.reports.clear()
    made.start("a")
    made.run(1)

    told = {dict(report.fields)["detail"] for _, report in made.reports if report.event == "waiting"}
    assert {"asking somebody else"} == told


def test_a_daemon_that_is_first_forms_at_once(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    A daemon that is told that it is first forms a cluster without listening.

    Its status has the reason that was set, and the daemons that replied.
    """
    made = cluster()
    made.add("a", join="b", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.add("b", join="a")
    made.run(1)
    forming = made.answer("a", GetFormationStatus())
    assert isinstance(forming, FormationStatus)
    assert [("b", True)] == [
        (other.peer.name, forming.now - other.at < 1) for other in forming.unformed_peers
    ]
    made.answer("b", SetWaitReason("waiting for a"))
    assert "waiting for a" == made.status("b").why_not_ready

    status = made.answer("a", SetInit(("a",), is_first=True))

    assert isinstance(status, Status)
    assert status.ready
    made.run(1)
    assert made.status("b").ready
    formed = made.answer("a", GetFormationStatus())
    assert ((), 1) == (formed.unformed_peers, formed.others_alive)


def test_a_seed_does_not_count_as_outside_a_cluster(cluster: MakeCluster) -> None:
    """A seed without a cluster is not listed as outside one: it may have one soon, as during an upgrade."""
    made = cluster()
    made.add("a", join="b,c")
    made.add("b", join="a", seeds="b,d")
    made.add("c", join="a")
    made.run(1)
    forming = made.answer("a", GetFormationStatus())

    assert isinstance(forming, FormationStatus)
    assert ["c"] == [other.peer.name for other in forming.unformed_peers]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_random_beginnings(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """Losses, delays, partitions and crashes between two effects end in one genesis, never in two."""
    rng = Random(seed)
    count = rng.choice((2, 3, 4, 5))
    made = cluster(seed, loss=rng.choice((0.0, 0.1, 0.3)))
    made.late = rng.choice((0.0, 0.2))
    mortality = rng.choice((0.0, 0.02, 0.08))
    made.dies = lambda _name: rng.random() < mortality
    names = expecting(made, count, (make_pool("blue", "10.0.0.0/24"),))
    births: set[bytes] = set()
    for _ in range(rng.randint(5, 40)):
        made.cut = set(rng.sample(names, rng.randint(0, count))) if rng.random() < 1 / 3 else made.cut
        for name in names:
            if made.hosts[name].node is None and rng.random() < 1 / 2:
                made.start(name)
        made.run(rng.choice((0.01, 0.1, 0.3)))
        births |= {
            record for name in names for key, record in made.hosts[name].disk.items() if key.kind == "Born"
        }
        assert len(births) <= 1
    made.dies, made.cut, made.loss, made.late = (lambda _name: False), set(), 0.0, 0.0
    for name in names:
        if made.hosts[name].node is None:
            made.start(name)
    made.run(15)

    assert all(made.status(name).ready for name in names)
    assert 1 == len(ids(made))


def test_a_newcomer_names_endpoints_that_do_not_answer(cluster: MakeCluster) -> None:
    """If all of a newcomer's seeds were replaced, its log and its errors name the unresponsive endpoints."""
    made = cluster()
    made.add("new", seeds="x,y", join="x,y")
    refused = made.answer("new", Allocate("k"))
    made.run(5)
    details = [dict(report.fields)["detail"] for _, report in made.reports if report.event == "waiting"]

    assert isinstance(refused, Refusal)
    assert refused.detail == f"the daemon is not ready: {details[-1]}"
    assert "list it by its name, new; no response from x:1, y:1: if" in str(details[-1])
    assert 2 == len(details)


def reinstall(made: Any, names: str) -> None:
    """Start daemons at the same moment, with empty disks and the default time for listening."""
    listen_s = AllocationSettings().seeds_listen_s
    for name in names:
        made.lose_disk(name)
        settings = made.hosts[name].settings
        allocation = replace(settings.allocation, listen_s=listen_s, seeds_listen_s=listen_s)
        made.hosts[name].settings = replace(settings, allocation=allocation)
    for name in names:
        made.start(name)


def with_members(made: Any, pool: Pool, **init: Any) -> str:
    """Form a cluster of a, b and c, which do not list the members d to g. Returns its ID."""
    for name in "abc":
        made.add(name, join="a,b,c", pools=(pool,), **init)
    made.run(1)
    if not init:
        made.answer("a", SetInit(("a",), is_first=True))
    for name in "defg":
        made.add(name, join="a,b,c")
    made.run(5)
    (formed,) = ids(made)
    return formed


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["crashed", "removed", "left"])
@pytest.mark.parametrize(
    "init", [{"seeds": "a,b,c"}, {"consensus": 3}, {}], ids=["seeds", "consensus", "told"]
)
def test_reinstalled_founders_join_their_cluster(
    cluster: MakeCluster, make_pool: MakePool, init: dict[str, Any], fate: str
) -> None:
    """Founders that all lose their disks and start together rejoin, even if one is told that it is first."""
    made = cluster()
    formed = with_members(made, make_pool("blue", "10.0.0.0/24"), **init)
    for name in "abc":
        if fate == "left":
            made.ask(name, Leave())
            made.run(5)
            assert name in made.ended
        made.crash(name)
    made.run(10)
    if fate == "removed":
        made.ask("d", RemovePeers(("a", "b", "c")), wait_s=5)
        made.run(2)

    reinstall(made, "abc")
    for _ in range(8):
        if not init:
            made.answer("a", SetInit(("a",), is_first=True))
        made.run(1)

    assert [formed] * 3 == [made.status(name).cluster_id for name in "abc"]


@pytest.mark.slow
def test_seeds_form_nothing_while_a_member_contacts_them(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Reinstalled seeds that hear their cluster but cannot reach it keep waiting, and say why."""
    made = cluster()
    formed = with_members(made, make_pool("blue", "10.0.0.0/24"), seeds="a,b,c")
    made.drop = lambda name, send: name in "abc" and send.target.host not in "abc"
    reinstall(made, "abc")
    made.run(4 * REJOIN_S)

    assert {formed} == ids(made)
    assert "has contacted this daemon" in made.status("a").why_not_ready
    made.drop = lambda _name, _send: False
    made.run(2)
    assert formed == made.status("a").cluster_id


@pytest.mark.slow
def test_new_seeds_form_beside_a_cluster_that_contacts_them(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """Seeds that only have the IP address of another cluster's lost member form their own cluster."""
    made = cluster()
    formed = with_members(made, make_pool("blue", "10.0.0.0/24"), seeds="a,b,c")
    made.lose_disk("a")
    made.add("y", seeds="x,y", join="a", pools=(make_pool("red", "10.1.0.0/24"),))
    made.hosts["a"].settings = replace(
        made.hosts["y"].settings, endpoint=Endpoint("a", 1), join=(), allocation=AllocationSettings()
    )
    made.hosts["a"].peer = Peer("x", 1)
    made.start("a")
    made.run(3 * REJOIN_S)

    assert made.status("a").cluster_id not in {"", formed}
    assert made.status("a").cluster_id == made.status("y").cluster_id
