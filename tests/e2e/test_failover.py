"""A Service's node is drained, upgraded, busy or powered off, while a client uses both families."""

from __future__ import annotations

import os
import re
import select
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest
from pyroute2 import IPRoute
from pyroute2.netlink.rtnl import RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR
from pyroute2.netlink.rtnl.ifaddrmsg import IFA_F_TENTATIVE

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, AnnouncingCluster, find_address
from simulations.testbeds.hosts.callers import OPEN
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from support.api_servers import empty_api_server
from support.holding import rejecting
from weaveipam.kube.service_status import SERVICES, Announced, Mode
from weaveipam.routing.kernel.iptables import of_host

pytestmark = pytest.mark.root

RIGHTS = Path(__file__).parents[2] / "deploy" / "services" / "node-rights.yaml"
NAMES = FIRST, SECOND, THIRD = "node-1", "node-2", "node-3"
ADDRESSES = tuple(find_address(start, NAMES, ordered=2) for start in ("172.30.0.202", "fd30::202"))
"""Their home is the first node, and without that node it is the second."""


@pytest.fixture(params=["layer2", "local"])
def mode(request: pytest.FixtureRequest) -> Any:
    """The mode of the addresses."""
    return request.param


@pytest.fixture
def cluster(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest, mode: Mode
) -> Iterator[AnnouncingCluster]:
    """Three nodes, of which the first has the endpoint and the addresses. The parameter is their preset."""
    if why := why_unavailable():
        pytest.skip(why)
    preset = getattr(request, "param", "test")
    with (
        empty_api_server() as server,
        AnnouncingCluster(tmp_path_factory.mktemp("nodes"), server.kubeconfig, 3, preset) as made,
    ):
        made.allow(RIGHTS)
        made.proxy(ADDRESSES)
        made.start(*NAMES)
        made.wait_for_profiles()
        made.add_service("web", [Announced(address, mode) for address in ADDRESSES], [FIRST])
        wait_for_only(made, FIRST)
        yield made


def entries(cluster: AnnouncingCluster, name: str) -> list[dict[str, Any]]:
    """A daemon's announcement entries for the Service addresses."""
    return list(cluster.daemons[name].ask("GET", "/v1/announcements")["addresses"])


def wait_for_only(cluster: AnnouncingCluster, name: str) -> None:
    """Waits until all daemons choose a node, and it alone has the addresses and responds."""

    def is_so() -> bool:
        chosen = [entry["chosen"] for other in NAMES for entry in entries(cluster, other)]
        holders = [other for address in ADDRESSES for other in cluster.holders(address)]
        answers = [cluster.reach(address) for address in ADDRESSES]
        return chosen == holders * len(NAMES) and holders == answers == [name] * len(ADDRESSES)

    cluster.wait(is_so, f"only {name} has the addresses")


def wait_for_waiting(cluster: AnnouncingCluster) -> None:
    """Waits until another node is chosen, and has found that the first one still responds."""

    def is_so() -> bool:
        found = [(entry["node"], "still answers" in entry["why"]) for entry in entries(cluster, SECOND)]
        return found == [(FIRST, True)] * len(ADDRESSES)

    cluster.wait(is_so, "the next node waits")


def check_busy(cluster: AnnouncingCluster) -> None:
    """The addresses stay on a node whose processes are stopped until gossip has lost it."""
    with cluster.stopped(FIRST):
        wait_for_waiting(cluster)
    wait_for_only(cluster, FIRST)


def check_upgrade(cluster: AnnouncingCluster) -> None:
    """Checks that the addresses stay while the node's weaveipam pod ends, is missing, or is not ready."""
    cluster.set_pod(FIRST, is_ready=False)
    wait_for_waiting(cluster)
    cluster.routes[FIRST].close()
    cluster.daemons[FIRST].terminate()
    cluster.start(FIRST)
    cluster.wait(lambda: [entry for entry in entries(cluster, FIRST) if entry["here"]], "routes has reported")
    wait_for_waiting(cluster)
    cluster.set_pod(FIRST, is_ready=True)
    wait_for_only(cluster, FIRST)


def has_tentative_address() -> bool:
    """Whether duplicate address detection is in progress in the current network namespace."""
    with IPRoute() as route:
        return any(address["flags"] & IFA_F_TENTATIVE for address in route.get_addr())


def has_logged(cluster: AnnouncingCluster, name: str, pattern: str) -> bool:
    """Whether a line in the log of a node's routes process matches."""
    return re.search(pattern, cluster.routes[name].log.read_text()) is not None


