"""An add-on install on real kubelets, whose pod network is the real Calico behind the real Multus."""

from __future__ import annotations

import re
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest

from simulations.testbeds.background import repeating
from simulations.testbeds.kubernetes import disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.layout import CONTROL_ADDRESS
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support import add_on, live_migration
from support.calico import Calico
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PATIENCE_S, User, nodes_are_clean, sections, shell, user_of_new_cluster
from support.live_migration import DENIED_PORT, OLD, SOURCE_PORT
from support.load_balancer import holders
from support.multus_pods import create_pods, ping, running
from support.supplied import supplied
from weaveipam.config.cluster_facts import EXCLUDED

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

CHECK = "kubectl weaveipam check --all"
PREFLIGHT = "kubectl weaveipam preflight services secondary-networks --image registry.example.org/weaveipam"
SERVICES = {
    "192.0.2.200": ("layer2", "Cluster"),
    "192.0.2.201": ("layer2", "Local"),
    "192.0.2.202": ("local", "Cluster"),
    "192.0.2.203": ("local", "Local"),
}
"""The pool's mode and the `externalTrafficPolicy` of each Service, by address."""
REMOTE_ADDRESS = "203.0.113.200"
STORAGE = "198.51.100.0/24"
LAN_POLICY = f"""
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: lan}}
spec:
  podSelector: {{}}
  ingress: [{{from: [{{ipBlock: {{cidr: 192.0.2.0/24}}}}], ports: [{{port: 80}}, {{port: {SOURCE_PORT}}}]}}]
"""
"""Admits the outside client, and the nodes that masquerade it."""


def test_services_and_secondary_networks_work_beside_calico(tmp_path: Path) -> None:
    """Both features work, and Calico keeps its traffic, policies, files and addresses until the uninstall."""
    calico = Calico(autodetection="first-found", behind_multus=True)
    for name in add_on.MULTUS_BINARIES:
        supplied(name)
    with user_of_new_cluster("calico-add-on", 2, tmp_path) as user:
        prepare(user, calico)
        addresses = calico_addresses(user)

        with calico_undisturbed(user):
            install(user)
            for address, (mode, policy) in SERVICES.items():
                expose(user, address, mode, policy)
            assert_services(user)
            assert_secondary_network(user)
            user.repeat(CHECK)
            user.run("kubectl weaveipam check --network")
        assert_policy_applies_to_clients(user)
        fail_over(user, calico)
        assert_autodetection_is_safe(user)
        assert addresses == calico_addresses(user)

        with calico_undisturbed(user):
            clean, _, delete = sections()["Uninstall"]
            user.run(clean + delete)
        nodes_are_clean(user)
        assert not any("-lb0" in shell(node, "ip link") for node in user.nodes)
        assert not any(holders(user.cluster, user.nodes, address) for address in SERVICES)
        assert addresses == calico_addresses(user)
        live_migration.add_pod(user, "last", user.nodes[0])
        live_migration.assert_traffic(
            user, [OLD, OLD], [OLD], enforced=False, old_enforced=True, as_node=True
        )


def prepare(user: User, calico: Calico) -> None:
    """Starts Calico and Multus, and a web server on each node whose sandbox Multus has set up."""
    live_migration.prepare(user, calico)
    add_on.install_multus(user)
    user.apply(LAN_POLICY)
    user.run("kubectl delete pod --all")
    user.pods()
    live_migration.assert_traffic(user, [OLD], [OLD], enforced=False, old_enforced=True, as_node=True)


def calico_addresses(user: User) -> str:
    """Calico's node and tunnel addresses, its IP pools, and the block of each node."""
    return user.run(r"""
        kubectl get nodes -o 'jsonpath={..annotations.projectcalico\.org/IPv4Address}'
        kubectl get nodes -o 'jsonpath={..annotations.projectcalico\.org/IPv4VXLANTunnelAddr}'
        kubectl get ippools,blockaffinities -o 'jsonpath={.items[*].spec}'
    """)


