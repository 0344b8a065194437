"""An elector is restored from a snapshot while the only other elector that knows a decision is down."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Range
from ring.ring import Peer
from support.cluster import Cluster, pool
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.requests.allocation import Allocate, Lookup, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck, GetConflicts
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, PoolChanged
from weaveipam.core.protocol.values import Allocation, Pool

pytestmark = pytest.mark.slow

P, BLUE = pool("p", "10.0.0.0/24"), pool("blue", "10.50.0.0/26")
GREEN, APART = pool("green", "10.50.0.0/24"), pool("green", "10.60.0.0/24")
DAY_S = 86_400.0


def create(it: Cluster, name: str, new: Pool) -> None:
    """Create a pool, and its network."""
    it.answer(name, ChangeNetwork(new.network, exists=True))
    assert isinstance(it.answer(name, ChangePool(new.name, None, new)), PoolChanged)


def take(it: Cluster, name: str, key: str, source: Pool) -> Allocation:
    """Allocate the second address of a pool."""
    part = source.ranges[0]
    wanted = Range(part.range.start + 1, part.range.start + 2)
    want = Want(part.family, (source.name,), within=(wanted,))
    return it.allocate(name, key, Allocate(key, source.network, (want,)))


def start(it: Cluster, name: str, sync_wait_s: float) -> None:
    """Start a daemon from its disk, with this `sync_wait`."""
    host = it.hosts[name]
    allocation = replace(host.settings.allocation, sync_wait_s=sync_wait_s)
    host.settings = replace(host.settings, allocation=allocation)
    it.start(name)


def formed(names: str = "abc", seed: int = 1) -> Cluster:
    """Electors that have each allocated something."""
    it = Cluster(seed)
    it.form(names, P)
    it.run(5)
    for name in names:
        it.allocate(name, "pod")
    it.run(3)
    return it


def restored(sync_wait_s: float, seed: int = 1, lost: Pool = BLUE, *, joins: bool = False) -> Cluster:
    """Only a, which is off, knows the pool `lost`, and uses it. The disk of b has lost its vote for it."""
    it = formed(seed=seed)
    it.crash("c")
    snapshot = dict(it.hosts["b"].disk)
    create(it, "a", lost)
    take(it, "a", "web", lost)
    it.run(0.01)
    if joins:
        it.add("d", join="a")
        it.run(1)
        it.crash("d")
    it.crash("a")
    it.crash("b")
    it.hosts["b"].disk = snapshot
    start(it, "b", sync_wait_s)
    it.start("c")
    it.run(5)
    return it


def config(it: Cluster, name: str) -> ClusterConfig:
    """The configuration of a daemon."""
    found: ClusterConfig = it.running(name)._decisions.acceptor.state.config
    return found


def kinds(it: Cluster, names: str = "abc") -> set[str]:
    """The kinds of problems that some daemons see."""
    return {problem.kind for name in names for problem in it.answer(name, GetCheck()).problems}


def meet(it: Cluster) -> None:
    """Start a again, and check that all members end with the same configuration and rings."""
    it.start("a")
    it.run(30)
    assert config(it, "a") == config(it, "b") == config(it, "c")
    assert 1 == len({it.running(name)._local.rings.fingerprint for name in "abc"})
    assert "decisions-split" in it.events() & kinds(it)
    assert not kinds(it) & {"ring-unsound", "accounts-wrong"}


# A long sync_wait


def test_a_long_sync_wait_keeps_a_restored_elector_from_voting() -> None:
    """
    With a long `sync_wait`, a restored elector decides nothing, admits nobody, and reports why.

    It takes a new identity when the other elector is back.
    """
    it = restored(DAY_S)
    it.add("d", join="b,c")
    refusals = [it.answer(name, ChangePool("green", None, GREEN)) for name in "bc"]

    assert [Reason.NOT_READY] * 2 == [refusal.reason for refusal in refusals]
    assert "Run weaveipam check on a, or restart b with --sync-wait 5" in refusals[0].detail
    assert "not-voting" in kinds(it, "b")
    assert not it.status("d").ready

    it.start("a")
    it.run(30)

    assert "next-life" in it.events("b")
    assert "decisions-split" not in it.events()
    assert config(it, "a") == config(it, "b") == config(it, "c")


def test_an_elector_that_waits_for_an_earlier_identity_advises_its_removal() -> None:
    """An earlier identity cannot be checked, so the rejection has the removal that ends the wait instead."""
    it = formed()
    earlier = config(it, "b").electors[0]
    it.crash("a")
    it.crash("b")
    it.hosts["a"].disk = {}
    it.hosts["a"].peer = Peer("a", earlier.incarnation + 1)
    start(it, "b", DAY_S)
    it.start("a")
    it.run(10)
    detail = it.answer("b", ChangePool("green", None, GREEN)).detail

    assert "weaveipam check" not in detail
    assert detail.endswith(f"from an earlier identity, run weaveipam peer remove {earlier}")

    it.answer("b", RemovePeers((str(earlier),)))
    it.run(10)
    create(it, "b", GREEN)


def test_a_second_restart_does_not_hide_the_restore() -> None:
    """A second restart does not hide a restore, although the daemon's mark now exceeds the lost one."""
    it = restored(DAY_S)
    for index in range(10):
        it.allocate("b", f"pod-{index}")
        it.run(1)
    it.crash("b")
    it.start("b")
    it.run(5)
    it.start("a")
    it.run(10)

    assert "next-life" in it.events("b")


