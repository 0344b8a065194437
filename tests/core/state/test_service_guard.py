"""A daemon on Kubernetes serves other clients from a Service pool only if it has not pledged the pool."""

from __future__ import annotations

from dataclasses import replace

import pytest

from support.cluster import Cluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.pledges import GetPledge, OpenServicePools, Pledge
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools
from weaveipam.core.protocol.requests.remote import AskMembers, Refused
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES

TABLE = {"name": "lan", "ranges": ["192.0.2.0/28"], "manual": True}
PLAIN, FOR_SERVICES = parse_pool(TABLE), parse_pool({**TABLE, "services": "local"})


def request(key: str, *labels: tuple[str, str]) -> Allocate:
    """A request for an address of the pool."""
    return Allocate(key, wants=(Want(pools=("lan",)),), labels=labels)


def is_rejected(cluster: Cluster, key: str) -> bool:
    """Whether `a` tells another client that the pool must be marked as shared first."""
    return getattr(cluster.answer("a", request(key)), "cause", None) is Cause.SERVICE_POOL


def restart(cluster: Cluster, name: str) -> None:
    """Restarts a daemon, and waits until it serves."""
    cluster.crash(name)
    cluster.start(name)
    cluster.run(5)


@pytest.fixture
def cluster() -> Cluster:
    """Daemon `a` on Kubernetes and `b` outside, with a pool that is not for Services yet."""
    it = Cluster()
    it.form("ab", PLAIN)
    it.run(5)
    host = it.hosts["a"]
    allocation = replace(host.settings.allocation, guards_service_pools=True)
    host.settings = replace(host.settings, allocation=allocation)
    restart(it, "a")
    return it


def use_for_services(cluster: Cluster) -> None:
    """Gives the pool the setting `services`."""
    cluster.answer("a", ChangePool("lan", PLAIN, FOR_SERVICES))
    cluster.run(1)


def test_only_a_guarding_member_that_is_current_pledges(cluster: Cluster) -> None:
    """Services do not make a pool shared, and a member outside Kubernetes promises nothing."""
    use_for_services(cluster)
    cluster.allocate("a", "service", request("service", MANAGED_BY_SERVICES))
    number = cluster.answer("b", GetPledge()).number

    of_a, of_b = (it.response for it in cluster.answer("b", AskMembers(GetPledge(number))).responses)
    ahead = cluster.answer("b", AskMembers(GetPledge(number + 1))).responses

    assert ([(PLAIN.ranges[0].range,)], ()) == ([part.ranges for part in of_a.ranges], of_a.shared)
    assert Pledge(number, (), ()) == of_b
    assert [Refused, Refused] == [type(it.response) for it in ahead]


def test_a_pool_is_opened_only_after_the_pledge_has_excluded_it(cluster: Cluster) -> None:
    """The ledger may not have existed when the daemon tried to mark the pool."""
    use_for_services(cluster)

    assert () == cluster.answer("a", OpenServicePools(("lan",))).shared
    assert is_rejected(cluster, "vm")
    assert ("lan",) == cluster.answer("a", OpenServicePools(("lan",))).shared
    assert not is_rejected(cluster, "vm")


def test_only_an_allocation_from_before_the_start_replaces_the_mark(cluster: Cluster) -> None:
    """A restarted daemon serves the pool without the API server, and then never pledges it."""
    cluster.allocate("a", "vm", request("vm"))
    use_for_services(cluster)
    assert ("lan",) == cluster.answer("a", GetPledge()).shared
    assert is_rejected(cluster, "second")

    restart(cluster, "a")
    cluster.answer("a", Release("vm"))

    assert ("lan",) == cluster.answer("a", GetPledge()).shared
    assert not is_rejected(cluster, "second")


@pytest.mark.parametrize(("name", "down", "is_usable"), [("a", "b", True), ("b", "a", False)])
def test_a_dead_member_blocks_service_addresses_only_outside_kubernetes(
    cluster: Cluster, name: str, down: str, *, is_usable: bool
) -> None:
    """A dead owner is always reported, but its addresses are unreachable only if no ledger assigns them."""
    use_for_services(cluster)
    cluster.crash(down)
    cluster.run(30)

    (use,) = cluster.answer(name, GetPools()).pools
    (problem,) = (it for it in cluster.answer(name, GetCheck()).problems if it.kind == "owner-away")

    assert (use.unreachable == 0, "No node can allocate" not in problem.detail) == (is_usable, is_usable)
