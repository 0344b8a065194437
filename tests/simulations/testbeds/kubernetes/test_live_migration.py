"""The guide docs/migration/live.md works on real kubelets, from a VXLAN network like Flannel's."""

from __future__ import annotations

import json
import os
import select
import shutil
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.kubernetes import disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.layout import node_address
from simulations.testbeds.kubernetes.node import PROXY, Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PODS, WEAVEIPAM, User, sections
from support.management import until
from weaveipam import __version__

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("kubernetes_machine"),
]

OLD, NEW = "10.244.", "10.245."
OLD_RANGE = f"{OLD}0.0/16"
STEPS = sections(ROOT / "docs" / "migration" / "live.md")
WEB_SERVERS = PODS.replace('[sleep, "9999"]', '[sh, -c, "echo hello > index.html; exec httpd -f"]')
SOURCE_PORT = 81
KUBEADM = f"""
apiVersion: v1
kind: ConfigMap
metadata: {{name: kube-proxy, namespace: kube-system}}
data:
  config.conf: |
    clusterCIDR: {OLD_RANGE}
    mode: iptables
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: kube-proxy, namespace: kube-system}}
spec:
  selector: {{matchLabels: {{app: kube-proxy}}}}
  template:
    metadata: {{labels: {{app: kube-proxy}}}}
    spec:
      nodeSelector: {{no-such-label: "true"}}
      containers: [{{name: kube-proxy, image: kube-proxy}}]
"""
"""The objects that the guide changes. The testbed runs kube-proxy itself, so the DaemonSet has no pods."""
DORMANT_POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: pods}
spec:
  podSelector: {}
  ingress: [{from: [{podSelector: {}}]}]
"""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes without a pod network."""
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    remove_leftovers()
    cluster = Cluster(f"migration-{os.getpid()}")
    try:
        cluster.start(2, print)
        cluster.load(f"registry.example.org/weaveipam:{__version__}")
        yield User(cluster, tmp_path)
    finally:
        cluster.stop()


def shell(node: Node, script: str, stdin: str | None = None) -> str:
    """The output of a script on a node, which must succeed."""
    done = node.run(["sh", "-euc", script], text=stdin, timeout_s=60)
    assert 0 == done.returncode, done.stdout + done.stderr
    return done.stdout


def start_old_network(node: Node) -> None:
    """Does what the old DaemonSet does at each start, on a host with a strict firewall and rp_filter."""
    own, other = node.number, 3 - node.number
    subnet, gateway = f"{OLD}{own}.0/24", f"{OLD}{other}.0"
    ipam = {"type": "host-local", "subnet": subnet, "dataDir": "/run/old-network"}
    bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "mtu": 1450, "ipam": ipam}
    script = f"""
        sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=1
        ip link add old.1 address 02:00:00:00:00:0{own} type vxlan id 1 dstport 8472 dev eth0 nolearning
        ip address add {OLD}{own}.0/32 dev old.1
        ip link set old.1 up
        ip neighbour add {gateway} lladdr 02:00:00:00:00:0{other} dev old.1
        bridge fdb add 02:00:00:00:00:0{other} dst {node_address(other)} dev old.1
        ip route add {gateway}/24 via {gateway} dev old.1 onlink
        iptables -w -P FORWARD DROP
        iptables -w -A FORWARD -s {OLD_RANGE} -j ACCEPT
        iptables -w -A FORWARD -d {OLD_RANGE} -j ACCEPT
        iptables -w -t nat -N OLD
        iptables -w -t nat -A OLD -m mark --mark 0x4000/0x4000 -j RETURN
        iptables -w -t nat -A OLD -s {OLD_RANGE} ! -d {OLD_RANGE} -j MASQUERADE
        iptables -w -t nat -A OLD -d {subnet} -j RETURN
        iptables -w -t nat -A OLD ! -s {OLD_RANGE} -d {OLD_RANGE} -j MASQUERADE
        iptables -w -t nat -A POSTROUTING -j OLD
        cat > /etc/cni/net.d/10-flannel.conflist
    """
    shell(node, script, json.dumps({"cniVersion": "1.0.0", "name": "old", "plugins": [bridge]}))