def wait_for_probes(cluster: AnnouncingCluster) -> None:
    """Waits until each node has had a probe reply from both others."""
    pairs = list(permutations(NAMES, 2))
    cluster.wait(
        lambda: all(has_logged(cluster, a, f"node-answers.*{b}") for a, b in pairs), "the probes run"
    )


def check_another_node_cut_off(cluster: AnnouncingCluster) -> None:
    """Checks that an isolated node elects itself, but takes no address."""
    wait_for_probes(cluster)
    with cluster.lab.gap(THIRD):
        cluster.wait(lambda: has_logged(cluster, THIRD, "address-not-announced.*no neighbour"), "it says why")
    wait_for_only(cluster, FIRST)
    assert not has_logged(cluster, THIRD, "(?s)segment-silent.*address-announced")


# With the preset `test`, gossip can lose all members before the probes tell a node that it is cut off.
@pytest.mark.parametrize("cluster", ["lan"], indirect=True)
@pytest.mark.slow
def test_no_connection_fails(cluster: AnnouncingCluster) -> None:
    """No connection fails, because the addresses move only in a drain, and then with their connections."""
    with cluster.callers(ADDRESSES) as callers:
        cluster.wait(lambda: callers.has_served(FIRST), "connections are open")
        cluster.move_endpoints("web", [SECOND, THIRD])
        check_busy(cluster)
        check_upgrade(cluster)
        check_another_node_cut_off(cluster)
        assert [{FIRST}, {FIRST}] == [answers.keys() for answers in callers.responses.values()]

        cluster.move_endpoints("web", [SECOND])
        with cluster.cordoned(FIRST):
            wait_for_only(cluster, SECOND)
        count = OPEN + max(answers[SECOND] for answers in callers.responses.values())
        cluster.wait(lambda: callers.has_served(SECOND, count), "all connections were used again")

    assert [] == callers.failures


@pytest.mark.parametrize("cluster", ["wan"], indirect=True)
@pytest.mark.parametrize(
    "lost",
    [
        pytest.param((FIRST,), marks=pytest.mark.slow),
        pytest.param((FIRST, SECOND), marks=pytest.mark.nightly),
    ],
    ids=["alone", "with a watcher"],
)
def test_probes_notice_a_power_cut(cluster: AnnouncingCluster, lost: tuple[str, ...]) -> None:
    """Probes move the addresses after a power cut although gossip is slow, and they do not move back."""
    wait_for_probes(cluster)
    for name in lost:
        cluster.kill(name)

    cluster.wait(lambda: has_logged(cluster, THIRD, f"node-silent.*{FIRST}"), "the probes get no answer")
    cluster.wait(lambda: all(map(cluster.reach, ADDRESSES)), "other nodes answer")
    takers = [[name for name in cluster.holders(address) if name not in lost] for address in ADDRESSES]
    cluster.start(*lost)
    cluster.wait(lambda: takers == [*map(cluster.holders, ADDRESSES)], "the returning node lets go")
    cluster.wait(lambda: takers == [[cluster.reach(address)] for address in ADDRESSES], "clients stay")


@pytest.mark.nightly
def test_a_node_that_answers_only_arp(cluster: AnnouncingCluster) -> None:
    """A node that replies only to ARP gives up its addresses, and another node takes them."""
    wait_for_probes(cluster)
    cluster.drop_ip(FIRST)

    cluster.wait(lambda: any(entry["second"] == FIRST for entry in entries(cluster, SECOND)), "it is shown")
    cluster.wait(lambda: all(FIRST not in cluster.holders(text) for text in ADDRESSES), "it lets go")
    cluster.wait(lambda: all(map(cluster.reach, ADDRESSES)), "other nodes answer")
    assert has_logged(cluster, SECOND, f"node-drops-packets.*{FIRST}")


@pytest.mark.parametrize(("cluster", "mode"), [("lan", "local")], indirect=True)
@pytest.mark.slow
def test_the_mode_changes_under_open_connections(cluster: AnnouncingCluster) -> None:
    """The addresses stay on their node, even without an endpoint, and only `local` has a port filter."""

    def is_local() -> set[bool]:
        rules = within(cluster.daemons[FIRST].plan.place.namespace, lambda: of_host().save(4))
        assigned = (any(cluster.ip(FIRST, "address", "show", "to", address)) for address in ADDRESSES)
        assert not any(cluster.reach(address, OTHER_PORT) for address in ADDRESSES)
        return {"WEAVEIPAM-SERVICES" in rules, *assigned}

    with cluster.callers(ADDRESSES) as callers:
        cluster.wait(lambda: callers.has_served(FIRST), "connections are open")
        cluster.move_endpoints("web", [SECOND])
        cluster.assign("web", [Announced(address, "layer2") for address in ADDRESSES])
        cluster.wait(lambda: is_local() == {False}, "the mode is layer2")
        cluster.assign("web", [Announced(address, "local") for address in ADDRESSES])
        cluster.wait(lambda: is_local() == {True}, "the mode is local")
        count = OPEN + max(answers[FIRST] for answers in callers.responses.values())
        cluster.wait(lambda: callers.has_served(FIRST, count), "all connections were used again")

    assert [] == callers.failures
    assert not any(has_logged(cluster, name, "address-announced") for name in (SECOND, THIRD))


