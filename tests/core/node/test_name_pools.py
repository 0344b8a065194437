"""Names need no setup, and users never see the pool that the daemons create for them."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.name_pools import automatic_name, automatic_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Release
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import GetLeaveProgress
from weaveipam.core.protocol.requests.pools import (
    ChangeNetwork,
    ChangePool,
    GetNetworks,
    GetPools,
    NetworkChanged,
    PoolChanged,
)
from weaveipam.core.protocol.requests.remote import GetReport
from weaveipam.core.protocol.requests.status import GetMembers, GetRing, GetStatus
from weaveipam.core.protocol.values import NAMES, RingId
from weaveipam.daemon.documents import response_document

OWN = parse_pool({"name": "names", "ranges": ["100::/64"]})
"""As the manual of earlier releases told operators to create it."""


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c with one pool."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"), make_pool("v", "fd00::/120"))
    made.run(5)
    return made


def sticky(name: str, network: str = "default") -> Allocate:
    """A request for the addresses of a name."""
    return Allocate(name, network=network, sticky=True)


def pools_at(made: Cluster, name: str) -> list[str]:
    """The names of all pools that a node has."""
    return [use.pool.name for use in made.answer(name, GetPools()).pools]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_all_daemons_need_it_at_once(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """Concurrent first requests at all daemons succeed within two seconds, with one address per key."""
    made, names = cluster(seed), "abcdefghij"
    made.form(names, make_pool("p", "10.0.0.0/22"))
    made.run(5)
    pods = [made.ask(name, sticky(f"pod-{name}")) for name in names]
    keys = [made.ask(name, Allocate("claim", cluster_wide=True)) for name in names[:3]]
    made.run(2)

    assert all(isinstance(made.responses.get(number), Allocated) for number in (*pods, *keys))
    assert len({made.responses[number].allocation.client_addresses for number in keys}) == 1


def test_the_refusal_says_that_a_decision_is_missing(three: Cluster) -> None:
    """If the name pool cannot be decided, the refusal says so. A retry succeeds when the members are back."""
    three.crash("b")
    three.crash("c")
    refusal = three.answer("a", replace(sticky("db"), wait_s=20.0), wait_s=21)
    assert refusal.reason is Reason.NOT_READY
    assert "needs a decision" in refusal.detail

    three.start("b")
    three.start("c")
    assert isinstance(three.answer("a", sticky("db")), Allocated)


@pytest.mark.slow
def test_no_answer_shows_it(three: Cluster) -> None:
    """No response shows the automatic name pool, not even in the counts of unreachable addresses."""
    for name in "abc":
        three.allocate(name, name, sticky(name))
    three.crash("c")
    three.run(30)
    queries = (GetStatus(), GetPools(), GetNetworks(), GetMembers(), GetCheck(), GetAllocations())
    more = (GetRing(RingId("default", Family.V6)), GetLeaveProgress())
    text = json.dumps([response_document(three.answer("a", query)) for query in (*queries, *more)])
    text += str([report for _, report in three.reports if report.event != "decided"])

    assert "100::" not in text
    assert automatic_name("default") not in text
    assert sum(member.owned for member in three.answer("a", GetMembers()).members) == 512
    assert {count.pool for count in three.answer("a", GetReport(all_pools=True)).counts} == {"p", "v"}
    assert all(
        int(word) <= 256
        for problem in three.answer("a", GetCheck()).problems
        for word in problem.detail.split()
        if word.isdecimal()
    )


def test_an_operators_pool_takes_its_place(three: Cluster) -> None:
    """
    An operator's name pool replaces the automatic one, and the names stay, even after a restart.

    Names still work when that pool is deleted.
    """
    first = three.allocate("a", "db", sticky("db"))
    assert isinstance(three.answer("b", ChangePool("names", None, OWN)), PoolChanged)
    three.crash("a")
    three.start("a")
    three.run(3)
    assert pools_at(three, "a") == ["names", "p", "v"]
    assert three.allocate("a", "db", sticky("db")).client_addresses == first.client_addresses
    three.answer("a", Release("db"))
    assert three.allocate("c", "db", sticky("db")).client_addresses == first.client_addresses
    assert not any(three.answer(name, GetCheck()).problems for name in "abc")
    assert "still in use: a name at c by db" in three.answer("b", ChangePool("names", OWN, None)).detail

    three.answer("c", Release("db"))
    three.answer("c", Release("name/db"))
    assert three.answer("b", ChangePool("names", OWN, None)) == PoolChanged(None)
    three.allocate("b", "web", sticky("web"))


def test_no_pool_takes_its_place_that_excludes_a_name(three: Cluster) -> None:
    """A pool that excludes an existing name cannot replace the automatic pool, as the name would be lost."""
    three.allocate("a", "db", sticky("db"))
    most = replace(OWN.ranges[0], excluded=(Range(NAMES.start, NAMES.stop - 1),))

    assert three.answer("b", ChangePool("names", None, replace(OWN, ranges=(most,)))).reason is Reason.IN_USE


def test_it_goes_with_its_network(three: Cluster, make_pool: MakePool) -> None:
    """The automatic pool is deleted with its network, and a new network of that name has names again."""
    red = replace(make_pool("r", "10.0.0.0/24"), network="red")
    for _ in range(2):
        three.answer("a", ChangeNetwork("red", exists=True))
        three.answer("a", ChangePool("r", None, red))
        three.allocate("a", "db", Allocate("db", network="red", cluster_wide=True))
        refusal = three.answer("b", ChangeNetwork("red", exists=False))
        assert isinstance(refusal, Refusal)
        assert "has pools: r;" in refusal.detail

        three.answer("a", Release("db", network="red"))
        three.answer("b", ChangePool("r", red, None))
        assert isinstance(three.answer("b", ChangeNetwork("red", exists=False)), NetworkChanged)
        assert pools_at(three, "b") == ["p", "v"]


def test_it_is_a_pool_that_an_operator_could_write() -> None:
    """The automatic pool is one that an operator could write, so earlier releases can show and delete it."""
    for network in ("default", "n" * 63):
        table = {"name": automatic_name(network), "network": network, "ranges": ["100::/64"]}

        assert parse_pool(table) == automatic_pool(network)
