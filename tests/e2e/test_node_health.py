"""Service addresses avoid a running node that cannot serve them."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from simulations.testbeds.hosts.announcing_cluster import PORT, AnnouncingCluster, find_address
from simulations.testbeds.hosts.namespaces import port_of, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.rollout import kube_proxy
from simulations.testbeds.kubernetes.programs import find
from support.api_servers import empty_api_server
from support.situations.base import namespace_of, run
from weaveipam.core.protocol.fitness import PROXY_RULES
from weaveipam.daemon.kubernetes.services.snapshot import PREREQUISITES_FILE, read_prerequisites
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import Announced

pytestmark = [pytest.mark.root, pytest.mark.nightly]

RIGHTS = Path(__file__).parents[2] / "deploy" / "services" / "node-rights.yaml"
NAMES = FIRST, SECOND, THIRD = "node-1", "node-2", "node-3"
ADDRESS = find_address("172.30.0.200", NAMES)
"""Like all addresses in these tests, it has its home on the first node, which gets the faults."""


@pytest.fixture
def kubeconfig() -> Iterator[Path]:
    """The kubeconfig of a new API server."""
    if why := why_unavailable():
        pytest.skip(why)
    with empty_api_server() as server:
        yield server.kubeconfig


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory, kubeconfig: Path) -> Iterator[AnnouncingCluster]:
    """Three nodes that have not started yet."""
    with AnnouncingCluster(tmp_path_factory.mktemp("nodes"), kubeconfig, 3, "test") as made:
        made.allow(RIGHTS)
        yield made


def reports(cluster: AnnouncingCluster, kind: str) -> dict[str, str]:
    """The details of a kind of finding in `check --all`, by node."""
    problems = cluster.daemons[SECOND].ask("GET", "/v1/cluster/check")["problems"]
    return {node: it["detail"] for it in problems if it["kind"] == kind for node in it["nodes"]}


def restart(cluster: AnnouncingCluster, name: str) -> None:
    """Replaces both processes of a node."""
    cluster.routes[name].close()
    cluster.daemons[name].terminate()
    cluster.start(name)
    cluster.wait_for_profiles()


def test_a_dead_link(cluster: AnnouncingCluster) -> None:
    """A link that has lost its VLAN is reported, and gets no address although all nodes have restarted."""
    old, new = (find_address(f"203.0.113.{number}", NAMES) for number in (100, 200))
    run(cluster, "router", "ip link add dmz up type bridge")
    for number, host in enumerate((*NAMES, "client"), 1):
        peer = f"peer name eth1 netns {namespace_of(cluster, host)}"
        run(cluster, "router", f"ip link add dmz{number} up master dmz type veth {peer}")
        run(cluster, host, f"ip address add 203.0.113.{number}/24 dev eth1", "ip link set eth1 up")
    cluster.proxy([old, new])
    cluster.start(*NAMES)
    cluster.wait_for_profiles()
    cluster.add_service("old", [Announced(old, "local")], [FIRST])
    cluster.wait(lambda: cluster.reach(old) == FIRST, "the first node serves")

    run(cluster, "router", "ip link set dmz1 nomaster")
    cluster.wait(lambda: cluster.reach(old), "the address has failed over")
    for name in reversed(NAMES):
        restart(cluster, name)

    found = cluster.wait(lambda: reports(cluster, "service-link-dead"), "the link is reported")
    assert [FIRST] == [*found]
    assert "on eth1" in found[FIRST]
    cluster.add_service("new", [Announced(new, "layer2")], [FIRST])
    cluster.wait(lambda: cluster.reach(old) and cluster.reach(new), "other nodes serve both addresses")
    assert FIRST not in cluster.holders(new)

    run(cluster, "router", "ip link set dmz1 master dmz")
    cluster.wait(lambda: not reports(cluster, "service-link-dead"), "the finding has ended")


def set_backend(cluster: AnnouncingCluster, service: str, backend: str) -> None:
    """Points a Service at the server of `backend`. For the election, the endpoint stays on the first node."""
    endpoint = {"addresses": [f"172.30.0.{1 + NAMES.index(backend)}"], "nodeName": FIRST}
    change = {"endpoints": [endpoint], "ports": [{"name": "", "port": PORT}]}
    cluster.administer(lambda client: client.patch(SLICES[0], service, change, "default"))


def add_served(cluster: AnnouncingCluster, service: str, address: str) -> None:
    """Creates a Service, and waits until kube-proxy forwards its clients to the second node's server."""
    cluster.add_service(service, [Announced(address, "layer2")], [FIRST])
    set_backend(cluster, service, SECOND)
    cluster.wait(lambda: cluster.reach(address) == SECOND, f"{service} is served")


