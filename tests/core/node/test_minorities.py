"""Hosts that have booted confirm each other only if they are a majority of the electors."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from support.cluster import Cluster, pool
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, RemovePeers
from weaveipam.core.protocol.requests.settings import ConfirmDisk

pytestmark = [pytest.mark.slow, pytest.mark.computes]


def formed(names: str) -> tuple[Cluster, list[str], list[str]]:
    """Returns a cluster whose daemons know their boots, its electors, and its other members."""
    it = Cluster()
    it.has_boot_ids = True
    it.form(names, pool("pods", "10.0.0.0/20"))
    it.run(10)
    electors = sorted(peer.name for peer in it.answer("a", GetDecisionProgress()).electors)
    return it, electors, sorted(set(names).difference(electors))


def machine(key: str) -> Allocate:
    """The request of a machine."""
    return Allocate(key, durable=True, wait_s=30.0)


def power_cycle(it: Cluster, returning: Iterable[str]) -> None:
    """Cuts the power of all hosts, and boots some of them."""
    for name in it.hosts:
        it.lose_power(name)
    for name in returning:
        it.start(name)
    it.run(15)


def confirmed(it: Cluster) -> set[str]:
    """The running daemons whose disks are confirmed."""
    return {name for name, host in it.hosts.items() if host.node and it.status(name).disk_confirmed}


def test_two_restored_hosts_do_not_confirm_each_other() -> None:
    """A machine waits until the majority has exposed the snapshot, and a container starts meanwhile."""
    it, _, _ = formed("abcde")
    it.allocate("a", "early", machine("early"))
    it.run(2)
    snapshots = {name: dict(it.hosts[name].disk) for name in "ab"}
    live = it.allocate("a", "vm", machine("vm")).addresses
    it.run(2)
    it.cut = {"a", "b"}
    for name, disk in snapshots.items():
        it.lose_power(name)
        it.hosts[name].disk = disk
        it.start(name)

    waiting = it.ask("a", machine("new"), 15)
    assert waiting not in it.responses
    assert confirmed(it) == {"c", "d", "e"}
    assert it.allocate("a", "pod", Allocate("cni/pods/pod/eth0", boot="boot")).addresses != live

    it.cut = set()
    it.run(10)
    assert isinstance(it.responses[waiting], Refusal)
    assert "next-life" in it.events("a")
    assert it.allocate("a", "new", machine("new")).addresses != live


def test_a_new_identity_without_a_quorum_confirms_nobody() -> None:
    """A restored host that its restored neighbour has exposed does not vouch for that neighbour in turn."""
    it, _, _ = formed("abcde")
    snapshots = {}
    for name in "ba":
        snapshots[name] = dict(it.hosts[name].disk)
        it.allocate(name, "vm", machine("vm"))
        it.run(2)
    it.cut = {"a", "b"}
    for name, disk in snapshots.items():
        it.lose_power(name)
        it.hosts[name].disk = disk
        it.start(name)
    it.run(20)

    assert "next-life" in it.events("b")
    assert not it.status("a").disk_confirmed


@pytest.mark.parametrize("names", ["ab", "abcd", "abcdefghijkl"])
def test_a_whole_site_needs_no_operator(names: str) -> None:
    """After a power failure of all hosts, every disk is confirmed."""
    it, _, _ = formed(names)
    power_cycle(it, names)

    assert confirmed(it) == set(names)


@pytest.mark.parametrize("half", ["ab", "cd"])
def test_two_of_four_electors_wait_for_a_third(half: str) -> None:
    """Half of the electors do not suffice, even with the one that breaks ties in decisions."""
    it, electors, _ = formed("abcd")
    assert len(electors) == 4
    power_cycle(it, half)
    assert confirmed(it) == set()
    assert it.status(half[0]).is_in_minority

    third = min(set(electors).difference(half))
    it.start(third)
    it.run(20)
    assert confirmed(it) == {*half, third}


def test_removing_the_other_half_confirms_the_disks() -> None:
    """Electors that were removed no longer count, so the survivors become a majority."""
    it, _, _ = formed("abcd")
    power_cycle(it, "cd")

    for _ in range(25):
        it.answer("c", RemovePeers(("a", "b"), survivors=("c", "d")))
        it.run(1)

    assert confirmed(it) == {"c", "d"}


def test_only_electors_count() -> None:
    """Most members do not suffice without most electors, whose return confirms all of them."""
    it, electors, others = formed("abcdefghij")
    power_cycle(it, [*electors[:3], *others])
    assert confirmed(it) == set()

    it.start(electors[3])
    it.run(20)
    assert confirmed(it) == {*electors[:4], *others}


def test_one_confirmation_suffices_for_a_minority() -> None:
    """Once an operator or the API server has confirmed one disk, its daemon confirms the other."""
    it, _, _ = formed("abcd")
    power_cycle(it, "ab")

    it.answer("a", ConfirmDisk())

    assert isinstance(it.answer("b", machine("vm"), wait_s=20.0), Allocated)
