"""Nodes notice automatically when pod traffic does not pass between them."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from ipaddress import ip_network
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutedCluster
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support.situations.base import DUAL, ONE_SEGMENT, check, pods_reach_each_other, run, sysctl
from support.situations.checks import INNER_PROTOCOL, default_deny, on_the_way, restarted
from weaveipam.client.sync_transport import Transport
from weaveipam.routing.check.forward_watch import SYNS_MIN, TABLE
from weaveipam.routing.check.path_monitor import PathMonitor
from weaveipam.routing.check.transit import Sources
from weaveipam.routing.pods.owners import read

pytestmark = [pytest.mark.root, pytest.mark.skipif(why_unavailable() is not None, reason="no namespaces")]

NOTICE_S = 120.0
SOURCES = Sources()
HOSTS = {"a": (0, 1), "b": (0, 2), "c": (1, 1)}


@pytest.fixture(scope="module")
def cluster(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RoutedCluster]:
    """Hosts `a` and `b` route IPv4 directly. All other pod traffic uses the tunnel."""
    with RoutedCluster(tmp_path_factory.mktemp("paths"), program, HOSTS, DUAL) as made:
        made.start()
        pods_reach_each_other(made)
        yield made


@pytest.fixture(scope="module")
def unmonitored(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RoutedCluster]:
    """The same hosts for a test's own monitor. Two monitors on one host would exceed the ICMP rate limit."""
    directory = tmp_path_factory.mktemp("unmonitored")
    with RoutedCluster(directory, program, HOSTS, DUAL, ("--no-monitor-paths",)) as made:
        made.start()
        pods_reach_each_other(made)
        yield made


def failing_for_a(cluster: RoutedCluster) -> set[str]:
    """The nodes that fail one round of probes from `a`."""
    monitor, view = PathMonitor(SOURCES), read(cluster.daemons["a"].ask("GET", "/v1/routes?pools=pods"))
    within(cluster.namespace("a"), lambda: monitor.run_round(view, [*map(ip_network, DUAL)], POD_MTU))
    return set(monitor.failing)


def losses(cluster: RoutedCluster, host: str) -> str:
    """The host's findings about lost packets. Asking for them starts no inspection."""
    problems = cluster.daemons[host].ask("GET", "/v1/cluster/check?cached=true&wait=0.5")["problems"]
    return "\n".join(
        it["detail"] for it in problems if it["kind"].endswith("packets-lost") and host in it["nodes"]
    )


def has_metric(cluster: RoutedCluster, host: str) -> bool:
    """Whether the host's metrics have a finding about lost packets."""
    return b'packets-lost"} 1.0' in Transport(str(cluster.daemons[host].socket)).fetch("/metrics")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "nodes"),
    [
        ("counter", ""),
        ("icmp type echo-request drop", ""),
        ("udp dport 6785 drop", "bc"),
        (f"{INNER_PROTOCOL} 6 drop", "c"),
        (f"{INNER_PROTOCOL} 17 drop", "c"),
        ("ip saddr 10.32.0.0/24 drop", "b"),
        ("ip daddr 172.30.1.1 ip length > 1400 drop", "c"),
        ("ip saddr 172.30.1.1 udp dport 6785 drop", "c"),
    ],
)
def test_a_round_finds_the_nodes_that_pods_cannot_reach(
    unmonitored: RoutedCluster, rule: str, nodes: str
) -> None:
    """Probes have pod addresses and the full size, need both directions, and allocate nothing."""
    before = unmonitored.daemons["a"].ask("GET", "/v1/allocations")

    with on_the_way(rule)(unmonitored):
        # Earlier rounds may have used up the sources.
        wait_until(lambda: set(nodes) == failing_for_a(unmonitored))

    assert len(before) == len(unmonitored.daemons["a"].ask("GET", "/v1/allocations"))


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("rule", "advice"),
    [
        ("udp dport 6785 drop", "allow UDP port 6785"),
        ("udp dport 6785 ip length > 1400 drop", "set mtu = 1350"),
        ("ip saddr 10.32.0.0/24 drop", 'set mode = "vxlan"'),
        ("ip saddr 172.30.0.1 ip daddr 172.30.1.1 drop", "in both directions"),
        (f"{INNER_PROTOCOL} 6 drop", "checksum offload"),
        ("udp dport 6785 numgen random mod 10 < 3 drop", "keep getting lost"),
    ],
    ids=["tunnel", "mtu", "source-validation", "one-way", "tcp", "lossy"],
)
def test_an_outage_is_reported_and_cleared_unasked(cluster: RoutedCluster, rule: str, advice: str) -> None:
    """An outage reaches the metrics, `check` and `status` with its remedy, and disappears after the fix."""
    with on_the_way(rule)(cluster):
        wait_until(lambda: has_metric(cluster, "a"), timeout_s=TIMEOUT_S + NOTICE_S)
        assert advice in losses(cluster, "a")
        assert "packets-lost" in forks.run("--socket", str(cluster.daemons["a"].socket), "status").stdout

    wait_until(
        lambda: not any(has_metric(cluster, host) for host in cluster.daemons), timeout_s=TIMEOUT_S + NOTICE_S
    )


@pytest.mark.slow
def test_the_monitor_passes_default_deny_firewalls(unmonitored: RoutedCluster) -> None:
    """Probes need no open port on either host."""
    with default_deny("a")(unmonitored), default_deny("c")(unmonitored):
        assert not failing_for_a(unmonitored)


