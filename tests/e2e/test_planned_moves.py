"""Connections in both IP families outlast planned moves of their addresses, and restarts of our processes."""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.waiting import wait_until
from support.api_servers import empty_api_server
from weaveipam.kube.service_status import Announced, Mode
from weaveipam.routing.kernel.iptables import of_host
from weaveipam.routing.services.draining import DRAINING_MIN_S, POLL_S

pytestmark = pytest.mark.root

RIGHTS = Path(__file__).parents[2] / "deploy" / "services" / "node-rights.yaml"
ADDRESSES = ("172.30.0.200", "fd30::200")
NAMES = FIRST, SECOND, THIRD = "node-1", "node-2", "node-3"


@pytest.fixture
def cluster(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[AnnouncingCluster]:
    """Three nodes, of which the first has the addresses. The parameter is their mode."""
    if why := why_unavailable():
        pytest.skip(why)
    mode: Mode = getattr(request, "param", "layer2")
    with (
        empty_api_server() as server,
        AnnouncingCluster(tmp_path_factory.mktemp("nodes"), server.kubeconfig, 3, "lan") as made,
    ):
        made.allow(RIGHTS)
        made.proxy(ADDRESSES)
        made.start(*NAMES)
        made.wait_for_profiles()
        made.add_service("web", [Announced(address, mode) for address in ADDRESSES], [FIRST], "Local")
        move(made, FIRST)
        yield made


def move(cluster: AnnouncingCluster, name: str) -> None:
    """Moves the only endpoint to a node, and waits until that node alone has the addresses."""
    cluster.move_endpoints("web", [name])
    cluster.wait(
        lambda: all((cluster.holders(it), cluster.reach(it)) == ([name], name) for it in ADDRESSES),
        f"only {name} has the addresses",
    )


def connect(cluster: AnnouncingCluster, stack: ExitStack) -> list[socket.socket]:
    """Opens a connection to each address, which stays idle until the test uses it."""
    connections = [stack.enter_context(cluster.connect(address)) for address in ADDRESSES]
    assert all(connection.recv(64) for connection in connections)
    return connections


def use(connections: list[socket.socket]) -> None:
    """Asserts that the server echoes on each connection."""
    for connection in connections:
        connection.sendall(b"?")
        assert b"?" == connection.recv(1)


def gateways(cluster: AnnouncingCluster, name: str) -> list[str]:
    """The IPs to which a node's rules forward connections."""
    namespace = cluster.daemons[name].plan.place.namespace
    rules = within(namespace, lambda: of_host().save(4) + of_host().save(6))
    return re.findall(r"-A WEAVEIPAM-MOVED-ALL .* --gateway (\S+)", rules)


def restart(cluster: AnnouncingCluster, name: str, connections: list[socket.socket]) -> None:
    """Restarts a node's routes process and then its daemon, while the connections are in use."""

    def is_probing(count: int) -> bool:
        use(connections)
        return cluster.routes[name].log.read_text().count("node-answers") > count

    count = cluster.routes[name].log.read_text().count("node-answers")
    cluster.routes[name].close()
    use(connections)
    cluster.routes[name].start()
    cluster.wait(partial(is_probing, count), "the new routes process works")
    cluster.daemons[name].terminate()
    use(connections)
    cluster.daemons[name].start()
    cluster.daemons[name].wait_ready()

    def has_elected() -> bool:
        use(connections)
        response = cluster.daemons[name].ask("GET", "/v1/announcements")
        return bool(response["known"]) and not response["why"]

    cluster.wait(has_elected, "the new daemon has a report")


@pytest.mark.parametrize(
    "cluster",
    [pytest.param("layer2", marks=pytest.mark.slow), pytest.param("local", marks=pytest.mark.nightly)],
    indirect=True,
)
def test_moves_and_restarts(cluster: AnnouncingCluster) -> None:
    """Connections survive restarts on either node, a second move and a move back, but not their node."""
    with ExitStack() as stack:
        first = connect(cluster, stack)
        move(cluster, SECOND)
        second = connect(cluster, stack)
        with cluster.callers(ADDRESSES) as callers:
            for name in (FIRST, SECOND):
                restart(cluster, name, first + second)
            move(cluster, THIRD)
            use(first + second)
            third = connect(cluster, stack)
            move(cluster, FIRST)
            use(first + second + third)
        assert [] == callers.failures

        cluster.kill(SECOND)
        for connection in second:
            with pytest.raises(ConnectionResetError):
                use([connection])
        use(first + third)


@pytest.mark.nightly
def test_the_rules_last_as_long_as_the_connections(cluster: AnnouncingCluster) -> None:
    """The forwarding outlasts its minimum period for an idle connection, and ends when that closes."""
    with ExitStack() as stack:
        ipv4, ipv6 = connect(cluster, stack)
        move(cluster, SECOND)
        assert ["172.30.0.1", "fd30::1"] == gateways(cluster, SECOND)
        ipv4.close()
        wait_until(lambda: gateways(cluster, SECOND) == ["fd30::1"], timeout_s=2 * DRAINING_MIN_S)
        time.sleep(POLL_S)
        use([ipv6])

    cluster.wait(lambda: not any(gateways(cluster, name) for name in NAMES), "the rules are gone")
