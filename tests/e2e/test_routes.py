"""Routes connect pods on different hosts, also while daemons, routes or the network change."""

from __future__ import annotations

import errno
import json
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pinger import Pinger, ping_once
from simulations.testbeds.hosts.place import Place, within
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.routed_cluster import Pod, RoutedCluster, RoutesProcess
from simulations.testbeds.hosts.segments import set_sysctl
from simulations.testbeds.waiting import wait_until
from weaveipam.routing.state import read_state

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

needs_iptables = pytest.mark.skipif(
    shutil.which("iptables") is None, reason="the programs of iptables are not installed"
)

Build = Callable[..., RoutedCluster]

ONE_SEGMENT = {"a": (0, 1), "b": (0, 2), "c": (0, 3)}
TWO_SEGMENTS = {"a": (0, 1), "b": (0, 2), "c": (1, 1)}
DUAL = ("10.32.0.0/24", "fd00:32::/112")


@pytest.fixture
def build(program: Path, tmp_path: Path) -> Iterator[Build]:
    """Starts clusters, which stop after the test."""
    with ExitStack() as made:
        yield lambda hosts, ranges=DUAL[:1], arguments=(), family=4: made.enter_context(
            started(RoutedCluster(tmp_path, program, hosts, ranges, arguments, family))
        )


@pytest.fixture(scope="module")
def shared(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RoutedCluster]:
    """A cluster on two segments, for tests that do not change it."""
    with started(
        RoutedCluster(tmp_path_factory.mktemp("shared"), program, TWO_SEGMENTS, DUAL[:1])
    ) as cluster:
        yield cluster


@contextmanager
def started(cluster: RoutedCluster) -> Iterator[RoutedCluster]:
    """A cluster with all routes. Its hosts use strict reverse path filtering."""
    with cluster:
        for name in cluster.daemons:
            for scope in ("all", "default"):
                set_sysctl(cluster.namespace(name), f"net.ipv4.conf.{scope}.rp_filter", "1")
        cluster.start()
        yield cluster


def unreached(cluster: RoutedCluster, pods: Sequence[Pod], size_bytes: int = 64) -> list[str]:
    """The pairs of sender and pod between which the first ping fails. Pods and hosts send."""
    places = [(pod.attachment.container_id, pod.attachment.netns) for pod in pods]
    places += [(name, cluster.namespace(name)) for name in cluster.daemons]
    return [
        f"{name} -> {address} on {pod.host}"
        for name, place in places
        for pod in pods
        if pod.attachment.container_id != name
        for address in pod.addresses
        if not ping_once(place, address, size_bytes=size_bytes)
    ]


def reached_after(place: str, address: str, timeout_s: float = 5.0) -> float:
    """The seconds until an address replies."""
    began = time.monotonic()
    while not ping_once(place, address, 0.1):
        assert time.monotonic() - began < timeout_s, f"{address} is not reached"
    return time.monotonic() - began


def run(cluster: RoutedCluster, host: str, *command: str) -> str:
    """The output of a program on a host."""
    return within(
        cluster.namespace(host),
        lambda: subprocess.run(command, check=True, capture_output=True, text=True).stdout,
    )


def weaveipam(cluster: RoutedCluster, host: str) -> list[str]:
    """The weaveipam command for the daemon of a host."""
    return [sys.executable, "-m", "weaveipam", "--socket", str(cluster.daemons[host].socket)]


def remove(cluster: RoutedCluster, host: str) -> list[str]:
    """The command that removes all routes from a host."""
    return [*weaveipam(cluster, host), "routes", "--remove"]


def forwarded(cluster: RoutedCluster, host: str) -> int:
    """The number of IPv4 packets that a host has forwarded."""
    lines = run(cluster, host, "cat", "/proc/thread-self/net/snmp").splitlines()
    names, values = (line.split() for line in lines if line.startswith("Ip:"))
    return int(values[names.index("ForwDatagrams")])


@pytest.mark.essential("routes")
@pytest.mark.parametrize(
    ("hosts", "arguments"),
    [(ONE_SEGMENT, ("--mode", "direct")), (ONE_SEGMENT, ("--mode", "vxlan"))],
    ids=["direct", "vxlan"],
)
def test_everybody_reaches_every_pod(
    build: Build, hosts: dict[str, tuple[int, int]], arguments: Sequence[str]
) -> None:
    """The first ping of each pod and host arrives, also with full size and with strict `rp_filter`."""
    cluster = build(hosts, DUAL[:1], arguments)
    pods = [cluster.add_pod(host) for host in "abcabc"]

    assert unreached(cluster, pods) == []
    assert unreached(cluster, pods[:3], size_bytes=1430) == []


