"""Three real daemons allocate a whole pool."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import PluginError

pytestmark = pytest.mark.slow

EXHAUSTED = r"(?i)exhausted|no free address|is full"
USABLE = 29
"""The usable addresses of 10.32.0.0/27: all but the network, gateway and broadcast addresses."""


@pytest.fixture
def small(build_cluster: Callable[..., Cluster]) -> Cluster:
    """Three daemons that share 29 addresses for pods."""
    return build_cluster("a", "b", "c", pool="10.32.0.0/27")


def test_every_usable_address_can_be_had_through_one_daemon(small: Cluster) -> None:
    """One daemon allocates the whole pool, although others own two thirds of it. Then it refuses an ADD."""
    small.wait_agreed()
    for n in range(USABLE):
        small.runtimes["b"].add(f"c{n}")

    expected = {f"10.32.0.{n}" for n in range(2, 31)}
    assert expected == {address for got in small.responses.held().values() for address in got}
    with pytest.raises(PluginError, match=EXHAUSTED):
        small.runtimes["b"].add("one-more")


def test_every_usable_address_can_be_had_at_once_through_all(small: Cluster) -> None:
    """Simultaneous ADDs on all daemons allocate the whole pool. Then each daemon refuses."""
    small.wait_agreed()
    jobs = [("abc"[n % 3], f"c{n}") for n in range(USABLE)]
    with ThreadPoolExecutor(8) as workers:
        list(workers.map(lambda job: small.runtimes[job[0]].add(job[1]), jobs))

    assert (small.responses.duplicates, small.responses.assigned_count) == ([], USABLE)
    for runtime in small.runtimes.values():
        with pytest.raises(PluginError, match=EXHAUSTED):
            runtime.add("one-more")


def test_an_address_given_back_can_be_had_elsewhere(small: Cluster) -> None:
    """In a full pool, an address that is released at one daemon can be allocated at another."""
    small.wait_agreed()
    for n in range(USABLE):
        small.runtimes["abc"[n % 3]].add(f"c{n}")
    freed = small.responses.held()["c0"]
    small.runtimes["a"].delete("c0")

    assert small.runtimes["c"].add("late") == freed