def foreign_state(user: User) -> set[tuple[str, str]]:
    """The nodes' CNI files, routes, rules, addresses and sysctls, except those that weaveipam adds."""
    ours = re.compile(r"^/opt/cni/bin/weaveipam |WEAVEIPAM|(kube|dummy)-lb0")
    service_address = re.compile(rf"({'|'.join(SERVICES)})/\d+ (metric \d+ )?")
    return {
        (node.name, service_address.sub("", line))
        for node in user.nodes
        for line in add_on.network_state(node)
        if not ours.search(line)
    }


def web_namespaces(user: User) -> dict[str, Path]:
    """The network namespace of the web server on each running node, by node name."""
    nodes = {node.name: node for node in user.nodes}
    pods = [pod for pod in observe.pods(user.cluster) if pod.name.startswith("default/pods-")]
    return {pod.node: observe.network_namespace(nodes[pod.node], pod) for pod in pods if pod.node in nodes}


@contextmanager
def calico_undisturbed(user: User) -> Iterator[None]:
    """Checks that a `with` block loses no ping, and changes neither policy enforcement nor Calico's state."""
    before, addresses, namespaces = foreign_state(user), user.pods(), web_namespaces(user)
    client, server = namespaces["node-1"], addresses["node-2"]

    def probe_policy() -> None:
        assert probes.fetch(client, server, 80, 10) is None
        # Without the policy, the pod would refuse the connection immediately.
        assert "timed out" == probes.fetch(client, server, DENIED_PORT, 0.5)

    with (
        disruption_check.pinging(user.cluster, observe.pods(user.cluster), print),
        repeating(probe_policy, pause_s=0),
    ):
        yield
    assert addresses == user.pods()
    wait_until(lambda: before ^ foreign_state(user), accept=lambda changed: not changed)


def install(user: User) -> None:
    """Runs the manual's Helm command, which is equivalent to the one that `preflight` prints."""
    (commands,) = sections()["Install beside another pod network"]
    assert "Calico" in user.run(f"{PREFLIGHT} 2>&1")
    printed, documented = user.run(PREFLIGHT), commands.partition("\nkubectl")[0]
    assert len({user.run(it.replace("install", "template", 1)) for it in (printed, documented)}) == 1
    user.run(commands)
    user.repeat(CHECK)


def expose(user: User, address: str, mode: str, policy: str) -> None:
    """Creates a pool with one address, and a LoadBalancer Service of the web servers that uses the pool."""
    name = f"{mode}-{policy.lower()}"
    user.apply(f"""
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {{name: {name}}}
spec: {{ranges: [{address}], services: {mode}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, annotations: {{weaveipam.io/pools: {name}}}}}
spec:
  type: LoadBalancer
  externalTrafficPolicy: {policy}
  selector: {{app: pods}}
  ports: [{{name: http, port: 80}}, {{name: source, port: {SOURCE_PORT}}}]
""")


def announcer(user: User, address: str) -> Node:
    """Waits until exactly one running node announces an address, and returns that node."""
    found = partial(holders, user.cluster, user.nodes, address)
    return wait_until(found, accept=lambda nodes: len(nodes) == 1, timeout_s=PATIENCE_S)[0]


def sample_connections(user: User, address: str) -> set[tuple[str, str]]:
    """Connects from outside 20 times. Returns the node of each accepting pod, with the source that it saw."""
    connect = partial(socket.create_connection, (address, SOURCE_PORT), 3)
    listen = partial(socket.create_server, ("", SOURCE_PORT))
    seen = set()
    with ExitStack() as stack:
        nodes = {
            stack.enter_context(in_network(namespace, listen)): name
            for name, namespace in web_namespaces(user).items()
        }
        for _ in range(20):
            with in_network(user.cluster.network.control, connect):
                (listener,), _, _ = select.select([*nodes], [], [], 10)
                connection, (source, _) = listener.accept()
                connection.close()
            seen.add((nodes[listener], source))
    return seen


