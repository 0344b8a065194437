"""A link that is up but passes no traffic, while gossip uses another network, in virtual time."""

from __future__ import annotations

import pytest

from support.failover import Segment
from weaveipam.core.protocol.fitness import LINK_DEAD
from weaveipam.daemon.kubernetes.services.verdict import HOLD_DOWN_S

pytestmark = [pytest.mark.slow, pytest.mark.computes]

WITH_WITNESS = pytest.mark.parametrize(
    ("names", "has_gateway"),
    [("ab", True), ("abc", False), pytest.param("abcdef", False, marks=pytest.mark.nightly)],
)


@WITH_WITNESS
@pytest.mark.parametrize("direction", [1, -1])
def test_a_rollout_moves_nothing_onto_a_dead_link(names: str, direction: int, *, has_gateway: bool) -> None:
    """A dead link is reported and gets no address back, neither after restarts nor after its repair."""
    segment = Segment(names, has_gateway=has_gateway)
    segment.dead_links.add("a")
    segment.run(45)
    assert [("a", LINK_DEAD)] == segment.findings()
    segment.run(100)
    assert ["takes", "drops"] == [change[2] for change in segment.changes]
    segment.changes.clear()

    segment.restart(names[::direction])
    segment.run(150)
    assert ([], [("a", LINK_DEAD)]) == (segment.changes, segment.findings())

    segment.dead_links.clear()
    segment.run(20 + HOLD_DOWN_S)
    assert ([], []) == (segment.changes, segment.findings())
    segment.drain("b", "a")
    segment.run(5)
    assert "a" == segment.holders("b")


@WITH_WITNESS
def test_a_link_that_has_never_worked(names: str, *, has_gateway: bool) -> None:
    """The address leaves a dead link although no process remembers a response from it."""
    segment = Segment(names, has_gateway=has_gateway)
    for name in names:
        segment.stop(name)
    segment.dead_links.add("a")
    for name in names:
        segment.start(name)

    segment.run(25)
    assert segment.holders("a").strip("a")
    segment.run(60)
    assert "a" not in "".join(map(segment.holders, names))
    assert [("a", LINK_DEAD)] == segment.findings()


@pytest.mark.parametrize(("order", "dead"), [("ab", "a"), ("ba", "a"), ("abc", "ac"), ("bca", "ac")])
def test_without_a_witness_the_working_node_keeps_announcing(order: str, dead: str) -> None:
    """If nobody can tell which link works, all are reported, and restarts take no address from that one."""
    segment = Segment("".join(sorted(order)), has_gateway=False)
    segment.dead_links.update(dead)
    segment.run(140)

    segment.restart(order)
    segment.run(150)

    assert [("b", "takes")] * len(dead) == [change[1:3] for change in segment.changes if change[1] == "b"]
    assert [(name, LINK_DEAD) for name in segment.names] == segment.findings()


@WITH_WITNESS
@pytest.mark.parametrize("hosts", [["a"], [*"abcdef"], [*"abcdef", ""]], ids=["one", "nodes", "all"])
def test_dropped_probes_move_nothing(names: str, hosts: list[str], *, has_gateway: bool) -> None:
    """A network that drops the probes for some or all hosts causes no move and no finding."""
    segment = Segment(names, has_gateway=has_gateway)
    for name in names:
        segment.stop(name)
    segment.unprobed.update(hosts)
    for name in names:
        segment.start(name)
    segment.run(30)

    segment.restart(names)
    segment.run(150)

    assert ([], []) == (segment.changes, segment.findings())


def test_an_outage_of_the_whole_segment_moves_nothing() -> None:
    """While a switch reboots, all links are reported, and each address stays."""
    segment = Segment("abcd")
    segment.dead_links.update("abcd")
    segment.run(60)
    assert [(name, LINK_DEAD) for name in "abcd"] == segment.findings()

    segment.dead_links.clear()
    segment.run(30)

    assert ([], []) == (segment.changes, segment.findings())


@pytest.mark.parametrize("was_dead", [False, True])
def test_the_sole_survivor_takes_over(*, was_dead: bool) -> None:
    """The last node hears nobody, but takes all addresses, even if its link was dead before."""
    segment = Segment("abc", has_gateway=False)
    segment.dead_links.update("a" * was_dead)
    segment.run(80)
    segment.power_off("b")
    segment.power_off("c")
    segment.dead_links.clear()

    segment.run(140)

    assert (["a"] * 3, []) == ([*map(segment.holders, "abc")], segment.findings())


def test_a_healthy_segment_causes_no_gossip() -> None:
    """No profile changes while all links work."""
    segment = Segment("abcde")
    publications = segment.publications

    segment.run(150)

    assert (publications, []) == (segment.publications, segment.findings())
