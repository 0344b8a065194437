"""The CNI plugin creates load on a real daemon, and the journal gets the facts."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from random import Random

import pytest

from simulations.testbeds.hosts.host import Host
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.load import Clients
from simulations.testbeds.waiting import wait_until

pytestmark = pytest.mark.nightly


@pytest.fixture
def journal() -> Journal:
    """An empty journal."""
    return Journal()


@pytest.fixture
def clients(host: Host, journal: Journal) -> Iterator[Clients]:
    """The container runtime of one host, without load."""
    made = Clients({host.name: host}, journal, Random(1))
    yield made
    made.close()


def keys(host: Host) -> list[str]:
    """The keys of the daemon's allocations."""
    return [allocation["key"] for allocation in host.daemon.ask("GET", "/v1/allocations")]


def test_a_burst_takes_all_there_is(host: Host, journal: Journal, clients: Clients) -> None:
    """Of 65 requests, 61 get an address and four are refused. All addresses are released afterwards."""
    given = clients.burst(65, ["n1"])
    listed = len(keys(host))
    clients.release([])

    assert (given, listed, keys(host)) == (61, 61, [])
    assert (dict(journal.failures), journal.checkers.violations) == ({"exhausted": 4}, [])


def test_pods_come_and_go(host: Host, journal: Journal, clients: Clients) -> None:
    """Under load, pods start and end. Without it, the remaining pods end at their time."""
    clients.load(40.0, 0.1, [])
    wait_until(lambda: journal.given_count > 20)
    clients.load(0.0, 0.0, [])

    wait_until(lambda: not clients.pods_of(host))
    clients.close()
    assert (keys(host), journal.checkers.violations) == ([], [])


def test_deletions_survive_a_dead_daemon(host: Host, journal: Journal, clients: Clients) -> None:
    """Deletions while the daemon is down are applied after its restart, by the next call."""
    clients.burst(3, ["n1"])
    host.kill()
    clients.release([])
    host.daemon.start()
    host.daemon.wait_ready()
    before = clients.burst(1, ["n1"])

    assert (before, len(keys(host)), journal.checkers.violations) == (1, 1, [])


def test_a_daemon_that_forgot_is_found_out(host: Host, journal: Journal, clients: Clients) -> None:
    """If a disk is replaced without a mark, the CHECK before the deletion shows the lost allocation."""
    clients.burst(1, ["n1"])
    host.kill()
    shutil.rmtree(host.data)
    host.daemon.start()
    host.daemon.wait_ready()
    clients.release([])

    assert [violation.checker for violation in journal.checkers.violations] == ["durability"]


def test_a_snapshot_is_what_was_there(host: Host, clients: Clients) -> None:
    """A restored disk has the allocations of the time when it was saved, not later ones."""
    clients.burst(2, ["n1"])
    before = keys(host)
    host.save(host.daemon.plan.directory / "saved")
    clients.burst(2, ["n1"])
    between = keys(host)
    host.kill()
    host.restore(host.daemon.plan.directory / "saved")
    host.daemon.start()
    host.daemon.wait_ready()

    assert (len(before), len(between), keys(host)) == (2, 4, before)
