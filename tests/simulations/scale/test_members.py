"""Crashes, restarts and idle traffic."""

from __future__ import annotations

from random import Random

import pytest

from simulations.scale.fleet import Fleet
from simulations.scale.members import crash, idle, lossy, mass_restart, slowed
from weaveipam.core.protocol.decisions import ELECTORS_MAX

pytestmark = pytest.mark.computes


def test_idle_traffic_is_that_of_probes_and_digests(fleet: Fleet) -> None:
    """
    Each node sends two packets a second for its probes, and receives as many bytes as it sends.

    A round of the reconciliation adds a query and a reply for each elector, and this period has at most one.
    """
    readings = idle(fleet, Random(1), 20.0)

    packets_per_s = readings["packets_per_s"]
    assert isinstance(packets_per_s, float)
    assert 1.8 <= packets_per_s <= 2.2 + 2 * ELECTORS_MAX / 20.0
    assert readings["received_bytes_per_s"] == pytest.approx(readings["sent_bytes_per_s"], rel=0.01)
    most = readings["sent_bytes_per_s_max"]
    assert isinstance(most, float)
    assert 100 < most < 400


def test_a_crash_and_a_return_are_known_to_all(fleet: Fleet) -> None:
    """After a crash, all nodes see the member dead. After its restart, all see it alive."""
    readings = crash(fleet, Random(1))

    first_s, dead_s, alive_s = (readings[name] for name in ("first_s", "dead_to_all_s", "alive_to_all_s"))
    assert isinstance(first_s, float)
    assert isinstance(dead_s, float)
    assert isinstance(alive_s, float)
    assert 1 < first_s <= dead_s < 30
    assert 0 < alive_s < 30
    assert readings["false_deaths"] == 0


@pytest.mark.slow
def test_a_death_that_is_none_is_counted(fleet: Fleet) -> None:
    """All nodes declare an isolated member dead. The member itself declares none of them dead."""
    others = [name for name in fleet.hosts if name != "node-0003"]
    fleet.network.cut(["node-0003"], others)

    readings = lossy(fleet, Random(1), 30.0)

    assert readings["false_deaths"] == 1
    assert readings["believed"] == 11


def test_slow_nodes_are_slow(fleet: Fleet) -> None:
    """Three tenths of the nodes, rounded up, delay some packets by seconds. The others delay none."""
    slowed(fleet, Random(1), 1.0)

    drawn = [[host.next_delay_s() for _ in range(1000)] for host in fleet.running()]
    late = [sum(delay_s >= 0.5 for delay_s in delays_s) for delays_s in drawn]
    assert sorted(map(bool, late)) == [False] * 8 + [True] * 4
    assert all(50 < count < 200 for count in late if count)


def test_nine_tenths_start_again(fleet: Fleet) -> None:
    """After the restart of most nodes, all nodes see each other again."""
    readings = mass_restart(fleet, Random(1))

    seen_s = readings["all_see_all_s"]
    assert isinstance(seen_s, float)
    assert seen_s < 15
    assert all(host.gossip.members.alive_count == 11 for host in fleet.running())
    assert len(fleet.running()) == 12
