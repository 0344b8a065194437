"""
Daemons of this release and of 0.13.0 elect the same node for each layer 2 address.

COMPAT(0.13.0, running): that release prefers a node with an endpoint, whereas this one prefers the home.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster, find_address
from simulations.testbeds.hosts.namespaces import why_unavailable
from support.machine_claims import DEPLOY
from support.releases import RELEASE_0_13, check_out
from weaveipam.daemon.kubernetes.services.homes import OFFER_S, SETTLE_S
from weaveipam.daemon.kubernetes.services.snapshot import FILE_NAME, read_snapshot
from weaveipam.kube.service_status import Announced

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
]

NAMES = FIRST, SECOND, THIRD = "node-1", "node-2", "node-3"


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """The sources of 0.13.0."""
    return check_out(RELEASE_0_13, tmp_path / "old", "weaveipam", "ring", "cni")


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory, old: Path
) -> Iterator[AnnouncingCluster]:
    """Three nodes that run 0.13.0."""
    with AnnouncingCluster(tmp_path_factory.mktemp("mixed"), own_api_server.kubeconfig, 3, "lan") as made:
        made.allow(DEPLOY / "services" / "node-rights.yaml")
        for daemon in made.daemons.values():
            daemon.plan = replace(daemon.plan, sources=old)
        made.start(*NAMES)
        made.wait_for_profiles()
        yield made


def boot(cluster: AnnouncingCluster, name: str, sources: Path | None) -> None:
    """Starts a node with the sources of an earlier release, or with this release."""
    daemon = cluster.daemons[name]
    daemon.plan = replace(daemon.plan, sources=sources)
    cluster.start(name)

    def is_member(other: str) -> bool:
        return {it["state"] for it in cluster.daemons[other].ask("GET", "/v1/members")} == {"alive"}

    cluster.wait(lambda: all(map(is_member, NAMES)), f"{name} has joined")


def replace_pod(cluster: AnnouncingCluster, name: str, sources: Path | None) -> None:
    """Replaces both processes of a running node, as a rollout of the DaemonSet does."""
    cluster.set_pod(name, is_ready=False)
    cluster.routes[name].close()
    cluster.daemons[name].terminate()
    boot(cluster, name, sources)
    cluster.set_pod(name, is_ready=True)


def add_service(cluster: AnnouncingCluster, ranking: Sequence[str], endpoint: str) -> str:
    """Creates a Service whose address ranks the nodes in this order by hash, and returns the address."""
    used = [int(address.rpartition(".")[2]) for address in choices(cluster, FIRST)]
    address = find_address(f"172.30.0.{1 + max(used, default=100)}", ranking, ordered=2)
    cluster.proxy([address])
    cluster.add_service(service_of(address), [Announced(address, "layer2")], [endpoint])
    cluster.wait(lambda: address in choices(cluster, FIRST), "the Service is known")
    return address


def service_of(address: str) -> str:
    """The name of the Service that has an address."""
    return f"web-{address.rpartition('.')[2]}"


def choices(cluster: AnnouncingCluster, name: str) -> dict[str, str | None]:
    """The node that a daemon elects for each address."""
    return {
        it["address"]: it["chosen"]
        for it in cluster.daemons[name].ask("GET", "/v1/announcements")["addresses"]
    }


def wait_for_placement(
    cluster: AnnouncingCluster, expected: Mapping[str, str], running: Collection[str] = NAMES
) -> None:
    """Waits until the running daemons elect these nodes, which alone hold their addresses and respond."""

    def is_announced(address: str) -> bool:
        holders = [name for name in cluster.holders(address) if name in running]
        return [expected[address]] == holders == [cluster.reach(address)]

    def is_so() -> bool:
        return all(choices(cluster, it) == expected for it in running) and all(map(is_announced, expected))

    cluster.wait(is_so, f"the placement is {expected}")


def fail_over(cluster: AnnouncingCluster, placement: dict[str, str], lost: str) -> None:
    """Powers a node off, checks that each of its addresses goes to an endpoint, and updates `placement`."""
    survivors = [name for name in NAMES if name != lost]
    heirs = {address: survivors[0] for address, node in placement.items() if node == lost}
    # With two rules, one of these addresses would get no node, and the other one would get two.
    for home, heir in permutations(survivors):
        address = add_service(cluster, [home, heir, lost], lost)
        placement[address], heirs[address] = lost, heir
    wait_for_placement(cluster, placement)
    for address, heir in heirs.items():
        cluster.move_endpoints(service_of(address), [lost, heir])

    def knows_endpoints(name: str) -> bool:
        stored = read_snapshot(cluster.daemons[name].plan.directory / "data" / FILE_NAME)
        nodes = {it.addresses[0].address: {*it.endpoints} for it in stored.services} if stored else {}
        return all(nodes.get(address) == {lost, heir} for address, heir in heirs.items())

    cluster.wait(lambda: all(map(knows_endpoints, survivors)), "the other daemons know the endpoints")

    cluster.kill(lost)

    placement.update(heirs)
    wait_for_placement(cluster, placement, survivors)


def shows(cluster: AnnouncingCluster, name: str, address: str, text: str) -> bool:
    """Whether a daemon's description of the Service with this address contains a text."""
    return text in cluster.daemons[name].run("describe", "service", f"default/{service_of(address)}").stdout