@pytest.mark.nightly
def test_a_node_that_does_not_forward_loses_packets(cluster: RoutedCluster) -> None:
    """The outage behind `forwarding-off` is observed, although the host itself responds."""
    with sysctl("b", "net.ipv4.conf.eth0.forwarding", "0")(cluster):
        wait_until(lambda: "b (IPv4)" in losses(cluster, "a"), timeout_s=TIMEOUT_S + NOTICE_S)

    wait_until(lambda: not check(cluster), timeout_s=TIMEOUT_S + NOTICE_S)


@pytest.mark.slow
def test_a_forward_chain_is_an_outage_only_if_it_drops_connections(cluster: RoutedCluster) -> None:
    """A firewall that admits the port in use is only a warning, until pods connect to another port."""
    client, server = cluster.add_pod("a"), cluster.add_pod("b")

    def nft(command: str) -> str:
        return within(cluster.namespace("b"), lambda: subprocess.check_output(["nft", command], text=True))

    def kinds_after(port: int) -> set[str]:
        for address in server.addresses * SYNS_MIN:
            connect = partial(socket.create_connection, (address.partition("/")[0], port), 0.05)
            with suppress(OSError):
                within(Path(client.attachment.netns).name, connect)
        return {problem["kind"] for problem in cluster.daemons["b"].ask("GET", "/v1/check")}

    nft("table inet w { chain f { type filter hook forward priority 0; policy drop; th dport 7 accept; }; }")
    try:
        assert {"firewall-drops-pods"} == kinds_after(7) == kinds_after(7)
        wait_until(lambda: {"firewall-drops-pods", "packets-lost"} == kinds_after(8))
    finally:
        nft("delete table inet w")
    assert not kinds_after(8)
    assert TABLE not in nft("list tables")


@pytest.mark.nightly
def test_a_node_that_reboots_and_leaves_is_no_loss(program: Path, tmp_path: Path) -> None:
    """No loss is reported while a node is off, boots without its routes, starts them, and leaves."""
    with RoutedCluster(tmp_path, program, ONE_SEGMENT, DUAL[:1], ("--mode", "vxlan")) as cluster:
        cluster.start()
        daemon, routes = cluster.daemons["b"], cluster.routes["b"]
        with cluster.lab.gap("b"):
            routes.kill()
            daemon.kill()
            run(cluster, "b", "ip link del weaveipam0")
            check(cluster, ["--network"])
        daemon.start()
        daemon.wait_ready()
        check(cluster, ["--network"])
        routes.start()
        assert [] == check(cluster, ["--network", "--wait"])
        assert forks.run("--socket", str(daemon.socket), "leave").returncode == 0
        check(cluster, ["--network"])

        assert "packets-lost" not in cluster.routes["a"].log.read_text()


@pytest.mark.nightly
def test_a_node_with_the_monitor_off_reports_nothing(cluster: RoutedCluster) -> None:
    """With `monitor_paths = false`, a node stays quiet while the others report, and still serves them."""
    with restarted("b", "--no-monitor-paths")(cluster), on_the_way("udp dport 6785 drop")(cluster):
        wait_until(
            lambda: "b (IPv6)" in losses(cluster, "a") and has_metric(cluster, "c"),
            timeout_s=TIMEOUT_S + NOTICE_S,
        )
        assert not has_metric(cluster, "b")

    wait_until(lambda: not check(cluster))


@pytest.mark.nightly
def test_waiting_for_the_network_needs_every_host_tested(program: Path, tmp_path: Path) -> None:
    """`check --network --wait` fails while a host has not started `routes`, or has no routes yet."""
    with RoutedCluster(tmp_path, program, {"a": (0, 1), "b": (1, 1)}, DUAL[:1]) as cluster:
        cluster.cluster.start()

        def untested() -> list[list[str]]:
            problems = check(cluster, ["--network", "--wait", "--timeout", "1"])
            return [it["nodes"] for it in problems if it["kind"] == "not-probed"]

        assert ([], [["a", "b"]]) == (check(cluster, ["--network"]), untested())
        for routes in cluster.routes.values():
            routes.start(["setpriv", "--bounding-set=-all", "--no-new-privs"])  # it cannot create the tunnel
        wait_until(
            lambda: all("kernel-refused" in routes.log.read_text() for routes in cluster.routes.values())
        )
        assert [["a", "b"]] == untested()
        for routes in cluster.routes.values():
            routes.close()
            routes.start()
        assert [] == check(cluster, ["--network", "--wait"])


@pytest.mark.nightly
def test_failing_probes_without_an_outage_are_no_finding(program: Path, tmp_path: Path) -> None:
    """No loss is reported if all ICMP is dropped, a node is down, and another node runs no routes."""
    hosts = {"a": (0, 1), "b": (0, 2), "down": (0, 3), "plain": (0, 4)}
    with RoutedCluster(tmp_path, program, hosts, DUAL[:1]) as cluster:
        cluster.cluster.start()
        for name in ("a", "b", "down"):
            cluster.routes[name].start()
            cluster.wait_ready(name)

        def is_diagnosed(host: str) -> Callable[[], bool]:
            return lambda: "probe-ipv4" in str(cluster.daemons[host].ask("GET", "/v1/allocations"))

        with on_the_way("ip protocol icmp drop")(cluster), cluster.lab.gap("down"):
            wait_until(is_diagnosed("a"), timeout_s=TIMEOUT_S + NOTICE_S)
            wait_until(is_diagnosed("b"), timeout_s=TIMEOUT_S + NOTICE_S)
            # This waits for the diagnoses in progress, and repeats them.
            assert {"no-answer", "owner-away"} >= {it["kind"] for it in check(cluster, ["--network"])}

        assert not any("packets-lost" in cluster.routes[host].log.read_text() for host in "ab")