def follow(user: User, section: str, node: Node) -> None:
    """Runs the commands of a section for a node."""
    (commands,) = STEPS[section]
    user.run(f"NODE={node.name}\n{commands}")


def restart_proxy(user: User, node: Node) -> None:
    """Starts kube-proxy with the `clusterCIDR` of its ConfigMap, as kubeadm's DaemonSet would."""
    config = user.run(r"kubectl -n kube-system get configmap kube-proxy -o 'jsonpath={.data.config\.conf}'")
    node.kill(PROXY)
    node.start_proxy(yaml.safe_load(config)["clusterCIDR"])


def reboot(user: User, node: Node) -> None:
    """Reboots and uncordons a node. The old network starts first, and rewrites its conflist."""
    before, keys = user.pods()[node.name], observe.pod_allocations(node).values()
    node.halt()
    node.boot()
    start_old_network(node)
    node.start_kubelet()
    restart_proxy(user, node)
    follow(user, "Reboot or add a node", node)
    assert "proto 87" in shell(node, "ip route")
    until(lambda: user.pods()[node.name] != before)
    for key in keys:  # a real reboot releases them, but these nodes all keep the machine's boot ID
        observe.ask(node, f"/v1/allocations/{key}", "DELETE")


def add_pod(user: User, name: str, node: Node) -> None:
    """Starts a pod beside that of the DaemonSet."""
    workload.apply(user.cluster, [workload.idle_pod(name, node.name)])
    user.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=4m")


def assert_traffic(user: User, *networks: list[str]) -> None:
    """The pods of each node are in these networks, and all of them reach each other and the Service."""
    pods, nodes = observe.pods(user.cluster), {node.name: node for node in user.nodes}
    for name, expected in zip(nodes, networks, strict=True):
        addresses = [pod.address for pod in pods if pod.node == name]
        assert sorted(expected) == sorted(OLD if it.startswith(OLD) else it[: len(NEW)] for it in addresses)
    service = user.run("kubectl get service pods -o jsonpath={.spec.clusterIP}")
    servers = user.pods()
    for node in nodes.values():  # kube-proxy needs a moment for a new endpoint
        for address in servers.values():
            user.repeat(f"node {node.number} iptables-save -t nat | grep -F 'destination {address}:80'")
    for pod in pods:
        namespace = observe.network_namespace(nodes[pod.node], pod)
        assert {} == probes.unreachable(namespace, [other.address for other in pods], 10)
        for address in (*servers.values(), *[service] * 8):
            assert probes.fetch(namespace, address, 80, 10) is None, (pod, address)
    assert_sources(user, service)


def assert_sources(user: User, service: str) -> None:
    """
    Through the Service, servers see the addresses that an enforced policy would need.

    On the same network this is the client pod. Otherwise it is in the guide's `ipBlock` for the pod CIDRs.
    """
    pods, nodes = observe.pods(user.cluster), {node.name: node for node in user.nodes}
    namespaces = {pod.address: observe.network_namespace(nodes[pod.node], pod) for pod in pods}
    with ExitStack() as stack:
        listeners = [
            stack.enter_context(in_network(namespace, partial(socket.create_server, (address, SOURCE_PORT))))
            for address, namespace in namespaces.items()
        ]
        for client in [*namespaces] * 8:
            with in_network(
                namespaces[client], partial(socket.create_connection, (service, SOURCE_PORT), 10)
            ):
                (listener,), _, _ = select.select(listeners, [], [], 10)
                connection, (source, _) = listener.accept()
                connection.close()
            server = listener.getsockname()[0]
            assert ip_address(source) in ip_network(f"{OLD}0.0/15"), (client, server)
            if server != client and server.startswith(OLD) == client.startswith(OLD):
                assert client == source, server