@pytest.mark.parametrize("mode", ["layer2"], indirect=True)
@pytest.mark.slow
def test_the_hosts_notice_no_address(cluster: AnnouncingCluster) -> None:
    """The kernel has nothing for `ip monitor address` while a Service is created, moved and deleted."""
    addresses = "172.30.0.201", "fd30::201"

    def wait_for(*names: str) -> None:
        cluster.wait(lambda: all(cluster.holders(text) == [*names] for text in addresses), f"{names} hold it")

    # The kernel also reports when a host's own link-local address has passed duplicate address detection.
    namespaces = [daemon.plan.place.namespace for daemon in cluster.daemons.values()]
    cluster.wait(lambda: not any(within(it, has_tentative_address) for it in namespaces), "DAD has finished")
    with ExitStack() as stack:
        monitors = []
        for namespace in namespaces:
            made = within(namespace, lambda: socket.socket(socket.AF_NETLINK, socket.SOCK_RAW))
            monitors.append(stack.enter_context(made))
            made.bind((0, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))

        cluster.add_service("shop", [Announced(text, "layer2") for text in addresses], [SECOND], "Local")
        wait_for(SECOND)
        cluster.move_endpoints("shop", [THIRD])
        wait_for(THIRD)
        cluster.administer(lambda client: client.delete(SERVICES, "shop", "default"))
        wait_for()

        assert not select.select(monitors, [], [], 0)[0]


@pytest.mark.parametrize("mode", ["layer2"], indirect=True)
@pytest.mark.slow
def test_probes_end_with_their_source_address(cluster: AnnouncingCluster) -> None:
    """A node's probes stop claiming an address that it has lost, even while its daemon is down."""

    def has_probe_sockets() -> bool:
        table = Path("/proc/thread-self/net/packet")
        return len(within(cluster.daemons[THIRD].plan.place.namespace, table.read_text).splitlines()) > 1

    cluster.wait(has_probe_sockets, "the probes run")
    cluster.daemons[THIRD].kill()

    cluster.ip(THIRD, "-4", "address", "flush", "dev", "eth0")

    cluster.wait(lambda: not has_probe_sockets(), "the probes have ended")


@pytest.mark.parametrize(("cluster", "mode"), [("lan", "layer2")], indirect=True)
@pytest.mark.slow
def test_a_kernel_without_nftables_for_layer2(cluster: AnnouncingCluster) -> None:
    """Such a node responds while its processes are stopped, and hands its addresses over when they exit."""
    daemon, routes = cluster.daemons[SECOND], cluster.routes[SECOND]
    routes.close()
    with rejecting(str(daemon.plan.place.namespace), "netdev", "inet"):
        routes.start()
        command = "--socket", cluster.daemons[THIRD].socket, "announcements"
        cluster.wait(lambda: f"addresses on {SECOND}" in forks.run(*command).stdout, "the fallback is shown")
    cluster.move_endpoints("web", [SECOND])
    with cluster.cordoned(FIRST):
        cluster.wait(lambda: not any(map(cluster.holders, ADDRESSES)), "no kernel responds")
    with cluster.stopped(SECOND):
        cluster.ip("client", "neighbour", "flush", "all")
        cluster.wait(lambda: {SECOND} == {*map(cluster.reach, ADDRESSES)}, "the child process responds")
    cluster.wait(
        lambda: all(it["chosen"] == SECOND for name in NAMES for it in entries(cluster, name)), "calm"
    )

    with cluster.callers(ADDRESSES) as callers:
        cluster.wait(lambda: callers.has_served(SECOND), "connections are open")
        assert routes.pid is not None
        os.kill(routes.pid, signal.SIGTERM)
        daemon.terminate()
        routes.close()
        cluster.wait(lambda: callers.has_served(FIRST), "the next node serves")

    assert [] == callers.failures
