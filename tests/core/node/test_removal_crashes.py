"""A removal with a crash between any two effects, and with repeated and late packets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from ring.address import Family
from ring.invariants import violations
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress, RemovePeers
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
CRASHES_MAX = 40
"""The number of effects before which a crash is tried. The removal has fewer."""

pytestmark = pytest.mark.slow


@pytest.fixture
def four(cluster: MakeCluster, make_pool: MakePool) -> Callable[..., Any]:
    """Makes four daemons that share 64 addresses. The last one is dead, and the others know it."""

    def make(seed: int = 1, loss: float = 0.0, late: float = 0.0) -> Any:
        it = cluster(seed, loss=loss)
        pools = (make_pool("p", "10.0.0.0/26"),)
        it.form("abcd", *pools)
        it.run(5)
        it.crash("d")
        it.run(5)
        it.late = late
        return it

    return make


def removed_at_last(it: Cluster, *names: str, at: str = "abc") -> None:
    """Ask one daemon after the other for the removal until it is complete. Then all must agree."""
    for number in range(200):
        asked = at[number % len(at)]
        if it.hosts[asked].node is not None:
            view = it.answer(asked, RemovePeers(names))
            if isinstance(view, DecisionProgress) and {peer.name for peer in view.removed} >= set(names):
                break
        it.run(0.5)
    else:
        pytest.fail(f"not removed: {view}")
    it.run(10)
    rings = {it.ring(name, RING).runs for name in at}
    assert 1 == len(rings), "all hold the same ring"
    (runs,) = rings
    domain = [addresses.range for pool in it.status(at[0]).pools for addresses in pool.pool.ranges]
    assert [] == list(violations(runs, domain))
    assert set(names).isdisjoint(run.owner.name for run in runs)
    assert 1 == len({it.answer(name, GetDecisionProgress()).number for name in at})


@pytest.mark.nightly
@pytest.mark.parametrize("who", ["a", "b"])
def test_a_crash_before_any_effect(four: Callable[..., Any], who: str) -> None:
    """A daemon crashes at each point of the removal in turn, and restarts. The removal completes."""
    for crash_at in range(CRASHES_MAX):
        it = four()
        left = [crash_at]

        def dies(name: str, left: list[int] = left) -> bool:
            if name != who:
                return False
            left[0] -= 1
            return left[0] == -1

        it.dies = dies
        it.ask("a", RemovePeers(("d",)))
        it.run(1)
        it.dies = lambda _name: False
        if it.hosts[who].node is None:
            it.start(who)
        removed_at_last(it, "d")


@pytest.mark.parametrize("seed", range(12))
def test_competing_removals_on_a_bad_network(four: Callable[..., Any], seed: int) -> None:
    """Two daemons begin the same removal amid lost, repeated and late packets. One decision completes."""
    it = four(seed, loss=0.3, late=0.3)
    it.ask("b", RemovePeers(("d",)))
    it.ask("a", RemovePeers(("d",)))
    it.run(3)
    it.loss = it.late = 0.0
    removed_at_last(it, "d")


@pytest.mark.parametrize("crash_at", range(0, CRASHES_MAX, 3))
def test_the_proposer_dies_too(four: Callable[..., Any], crash_at: int) -> None:
    """If the proposer dies permanently at any point of a removal, the others remove it as well."""
    it = four()
    left = [crash_at]

    def dies(name: str) -> bool:
        if name != "a":
            return False
        left[0] -= 1
        return left[0] == -1

    it.dies = dies
    it.ask("a", RemovePeers(("d",)))
    it.run(1)
    it.crash("a")
    it.dies = lambda _name: False
    it.run(5)
    for name in "bc":
        it.answer(name, RemovePeers(("a", "d"), survivors=("b", "c")))
    removed_at_last(it, "a", "d", at="bc")