def test_an_elector_in_doubt_stores_no_name() -> None:
    """An elector that may have been restored stores no name, so only new names have to wait."""
    it = formed()
    it.allocate("b", "k", Allocate("k", sticky=True))
    it.crash("a")
    it.crash("b")
    start(it, "b", DAY_S)
    it.run(5)

    assert Reason.NOT_READY is it.answer("c", Allocate("l", sticky=True)).reason
    it.allocate("b", "plain")


@pytest.mark.parametrize(("names", "off"), [("abc", ""), ("abcde", "a"), ("abcdefg", "ac"), ("ab", "")])
def test_a_majority_of_the_others_ends_the_doubt(names: str, off: str) -> None:
    """With a long `sync_wait`, an elector whose disk is current votes again in a moment."""
    it = formed(names)
    for name in (*off, "b"):
        it.crash(name)
    start(it, "b", DAY_S)
    it.run(2)

    create(it, "b", BLUE)


def test_with_the_default_a_restart_beside_a_node_that_is_off_stops_little() -> None:
    """
    By default, a daemon that restarts while another is down allocates within a second.

    Only changes wait until `sync_wait` is over.
    """
    it = Cluster()
    it.preset = "lan"
    it.form("abc", P)
    it.run(5)
    it.allocate("b", "pod")
    it.crash("a")
    it.run(20)
    it.crash("b")
    it.start("b")
    it.run(1)

    assert it.status("b").ready
    assert isinstance(it.answer("b", ChangePool("blue", None, BLUE), 4.8), PoolChanged)


# Splits


@pytest.mark.parametrize("further", [0, 3])
@pytest.mark.parametrize("seed", range(4))
def test_a_split_ends_and_reports_the_address_that_was_given_twice(seed: int, further: int) -> None:
    """
    A split ends and reports the duplicate IP, which both containers keep.

    One side may have made further decisions.
    """
    it = restored(2, seed)
    create(it, "c", GREEN)
    mail = take(it, "c", "mail", GREEN)
    for index in range(further):
        it.answer("c", ChangeNetwork(f"net-{index}", exists=True))
    meet(it)

    assert (
        mail.client_addresses[0].range
        == it.answer("a", Lookup(key="web")).allocation.client_addresses[0].range
    )
    assert mail == it.answer("c", Lookup(key="mail")).allocation
    assert all(it.answer(name, GetConflicts()).duplicates for name in "ac")


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("lost", [BLUE, replace(BLUE, network="red")], ids=["pool", "network"])
def test_pools_in_use_on_either_side_stay(seed: int, lost: Pool) -> None:
    """After a split, pools in use on either side stay, and their addresses belong to their users."""
    it = restored(2, seed, lost)
    create(it, "c", APART)
    take(it, "c", "mail", APART)
    meet(it)

    assert (lost, APART, P) == config(it, "b").pools
    assert [0, 0] == [it.status(name).foreign for name in "ac"]


def test_the_rest_of_a_pool_that_overlaps_returns_disabled() -> None:
    """
    After a split, the non-overlapping rest of a pool returns as a disabled pool.

    The other side has made more decisions and restarted, so only the address in use reveals the split.
    """
    it = restored(2, lost=GREEN)
    upper = pool("upper", "10.50.0.128/25")
    create(it, "c", upper)
    it.answer("c", ChangeNetwork("red", exists=True))
    for name in "bc":
        it.crash(name)
        it.start(name)
    it.run(5)
    meet(it)
    rest = config(it, "b").pool("green-split")

    assert rest is not None
    assert rest.disabled
    assert [pool("", "10.50.0.0/25").ranges[0].range] == [part.range for part in rest.ranges]
    assert 0 == it.status("a").foreign


def test_a_member_of_the_losing_side_gets_on_the_roster() -> None:
    """A member of the losing side is put on the roster, or later decisions would overlook it."""
    it = restored(2, joins=True)
    for network in ("red", "white", "black"):
        it.answer("c", ChangeNetwork(network, exists=True))
    it.start("d")
    it.run(20)

    assert it.hosts["d"].peer in it.running("c")._decisions.acceptor.state.roster


def test_the_finding_ends_after_an_hour() -> None:
    """The finding about a split, which includes the remedy, ends an hour after the split was repaired."""
    it = restored(2)
    create(it, "c", APART)
    it.answer("c", ChangeNetwork("red", exists=True))
    meet(it)
    splits = it.running("a")._splits

    assert ". Review the output of weaveipam pools" in splits.problems(it.now)[0].detail
    assert not splits.problems(it.now + 3600)