def assert_services(user: User) -> None:
    """With `Cluster`, all pods serve an outside client. With `Local`, the announcer's pod sees its IP."""

    def find_differences(address: str, policy: str) -> set[tuple[str, str]]:
        node = announcer(user, address)  # the address can return to its home between two attempts
        expected = {(node.name, str(CONTROL_ADDRESS))}
        if policy == "Cluster":
            expected = {(each.name, str(node.address)) for each in user.nodes}
        return expected ^ sample_connections(user, address)

    for address, (_, policy) in SERVICES.items():
        # kube-proxy needs a moment for a new endpoint, and keeps that of a lost node until it is NotReady.
        differences = partial(find_differences, address, policy)
        wait_until(differences, accept=lambda it: not it, ignoring=OSError, timeout_s=PATIENCE_S)
        assert probes.fetch(user.cluster.network.control, address, 80, 10) is None


def assert_secondary_network(user: User) -> None:
    """Pods on both nodes reach each other on Calico's eth0 and on net1, whose addresses are then released."""
    names = "storage-1", "storage-2"
    workload.apply(user.cluster, [add_on.nad("storage", {"type": "weaveipam", "range": STORAGE})])
    create_pods(user, "storage", *names)
    user.run(f"kubectl wait --for=condition=Ready pod {' '.join(names)} --timeout=4m")
    for name, peer, node in zip(names, reversed(names), reversed(user.nodes), strict=True):
        primary, (secondary,) = observe.address_of(user.cluster, peer), running(user)[peer]
        interfaces = user.run(f"kubectl exec {peer} -- ip -4 -o address show scope global")
        assert [("eth0", primary), ("net1", secondary)] == re.findall(r"(\w+) +inet ([\d.]+)", interfaces)
        assert primary.startswith(OLD)
        assert ip_address(secondary) in ip_network(STORAGE)
        assert [secondary] == [*observe.pod_allocations(node)]
        ping(user, name, [primary, secondary])
    user.repeat(CHECK)
    user.run(f"kubectl delete pod {' '.join(names)}")
    wait_until(lambda: not any(observe.pod_allocations(node) for node in user.nodes))


def assert_policy_applies_to_clients(user: User) -> None:
    """Calico denies the outside client of a `Local` Service, unless a NetworkPolicy admits that client."""
    user.run("kubectl delete networkpolicy lan")
    for address, (_, policy) in SERVICES.items():
        if policy == "Local":
            wait_until(partial(probes.fetch, user.cluster.network.control, address, 80, 3))
    user.apply(LAN_POLICY)
    assert_services(user)


def fail_over(user: User, calico: Calico) -> None:
    """Cuts the power of the node that announces all Services, and boots it after they have moved."""
    survivor, lost = user.nodes
    user.run(f"kubectl label node {survivor.name} {EXCLUDED}=true")
    wait_until(lambda: all(announcer(user, address).name == lost.name for address in SERVICES))
    assert_services(user)
    user.run(f"kubectl label node {survivor.name} {EXCLUDED}-")
    before = user.pods()[lost.name]

    lost.halt()
    assert_services(user)

    lost.boot()
    calico.boot(lost)
    lost.start_kubelet()
    live_migration.restart_proxy(user, lost)
    wait_until(lambda: user.pods()[lost.name] != before, timeout_s=PATIENCE_S)
    assert_services(user)
    user.repeat(CHECK)


def assert_autodetection_is_safe(user: User) -> None:
    """`first-found` takes no `local` or `remote` address, and the manual's setting allows `kube-lb0`."""
    rollout = "kubectl -n kube-system rollout status daemonset/calico-node --timeout=5m"
    before = calico_addresses(user)

    def wait_for_remote_address(device: str) -> None:
        for node in user.nodes:
            user.repeat(f"node {node.number} ip -oneline address show to {REMOTE_ADDRESS} | grep -w {device}")

    expose(user, REMOTE_ADDRESS, "remote", "Cluster")
    wait_for_remote_address("dummy-lb0")
    user.run(f"kubectl -n kube-system rollout restart daemonset/calico-node; {rollout}")  # detects again
    assert before == calico_addresses(user)
    assert_services(user)
    user.repeat(CHECK)

    use_node_ip, _ = sections(ROOT / "docs" / "services" / "local.md")["Run beside Calico"]
    user.run(use_node_ip + rollout)
    wait_for_remote_address("kube-lb0")
    user.repeat(CHECK)
    user.run("kubectl delete service remote-cluster")
    wait_until(lambda: not any(REMOTE_ADDRESS in shell(node, "ip address") for node in user.nodes))
