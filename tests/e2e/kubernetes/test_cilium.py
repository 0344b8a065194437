"""Services in `layer2` mode beside the real Cilium, which replaces kube-proxy. The tests share a cluster."""

from __future__ import annotations

import json
import operator
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support import cilium
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PATIENCE_S, User, sections, shell, user_of_new_cluster
from support.load_balancer import ADDRESSES, POOL, change, fetch, holders, reach_all
from weaveipam.daemon.kubernetes.services.proxy_health import DOWN_S

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

(INSTALL,) = sections(ROOT / "docs" / "services.md")["Install"]
ECHO_PORT = 7007
SERVER = f"mkdir /www; hostname > /www/index.html; httpd -h /www; exec nc -ll -p {ECHO_PORT} -e cat"
VLAN, VLAN_CLIENT, VLAN_ADDRESS = "203.0.113.0/24", "203.0.113.1/24", "203.0.113.200"


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    """A user of three dual-stack nodes with Cilium, who has followed the guide to install weaveipam."""
    cilium.skip_unless_available()
    variant = Variant(is_dual_stack=True, has_proxy=False)
    with user_of_new_cluster("cilium", 3, tmp_path_factory.mktemp("cilium"), variant=variant) as user:
        cilium.install(user)
        user.run(INSTALL)
        workload.apply(user.cluster, [POOL])
        yield user


@pytest.fixture
def user(installed: User) -> Iterator[User]:
    """The shared cluster, without the pods, Services and findings of earlier tests."""
    wait_for_no_findings(installed)
    yield installed
    installed.run("kubectl delete services,endpointslices,pods,weavepools -l app=web")
    wait_until(lambda: not any(holder_names(installed)), timeout_s=PATIENCE_S)


def read_findings(user: User) -> list[dict[str, str]]:
    """The findings of `check --all`."""
    return list(json.loads(user.run("kubectl weaveipam check --all -o json || true")))


def wait_for_no_findings(user: User) -> None:
    """Waits until `check --all` reports nothing."""
    wait_until(partial(read_findings, user), accept=operator.not_, timeout_s=PATIENCE_S)


def wait_for_finding(user: User, kind: str) -> str:
    """Waits until `check --all` reports a finding of this kind, and returns its detail."""
    return wait_until(
        lambda: [it["detail"] for it in read_findings(user) if it["kind"] == kind],
        f"check reports {kind}",
        timeout_s=PATIENCE_S,
        details=partial(read_findings, user),
    )[0]


def holder_names(user: User) -> list[list[str]]:
    """The nodes that respond for each of `ADDRESSES`."""
    return [[node.name for node in holders(user.cluster, user.nodes, it)] for it in ADDRESSES]


def create_service(user: User, labels: dict[str, str] | None = None, **spec: object) -> None:
    """Creates the Service `web`, which is dual-stack and selects the pods of `start_pod` by default."""
    ports = [{"name": "http", "port": workload.SERVICE_PORT}, {"name": "echo", "port": ECHO_PORT}]
    defaults = {"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": "web"}}
    metadata = {"name": "web", "labels": {"app": "web", **(labels or {})}}
    service = {"metadata": metadata, "spec": {**defaults, "ports": ports, **spec}}
    workload.apply(user.cluster, [{"apiVersion": "v1", "kind": "Service", **service}])


def start_pod(user: User, name: str, node: Node) -> None:
    """Starts a pod that responds to HTTP requests with its name, and echoes on `ECHO_PORT`."""
    pod = workload.idle_pod(name, node.name)
    pod["metadata"]["labels"] = {"app": "web"}
    pod["spec"]["containers"][0]["command"] = ["sh", "-c", SERVER]
    workload.apply(user.cluster, [pod])
    user.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=4m")


def reach(user: User, pod: str, addresses: Sequence[str] = ADDRESSES) -> None:
    """Waits until a client outside the cluster reaches a pod at each address."""
    for address in addresses:
        reach_all(user.cluster.network.control, address, {pod})


def serve_from_another_node(user: User) -> tuple[Node, Node]:
    """Exposes the pod `first`, and returns the holder of both addresses and the pod's node, which differ."""
    holder, other, _ = user.nodes
    start_pod(user, "initial", holder)
    # The addresses go to the only node that is not cordoned. Beside Cilium, they never move for balance.
    others = " ".join(node.name for node in user.nodes[1:])
    user.run(f"kubectl cordon {others}")
    create_service(user)
    wait_until(lambda: holder_names(user) == [[holder.name]] * 2)
    user.run(f"kubectl uncordon {others}")
    reach(user, "initial")
    start_pod(user, "first", other)
    reach(user, "first")
    user.run("kubectl delete pod initial")
    wait_until(lambda: all(fetch(user.cluster.network.control, it) == "first" for it in ADDRESSES * 10))
    assert [[holder.name]] * 2 == holder_names(user)
    return holder, other


def run_at_client(user: User, command: str) -> None:
    """Repeats a command in the network namespace of the client and the switch until it succeeds."""
    user.repeat(f"nsenter --net={user.cluster.network.control} {command}")