@pytest.mark.parametrize(
    ("mode", "fault", "flush"),
    [
        ("iptables", signal.SIGKILL, "iptables -t nat -F"),
        ("nftables", signal.SIGSTOP, "nft delete table ip kube-proxy"),
    ],
    ids=["dead", "hung"],
)
def test_a_failed_kube_proxy(
    cluster: AnnouncingCluster, kubeconfig: Path, mode: str, fault: signal.Signals, flush: str
) -> None:
    """A failed kube-proxy is reported across a restart, and loses only the addresses that it cannot serve."""
    if missing := [name for name in ("kube-proxy", "nft") if not find(name)]:
        pytest.skip(f"not installed: {', '.join(missing)}")
    changed, unchanged, new = (find_address(f"172.30.0.{number}", NAMES) for number in (200, 210, 220))
    with ExitStack() as stack:
        cluster.start(*NAMES)
        proxies = {name: stack.enter_context(kube_proxy(cluster, name, kubeconfig, mode)) for name in NAMES}
        cluster.wait_for_profiles()
        add_served(cluster, "unchanged", unchanged)
        add_served(cluster, "changed", changed)
        wait_for_checks(cluster)
        assert [FIRST] == cluster.holders(changed) == cluster.holders(unchanged)

        os.kill(proxies[FIRST].pid, fault)
        set_backend(cluster, "changed", THIRD)
        restart(cluster, FIRST)

        cluster.wait(lambda: cluster.reach(changed) == THIRD, "a healthy node forwards to the new backend")
        assert [FIRST] == [*cluster.wait(lambda: reports(cluster, "kube-proxy-down"), "it is reported")]
        add_served(cluster, "new", new)
        assert new not in cluster.routes[FIRST].log.read_text()
        assert [FIRST] == cluster.holders(unchanged)

        run(cluster, FIRST, flush)
        cluster.wait(lambda: FIRST not in cluster.holders(unchanged), "the address without rules has left")
        cluster.wait(lambda: cluster.reach(unchanged) == SECOND, "it is served again")

        proxies[FIRST].kill()
        stack.enter_context(kube_proxy(cluster, FIRST, kubeconfig, mode))
        cluster.wait(lambda: not reports(cluster, "kube-proxy-down"), "the finding has ended")


def test_lost_rules(cluster: AnnouncingCluster, kubeconfig: Path) -> None:
    """An address leaves a node whose `nat` table is flushed, although kube-proxy passes its checks."""
    if not find("kube-proxy"):
        pytest.skip("not installed: kube-proxy")
    with ExitStack() as stack:
        cluster.start(*NAMES)
        for name in NAMES:
            stack.enter_context(kube_proxy(cluster, name, kubeconfig, "iptables"))
        cluster.wait_for_profiles()
        add_served(cluster, "web", ADDRESS)
        wait_for_checks(cluster)
        # A node can miss only the rules that it has seen, and it reads them less often than it checks.
        file = cluster.daemons[FIRST].plan.directory / "data" / PREREQUISITES_FILE
        cluster.wait(lambda: read_prerequisites(file).get(PROXY_RULES[4]), "the node has seen the rules")

        run(cluster, FIRST, "iptables -t nat -F")

        cluster.wait(lambda: FIRST not in cluster.holders(ADDRESS), "the address has left")
        cluster.wait(lambda: cluster.reach(ADDRESS) == SECOND, "it is served again")
        assert [FIRST] == [*reports(cluster, "kube-proxy-rules-flushed")]


@pytest.mark.parametrize("kind", ["default-route-lost", "service-address-filtered"])
def test_a_fault_of_the_network(cluster: AnnouncingCluster, kind: str) -> None:
    """An address leaves a node without a default route, or behind port security, and the node is reported."""
    cluster.proxy([ADDRESS])
    cluster.start(*NAMES)
    cluster.wait_for_profiles()
    cluster.add_service("web", [Announced(ADDRESS, "layer2")], [FIRST])
    cluster.wait(lambda: cluster.reach(ADDRESS) == FIRST, "the first node serves")

    if kind == "default-route-lost":
        run(cluster, FIRST, "ip route del default")
    else:
        rule = f"type filter hook forward priority 0; iifname {port_of(FIRST)} arp saddr ip {ADDRESS} drop"
        run(cluster, "router", f"nft table bridge port {{ chain pass {{ {rule}; }}; }}")

    cluster.wait(lambda: cluster.reach(ADDRESS) in {SECOND, THIRD}, "another node serves")
    assert [FIRST] == [*reports(cluster, kind)]


def wait_for_checks(cluster: AnnouncingCluster) -> None:
    """Waits until the first node's kube-proxy has passed enough checks for its rules to count as current."""

    def count() -> int:
        with closing(HTTPConnection("127.0.0.1", 10249)) as connection:
            connection.request("GET", "/metrics")
            match = re.search(rb'proxy_livez_total{code="200"} (\d+)', connection.getresponse().read())
        return int(match[1]) if match else 0

    host = namespace_of(cluster, FIRST)
    before = within(host, count)
    cluster.wait(lambda: within(host, count) >= before + 4, "kube-proxy has passed its checks")