def finding_kinds(node: Node) -> list[str]:
    """The kinds of the problems that `check` reports on a node."""
    return [problem["kind"] for problem in observe.ask(node, "/v1/check")]


def assert_remaining(user: User, text: str) -> None:
    """`check` eventually has no other problem than the pending migration, with these counts."""

    def details() -> list[str]:
        return [problem["detail"] for problem in observe.ask(user.nodes[0], "/v1/check")]

    until(lambda: len(details()) == 1)
    assert f"Still on the old network: {text}" in details()[0]


def test_old_and_new_pods_reach_each_other_at_every_step(user: User) -> None:
    """
    Old and new pods reach each other at every step of the migration.

    This includes a node with pods of both networks, a rollback, reboots, and Weave Net's ports.
    """
    first, second = user.nodes
    for node in user.nodes:
        start_old_network(node)
    user.run("kubectl annotate node --all flannel.alpha.coreos.com/backend-type=vxlan")
    user.run(f"kubectl apply -f - <<'END'\n{WEB_SERVERS}---{KUBEADM}---{DORMANT_POLICY}END")
    user.run(f"kubectl create service clusterip pods --tcp=80,{SOURCE_PORT}")
    for node in user.nodes:
        restart_proxy(user, node)
    user.pods()

    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        (install,) = STEPS["Install beside the old network"]
        user.run(install.replace(" --set ", " --set ports.gossip=7783,ports.http=7784 --set ", 1))
        assert "10-flannel.conflist\n" == shell(second, "ls /etc/cni/net.d")
        assert "" == shell(second, "ss -Htuln 'sport >= 6781 and sport <= 6784'")
        assert_traffic(user, [OLD], [OLD])
        until(lambda: "kube-proxy-masquerades-pods" in finding_kinds(first))
        follow(user, "Configure kube-proxy", first)
        for node in user.nodes:
            restart_proxy(user, node)
            user.repeat(f"node {node.number} iptables-save -t nat | grep -F '! -s {OLD}0.0/15'")
        assert_remaining(user, "2 nodes (node-1, node-2) and 2 pods (default/pods-")

        follow(user, "Switch a node", second)
        add_pod(user, "switched", second)
        assert_traffic(user, [OLD], [OLD, NEW])
        assert_remaining(user, "1 node (node-1) and 2 pods")
        user.run("kubectl delete pod switched")

    reboot(user, second)
    assert_traffic(user, [OLD], [NEW])
    assert_remaining(user, "1 node (node-1) and 1 pod (")

    follow(user, "Roll back a node", second)
    add_pod(user, "rolled-back", second)
    assert_traffic(user, [OLD], [OLD, NEW])
    user.run("kubectl delete pod rolled-back")
    reboot(user, second)
    assert_traffic(user, [OLD], [OLD])

    for node, networks in ((first, ([NEW], [OLD])), (second, ([NEW], [NEW]))):
        follow(user, "Switch a node", node)
        user.run(f"kubectl delete pod -l app=pods --field-selector spec.nodeName={node.name}")
        user.run(f"kubectl uncordon {node.name}")
        user.pods()
        assert_traffic(user, *networks)

    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        wait, finish = STEPS["Remove the old network"]
        user.run(wait)
        for node in user.nodes:
            shell(node, "ip link delete old.1; ip link delete cni0; iptables -w -t nat -F OLD")
        user.run(finish)
        add_pod(user, "last", first)
        assert_traffic(user, [NEW, NEW], [NEW])
    assert "00-weaveipam.conflist\n" == shell(first, "ls /etc/cni/net.d")
    until(lambda: finding_kinds(first) == ["policies-not-enforced"])
    user.run("kubectl delete networkpolicy pods")
    user.repeat(f"{WEAVEIPAM} check --all")