@pytest.mark.timeout(900)
def test_failovers_during_an_upgrade(cluster: AnnouncingCluster) -> None:
    """The old rule applies, and nothing moves for balance, until the last daemon of 0.13.0 is replaced."""
    placement: dict[str, str] = {}
    replace_pod(cluster, FIRST, None)
    fail_over(cluster, placement, THIRD)
    boot(cluster, THIRD, None)

    # Both nodes run this release, so only the third member keeps this address from moving.
    away = add_service(cluster, [THIRD, SECOND, FIRST], FIRST)
    placement[away] = FIRST
    wait_for_placement(cluster, placement)
    end = time.monotonic() + SETTLE_S + 4 * OFFER_S
    while time.monotonic() < end:
        assert all(cluster.holders(address) == [node] for address, node in placement.items())
        time.sleep(1)

    fail_over(cluster, placement, SECOND)  # it is still a member while it is down
    boot(cluster, SECOND, None)

    cluster.wait(lambda: shows(cluster, FIRST, away, f"moves to its home {THIRD}"), "a move is planned")
    placement[add_service(cluster, [THIRD, SECOND, FIRST], FIRST)] = THIRD
    wait_for_placement(cluster, placement)


@pytest.mark.timeout(600)
def test_failovers_during_a_rollback(cluster: AnnouncingCluster, old: Path) -> None:
    """The first daemon of 0.13.0 brings the old rule back, and the rollback itself moves no address."""
    for name in NAMES:
        replace_pod(cluster, name, None)
    placement = {add_service(cluster, ranking, ranking[2]): ranking[0] for ranking in (NAMES, NAMES[::-1])}
    wait_for_placement(cluster, placement)

    replace_pod(cluster, FIRST, old)
    wait_for_placement(cluster, placement)
    for lost in (THIRD, SECOND):
        fail_over(cluster, placement, lost)
        boot(cluster, lost, old)
        wait_for_placement(cluster, placement)


def test_the_pool_settings_pass_through_the_old_release(cluster: AnnouncingCluster, old: Path) -> None:
    """`rebalance` and `preferred_announcers` survive an edit on a daemon of 0.13.0, and a rollback."""
    first, second = cluster.daemons[FIRST], cluster.daemons[SECOND]
    settings = {"rebalance": False, "preferred_announcers": "uplink=100g"}

    def read_pool(name: str) -> dict[str, Any]:
        pools = cluster.daemons[name].ask("GET", "/v1/pools")
        return next((pool for pool in pools if pool["name"] == "lan"), {})

    replace_pod(cluster, FIRST, None)
    pool = {"name": "lan", "ranges": ["172.30.0.101-172.30.0.199"], "services": "layer2", **settings}
    first.ask("POST", "/v1/pools?wait=60", pool)
    cluster.wait(lambda: read_pool(SECOND), "0.13.0 has the pool")
    placement = {add_service(cluster, NAMES, SECOND): SECOND}
    wait_for_placement(cluster, placement)

    second.ask("PATCH", "/v1/pools/lan?wait=60", {"fast_failover": True})
    replace_pod(cluster, FIRST, old)
    for name in NAMES:
        replace_pod(cluster, name, None)

    for name in NAMES:
        assert read_pool(name)["definition"].items() >= {**settings, "fast_failover": True}.items()
    wait_for_placement(cluster, placement)
    (address,) = placement
    cluster.wait(lambda: shows(cluster, FIRST, address, "its pool has rebalance = false"), "it stays")