def test_client_is_served_without_kube_proxy(user: User) -> None:
    """A client is served in both IP families with both traffic policies, and `check --all` is quiet."""
    _, other = serve_from_another_node(user)
    assert read_findings(user) == []
    change(user.cluster, "service/web", externalTrafficPolicy="Local")
    wait_until(lambda: holder_names(user) == [[other.name]] * 2)
    reach(user, "first")
    assert not any("KUBE-SERVICES" in shell(node, "iptables-save") for node in user.nodes)
    assert read_findings(user) == []


def test_failover(user: User) -> None:
    """Another node serves the addresses of a disconnected holder, and each has one holder afterwards."""
    holder, _ = serve_from_another_node(user)
    user.cluster.network.cut([holder.number])
    try:
        # A response alone proves no takeover, because the switch now floods the client's frames to all nodes.
        others = [node for node in user.nodes if node.name != holder.name]
        for address in ADDRESSES:
            successor = wait_until(partial(holders, user.cluster, others, address))[0]
            mac = shell(successor, "cat /sys/class/net/eth0/address").strip()
            run_at_client(user, f"ip neighbour show {address} | grep {mac}")
        reach(user, "first")
    finally:
        user.cluster.network.heal([holder.number])
    wait_until(lambda: all(len(names) == 1 for names in holder_names(user)))
    reach(user, "first")
    wait_for_no_findings(user)


def check_nothing_moves(user: User, duration_s: float) -> None:
    """Checks that each address keeps its holder, and an open connection, for that long."""
    before, deadline = holder_names(user), time.monotonic() + duration_s
    with ExitStack() as stack:
        connects = [partial(socket.create_connection, (it, ECHO_PORT), 10) for it in ADDRESSES]
        connections = [stack.enter_context(in_network(user.cluster.network.control, it)) for it in connects]

        def is_over() -> bool:
            assert before == holder_names(user)
            for connection in connections:
                connection.sendall(b"x")
                assert b"x" == connection.recv(1)
            return time.monotonic() > deadline

        wait_until(is_over, timeout_s=2 * duration_s, pause_s=1)


def test_dead_agent(user: User) -> None:
    """A holder with a dead agent keeps its addresses until the Service's pod is replaced."""
    holder, other = serve_from_another_node(user)
    # A change counts as applied only after the agent has passed a later health check.
    check_nothing_moves(user, 10)
    holder.kill(cilium.AGENT)
    try:
        check_nothing_moves(user, DOWN_S + 20)
        start_pod(user, "second", other)
        user.run("kubectl delete pod first")
        reach(user, "second")
        wait_until(lambda: all(holder.name not in names for names in holder_names(user)))
        detail = wait_for_finding(user, "kube-proxy-down")
        assert "Cilium" in detail
        assert holder.name in detail
    finally:
        cilium.start_agent(user, holder)
    wait_for_no_findings(user)


def test_ingress_service_with_local_policy(user: User) -> None:
    """A Service like that of Cilium's Ingress is announced, although its only endpoint has no node."""
    placeholder = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "web", "labels": {"app": "web", "kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["198.51.100.1"]}],
        "ports": [{"port": 9999}],
    }
    workload.apply(user.cluster, [placeholder])
    create_service(user, {"cilium.io/ingress": "true"}, selector=None, externalTrafficPolicy="Local")
    wait_until(lambda: all(len(names) == 1 for names in holder_names(user)))
    for address in ADDRESSES:  # only Envoy would respond to HTTP requests
        run_at_client(user, f"busybox ping -c1 -W1 {address}")
    wait_for_no_findings(user)


@contextmanager
def secondary_interfaces(user: User) -> Iterator[None]:
    """Connects every node to the client's `VLAN` through an `eth1` without an address or a route."""
    macvlan = "link vlan type macvlan mode bridge"  # because Cilium ignores a veth without a default route
    run_at_client(user, "ip link add vlan up type veth peer name vlan-peer")
    try:
        run_at_client(user, "ip link set vlan-peer up")
        run_at_client(user, f"ip address add {VLAN_CLIENT} dev vlan-peer")
        for node in user.nodes:
            run_at_client(user, f"ip link add eth1 netns {user.cluster.network.node(node.number)} {macvlan}")
            shell(node, "echo 0 > /proc/sys/net/ipv4/conf/eth1/rp_filter; ip link set eth1 up")
        yield
    finally:
        run_at_client(user, "ip link delete vlan")


def test_secondary_interface_needs_a_route(user: User) -> None:
    """Cilium ignores an interface without a route, so `check --all` asks for the route that fixes it."""
    metadata = {"name": "vlan", "labels": {"app": "web"}}
    spec = {"ranges": [VLAN_ADDRESS], "services": "layer2", "announcerInterfaces": ["eth1"]}
    with secondary_interfaces(user):
        workload.apply(user.cluster, [{**POOL, "metadata": metadata, "spec": spec}])
        start_pod(user, "first", user.nodes[0])
        create_service(user, ipFamilyPolicy="SingleStack", loadBalancerIP=VLAN_ADDRESS)
        run_at_client(user, f"busybox ping -c1 -W1 {VLAN_ADDRESS}")
        assert "eth1" in wait_for_finding(user, "service-route-missing")
        assert not fetch(user.cluster.network.control, VLAN_ADDRESS)
        for node in user.nodes:
            shell(node, f"ip route add {VLAN} dev eth1")
        reach(user, "first", [VLAN_ADDRESS])
        wait_for_no_findings(user)