def test_everybody_reaches_every_pod_behind_a_router(shared: RoutedCluster) -> None:
    """Nodes reach others on their segment directly, and the rest through the tunnel."""
    pods = [shared.add_pod(host) for host in "abcabc"]

    assert unreached(shared, pods) == []


@pytest.mark.parametrize("family", [4, 6], ids=["IPv4 nodes", "IPv6 nodes"])
def test_pods_have_both_families_on_nodes_with_one(build: Build, family: int) -> None:
    """Dual-stack pods reach each other by both families, although their nodes use only one."""
    cluster = build(TWO_SEGMENTS, DUAL, family=family)
    pods = [cluster.add_pod(host) for host in "abc"]
    for pod in pods:  # the kernel first checks that no other host has the address
        for address in pod.addresses:
            reached_after(cluster.namespace(pod.host), address)

    assert unreached(cluster, pods) == []


def test_a_grant_is_followed_at_once(build: Build) -> None:
    """All hosts reach a pod whose address was transferred just before."""
    cluster = build(TWO_SEGMENTS, ("10.32.0.0/27",))
    seconds = []
    for _ in range(20):
        pod = cluster.add_pod("a")
        seconds += [reached_after(cluster.namespace(host), pod.addresses[0]) for host in "bc"]

    assert max(seconds) < 2.0
    assert sorted(seconds)[len(seconds) // 2] < 0.1


def test_no_ping_is_lost_while_processes_are_replaced(build: Build) -> None:
    """The daemon, the routes process and both are killed and restarted. Pods reach each other meanwhile."""
    cluster = build(TWO_SEGMENTS)
    pods = [cluster.add_pod(host) for host in "abc"]
    began = time.monotonic()
    with (
        Pinger(pods[0].attachment.netns, pods[1].addresses[0]) as near,
        Pinger(pods[0].attachment.netns, pods[2].addresses[0]) as far,
    ):
        for victims in (("routes",), ("daemon",), ("routes", "daemon")):
            for name in "ac":
                processes: dict[str, Daemon | RoutesProcess] = {
                    "routes": cluster.routes[name],
                    "daemon": cluster.daemons[name],
                }
                for victim in victims:
                    processes[victim].kill()
                for victim in victims:
                    processes[victim].start()
                cluster.daemons[name].wait_ready()
                cluster.wait_ready(name)
    assert (near.lost, far.lost) == ([], [])
    assert near.sent > 10 * (time.monotonic() - began - 1)  # closing takes up to a second


def test_what_is_lost_comes_back(shared: RoutedCluster) -> None:
    """After a link failure, or without tunnel and routes, pods are reachable again within seconds."""
    pods = [shared.add_pod(host) for host in "abc"]
    link = ("ip", "link", "set", "eth0")

    def flap() -> None:
        run(shared, "a", *link, "down")
        run(shared, "a", *link, "up")
        run(shared, "a", "ip", "route", "replace", "default", "via", "172.30.0.254")

    damages: dict[str, Callable[[], object]] = {
        "flap": flap,
        "tunnel": lambda: run(shared, "a", "ip", "link", "del", "weaveipam0"),
        "routes": lambda: run(shared, "a", "ip", "route", "flush", "proto", "87"),
    }
    seconds = {}
    for name, damage in damages.items():
        damage()
        seconds[name] = max(reached_after(pods[0].attachment.netns, pod.addresses[0]) for pod in pods[1:])

    assert {name: value for name, value in seconds.items() if value > 2.0} == {}


def test_a_node_may_get_another_address(build: Build) -> None:
    """The pods of a node stay reachable when its address changes. The tunnel uses the new address."""
    cluster = build(TWO_SEGMENTS)
    pods = [cluster.add_pod(host) for host in "abc"]
    daemon = cluster.daemons["c"]
    daemon.terminate()
    run(cluster, "c", "ip", "addr", "del", "172.30.1.1/24", "dev", "eth0")
    run(cluster, "c", "ip", "addr", "add", "172.30.1.9/24", "dev", "eth0")
    run(cluster, "c", "ip", "route", "replace", "default", "via", "172.30.1.254")
    endpoint = "172.30.1.9:6783"
    daemon.plan = replace(daemon.plan, place=Place(endpoint, endpoint, cluster.namespace("c")))
    daemon.start()
    daemon.wait_ready()

    for pod in pods[:2]:
        reached_after(pod.attachment.netns, pods[2].addresses[0], 20.0)
    assert unreached(cluster, pods) == []


def test_a_node_that_was_removed_by_mistake_comes_back(build: Build) -> None:
    """
    The pods of a wrongly removed node keep their addresses and become reachable again.

    Other nodes own those addresses by then, and return them. After that, the node does not forward packets
    for a deleted pod. Before that, such packets can loop, which is harmless because the address is unused.
    """
    cluster = build(ONE_SEGMENT)
    pods = [cluster.add_pod(host) for host in "abcb"]
    cluster.lab.cut("b")
    run(cluster, "a", *weaveipam(cluster, "a"), "peer", "remove", "b")
    assert ping_once(pods[1].attachment.netns, pods[3].addresses[0]), "pods of a node that is cut off"
    cluster.lab.heal("b")
    for client, server in product(pods[::2], pods[1::2]):
        reached_after(client.attachment.netns, server.addresses[0], 30.0)

    def loans() -> list[object]:
        documents = (daemon.ask("GET", "/v1/conflicts") for daemon in cluster.daemons.values())
        return [loan for document in documents for loan in (*document["foreign"], *document["lent"])]

    wait_until(loans, "the end of all loans", accept=lambda remaining: not remaining, timeout_s=20.0)
    assert unreached(cluster, pods) == []

    cluster.remove_pod(pods[1])
    before = forwarded(cluster, "b")
    assert not ping_once(pods[0].attachment.netns, pods[1].addresses[0])
    assert forwarded(cluster, "b") - before < 5


@pytest.mark.parametrize(
    ("flags", "plugin"),
    [
        ((), "ptp"),
        (("--cni-network=veth",), "weaveipam-veth"),
        (("--cni-network=veth", "--cni-version=1.1.0"), "weaveipam-veth"),
    ],
)
def test_pods_can_start_once_routes_stand(
    build: Build, tmp_path: Path, flags: tuple[str, ...], plugin: str
) -> None:
    """`routes` writes the runtime's conflist once its routes are set, and again if the file is deleted."""
    written = tmp_path / "net.d" / "10-weaveipam.conflist"
    cluster = build({"a": (0, 1)}, DUAL[:1], ("--install-cni", *flags, "--conf-dir", str(written.parent)))
    cluster.daemons["a"].wait(written.exists, "with a network configuration")
    document = json.loads(written.read_text())
    assert (document["plugins"][0]["type"], document["plugins"][0]["mtu"]) == (plugin, 1450)
    assert ("1.1.0" in document.get("cniVersions", ())) == ("--cni-version=1.1.0" in flags)

    written.unlink()
    cluster.daemons["a"].wait(written.exists, "with a network configuration again")


def test_a_daemon_that_waits_gives_the_reason(program: Path, tmp_path: Path) -> None:
    """While the daemon's cluster is not formed, the events of pods show the reason."""
    with RoutedCluster(tmp_path, program, {"a": (0, 1), "b": (0, 2)}, DUAL[:1]) as cluster:
        daemon = cluster.daemons["a"]
        daemon.start()
        cluster.routes["a"].start()

        def is_told() -> bool:
            why = daemon.ask("GET", "/v1/status")["why_not_ready"]
            return bool(why) and why == read_state(str(daemon.socket)).detail

        daemon.wait(is_told, "whose reason is told")


def test_routes_of_others_stay_and_stale_ones_go(shared: RoutedCluster) -> None:
    """The process deletes only routes with its own protocol, and never replaces a pod's own route."""
    pod = shared.add_pod("a")
    shared.routes["a"].kill()
    before = {line.strip() for line in run(shared, "a", "ip", "route").splitlines()}
    add = ("ip", "route", "add")
    run(shared, "a", *add, "10.99.0.0/24", "via", "172.30.0.2", "proto", "static")
    run(shared, "a", *add, "10.32.0.128/26", "via", "172.30.0.2", "proto", "87", "metric", "2087")
    run(shared, "a", *add, "10.32.0.0/25", "via", "172.30.0.3", "proto", "87", "metric", "2000")
    shared.routes["a"].start()
    shared.wait_ready("a")

    after = {line.strip() for line in run(shared, "a", "ip", "route").splitlines()}
    assert after == before | {"10.99.0.0/24 via 172.30.0.2 dev eth0 proto static"}
    assert any(line.startswith(f"{pod.addresses[0]} dev veth") for line in after)


def test_a_free_address_is_refused_at_once(shared: RoutedCluster) -> None:
    """Connections to an address without a pod fail immediately, whichever node owns the address."""
    pod = shared.add_pod("a")

    def connect(address: str) -> int:
        with socket.socket() as asking:
            asking.settimeout(2.5)  # after 3 s, the search for a neighbour would fail with the same error
            return asking.connect_ex((address, 80))

    for address in ("10.32.0.60", "10.32.0.150", "10.32.0.250"):
        error = within(pod.attachment.netns, partial(connect, address))
        assert (errno.errorcode[error], address) == ("EHOSTUNREACH", address)


@needs_iptables
def test_a_policy_that_drops_lets_pods_pass(shared: RoutedCluster) -> None:
    """With the policy DROP for FORWARD, as Docker sets it, pods still reach each other and other hosts."""
    for name in shared.daemons:
        run(shared, name, "iptables", "-P", "FORWARD", "DROP")
    pods = [shared.add_pod(host) for host in "abc"]

    assert unreached(shared, pods) == []
    assert ping_once(pods[0].attachment.netns, "172.30.1.254"), "masqueraded, as the router knows no pods"


@needs_iptables
@pytest.mark.skipif(not shutil.which("conntrack"), reason="conntrack is missing: apt-get install conntrack")
def test_only_the_inner_packets_are_tracked(shared: RoutedCluster) -> None:
    """By default, pod traffic through the tunnel adds no conntrack entries for the outer packets."""
    pods = [shared.add_pod(host) for host in "ac"]

    def is_untracked() -> bool:
        run(shared, "a", "conntrack", "-F")
        assert unreached(shared, pods) == []
        entries = run(shared, "a", "conntrack", "-L")
        return "icmp" in entries and "dport=6785 " not in entries

    shared.daemons["a"].wait(is_untracked, "exempting the tunnel")


@needs_iptables
def test_net_admin_is_enough(shared: RoutedCluster) -> None:
    """The routes process needs no capability other than NET_ADMIN."""
    shared.routes["a"].close()
    run(shared, "a", *remove(shared, "a"))
    shared.routes["a"].start(["setpriv", "--bounding-set=-all,+net_admin", "--no-new-privs"])
    shared.wait_ready("a")
    pods = [shared.add_pod(host) for host in "abc"]

    assert unreached(shared, pods) == []
    assert ping_once(pods[0].attachment.netns, "172.30.1.254"), "masqueraded"


@needs_iptables
def test_remove_leaves_nothing(build: Build) -> None:
    """`routes --remove` refuses while the process runs, and removes all its changes once it has stopped."""
    cluster = build(TWO_SEGMENTS, DUAL)
    with pytest.raises(subprocess.CalledProcessError):
        run(cluster, "a", *remove(cluster, "a"))
    cluster.routes["a"].close()
    assert "removed the tunnel" in run(cluster, "a", *remove(cluster, "a"))

    assert json.loads(run(cluster, "a", "ip", "-j", "route", "show", "proto", "87")) == []
    assert "weaveipam0" not in run(cluster, "a", "ip", "link")
    assert "WEAVEIPAM" not in run(cluster, "a", "iptables-save")
    assert cluster.daemons["a"].ask("GET", "/v1/allocations") == []
    assert run(cluster, "a", *remove(cluster, "a")) == ""


@needs_iptables
def test_beside_another_pod_network_nothing_is_routed(program: Path, tmp_path: Path) -> None:
    """With `--no-pod-network`, the process is healthy, and sets no route, device, rule or sysctl."""
    look = "ip route; ip link show type vxlan; iptables-save; cat /proc/sys/net/ipv4/ip_forward"
    with RoutedCluster(tmp_path, program, TWO_SEGMENTS, DUAL, ["--no-pod-network"]) as cluster:
        cluster.routes["a"] = RoutesProcess(cluster.daemons["a"], ["--no-pod-network"])  # without --pool
        for name in cluster.daemons:
            set_sysctl(cluster.namespace(name), "net.ipv4.ip_forward", "0")
        before = [run(cluster, name, "sh", "-c", look) for name in cluster.daemons]

        cluster.start()
        run(cluster, "a", *weaveipam(cluster, "a"), "check", "--network")

        assert before == [run(cluster, name, "sh", "-c", look) for name in cluster.daemons]
        cluster.routes["a"].close()
        run(cluster, "a", *weaveipam(cluster, "a"), "check")


def test_only_a_conflist_needs_a_pool_to_route(program: Path, tmp_path: Path) -> None:
    """If `*` matches no pool, the process is ready, unless it has to install the pod network."""
    with RoutedCluster(tmp_path, program, {"a": (0, 1)}, DUAL[:1]) as cluster:
        daemon, conf_dir = cluster.daemons["a"], tmp_path / "net.d"
        cluster.cluster.start()
        run(cluster, "a", *weaveipam(cluster, "a"), "pool", "change", "pods", "--gateway=none")

        with RoutesProcess(daemon, ["--pool=*"]) as routes:
            routes.start()
            wait_until(lambda: read_state(str(daemon.socket)).ready)
        with RoutesProcess(daemon, ["--pool=*", "--install-cni", f"--conf-dir={conf_dir}"]) as routes:
            routes.start()
            wait_until(lambda: "none of the pools" in read_state(str(daemon.socket)).detail)
        assert not conf_dir.exists()
