"""An add-on install on real kubelets, whose pod network is the `bridge` plugin with host-local."""

from __future__ import annotations

import json
import re
import socket
import time
from collections.abc import Iterator
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.responding import read_responding
from simulations.testbeds.kubernetes import disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support.add_on import NAD_CRD, configure_pod_network, nad, network_state
from support.chart import needs_helm
from support.kubernetes_page import WEAVEIPAM, User, nodes_are_clean, sections, shell, user_of_new_cluster
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.routing.firewall.expiry import EXPIRY_S

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("kubernetes_machine"),
]

SERVICE_ADDRESS = "192.0.2.200"
FIRST, LAST = "198.51.100.30", "198.51.100.70"
NAD = nad(
    "storage", {"type": "weaveipam", "range": "198.51.100.0/24", "range_start": FIRST, "range_end": LAST}
)
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "allow-all", "namespace": "default"},
    "spec": {"podSelector": {}, "ingress": [{}]},
}
LOCAL_POOL = ",".join(
    f"services.pools[0].{value}" for value in ("name=lan", "services=local", f"ranges[0]={SERVICE_ADDRESS}")
)
UPGRADE = "helm upgrade weaveipam deploy/helm/weaveipam -n kube-system --reset-then-reuse-values"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes without a pod network."""
    with user_of_new_cluster("add-on", 2, tmp_path) as user:
        yield user


def start_pod_network(user: User, node: Node) -> None:
    """Configures the other pod network on a node, and starts a web server pod named after the node."""
    configure_pod_network(user, node)
    pod = workload.idle_pod(node.name, node.name)
    pod["metadata"]["labels"] = {"app": "web"}
    pod["spec"]["containers"][0]["command"] = ["sh", "-c", "echo hello > index.html; exec httpd -f"]
    workload.apply(user.cluster, [pod])
    user.run(f"kubectl wait --for=condition=Ready pod/{node.name} --timeout=4m")


def call_macvlan(user: User, node: Node, command: str) -> Any:
    """Calls the plugin for the interface `net1` of the node's pod, as Multus does. Returns the result."""
    cached = json.loads(shell(node, "cat /var/lib/cni/results/other-*-eth0"))
    (netns,) = (link["sandbox"] for link in cached["result"]["interfaces"] if link.get("sandbox"))
    arguments = ";".join(map("=".join, cached["cniArgs"]))
    config = user.run("kubectl get network-attachment-definitions storage -o jsonpath={.spec.config}")
    script = (
        f"CNI_COMMAND={command} CNI_CONTAINERID={cached['containerId']} CNI_NETNS={netns} CNI_IFNAME=net1 "
        f"CNI_ARGS='{arguments}' CNI_PATH=/opt/cni/bin /opt/cni/bin/macvlan"
    )
    return json.loads(shell(node, script, config) or "null")


def attach(user: User, node: Node) -> str:
    """Adds the secondary interface to the node's pod, and returns its address."""
    (assigned,) = call_macvlan(user, node, "ADD")["ips"]
    address: str = assigned["address"].removesuffix("/24")
    assert IPv4Address(FIRST) <= IPv4Address(address) <= IPv4Address(LAST)
    return address


def wait_for_service(user: User) -> None:
    """Waits until a client outside the cluster reaches the Service."""
    wait_until(lambda: probes.fetch(user.cluster.network.control, SERVICE_ADDRESS, 80, 2) is None)


def install(user: User) -> None:
    """Installs weaveipam without any pool, and then adds a Service and a secondary network."""
    workload.apply(user.cluster, [NAD_CRD, POLICY])
    (commands,) = sections()["Install beside another pod network"]
    user.run(commands.replace(" --set ", " --set controller.grace=5s --set ", 1))
    assert json.loads(user.run(f"{WEAVEIPAM} status -o json"))["sealed"]
    user.repeat(f"{WEAVEIPAM} check --all")
    assert "" == user.run("kubectl get weavepools -o name")

    workload.apply(user.cluster, [NAD])
    user.repeat(f"kubectl get weavepools | grep {FIRST}")
    pools = [{"name": "lan", "ranges": [f"{SERVICE_ADDRESS}-192.0.2.219"], "services": "layer2"}]
    user.run(f"{UPGRADE} --set-json 'services.pools={json.dumps(pools)}'")
    user.run("kubectl create service loadbalancer web --tcp=80")
    wait_for_service(user)


def add_and_lose_a_node(user: User, taken: set[str]) -> None:
    """A new node waits for its own pod network. After its loss, the others get its addresses."""
    node = user.cluster.add()
    daemon = f"pod -l app.kubernetes.io/name=weaveipam --field-selector spec.nodeName={node.name}"
    user.repeat(f"kubectl -n kube-system wait --for=condition=Ready {daemon}")
    assert "" == shell(node, "ls -A /etc/cni/net.d")
    start_pod_network(user, node)
    address = attach(user, node)
    assert address not in taken
    user.run(f"kubectl exec node-1 -- ping -c1 -W5 {address}")

    user.run(f"kubectl label node node-1 node-2 {EXCLUDED}=true")  # moves the Service to the new node
    wait_until(lambda: in_network(user.cluster.network.node(node.number), read_responding))
    node.halt()
    user.run(f"kubectl delete node {node.name}; kubectl label node node-1 node-2 {EXCLUDED}-")
    user.run(f"kubectl delete --force pod/{node.name}; kubectl -n kube-system delete --force {daemon}")
    wait_for_service(user)
    wait_until(lambda: node.name not in {run["owner"] for run in observe.ask(user.nodes[0], "/v1/ring")})
    user.repeat(f"{WEAVEIPAM} check --all")


def test_the_other_pod_network_is_untouched(user: User) -> None:
    """
    The other pod network is untouched from install to uninstall.

    It keeps its files, routes, rules and node conditions, and loses no ping.
    """
    nodes = user.nodes
    for node in nodes:
        start_pod_network(user, node)
    before = [network_state(node) for node in nodes]

    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        install(user)
        first, second = (attach(user, node) for node in nodes)
        assert first != second
        user.run(f"kubectl exec node-1 -- ping -c1 -W5 {second}")
        user.run(f"{WEAVEIPAM} check --network")
        add_and_lose_a_node(user, {first, second})

        ours = re.compile(r"^/opt/cni/bin/weaveipam |WEAVEIPAM-MOVED")
        assert before == [{line for line in network_state(node) if not ours.search(line)} for node in nodes]
        assert "NetworkUnavailable" not in user.run("kubectl get nodes -o json")
        assert "NotEnforced" not in user.run("kubectl get events")
        everything = "-l weaveipam.io/install-mode=add-on --all-containers --tail=-1"
        assert "forbidden" not in user.run(f"kubectl -n kube-system logs {everything}").lower()

        for node in nodes:
            call_macvlan(user, node, "DEL")
            assert {} == observe.pod_allocations(node)
        clean, _, delete = sections()["Uninstall"]
        user.run(clean + delete)

    nodes_are_clean(user)
    assert before == [network_state(node) for node in nodes]
    assert not any(in_network(user.cluster.network.node(node.number), read_responding) for node in nodes)


@pytest.mark.nightly
def test_each_feature_works_alone(user: User) -> None:
    """Services need no CNI binary, secondary networks need no `routes`, and a switch leaves nothing stale."""
    nodes = user.nodes
    for node in nodes:
        start_pod_network(user, node)
    workload.apply(user.cluster, [NAD_CRD])
    (commands,) = sections()["Install beside another pod network"]
    user.run(commands.replace("secondaryNetworks.enabled=true", LOCAL_POOL))
    user.run("kubectl create service loadbalancer web --tcp=80")
    wait_for_service(user)
    user.repeat(f"{WEAVEIPAM} check --all")
    assert not any("weaveipam" in shell(node, "ls /opt/cni/bin") for node in nodes)

    switch = "--set services.enabled=false,secondaryNetworks.enabled=true --set-json 'services.pools=[]'"
    rollout = commands.splitlines()[-1]
    user.run(f"{UPGRADE} {switch}; {rollout}")
    leftovers = re.compile(f"inet {SERVICE_ADDRESS}|WEAVEIPAM")
    wait_until(lambda: not any(leftovers.search(shell(node, "ip address; iptables-save")) for node in nodes))
    user.run(f"{UPGRADE}; {rollout}")

    shell(nodes[0], "rm /opt/cni/bin/weaveipam")
    wait_until(lambda: "weaveipam" in shell(nodes[0], "ls /opt/cni/bin"))
    workload.apply(user.cluster, [NAD])
    user.repeat(f"kubectl get weavepools | grep {FIRST}")
    _, second = (attach(user, node) for node in nodes)
    user.run(f"kubectl exec node-1 -- ping -c1 -W5 {second}")
    user.run("kubectl delete service web")  # or `check` reports that no node announces it
    user.repeat(f"{WEAVEIPAM} check --network")


@pytest.mark.nightly
def test_the_port_filter_survives_a_rollout_but_not_an_uninstall(user: User) -> None:
    """A stuck rollout keeps the host's ports closed, and a plain `helm uninstall` opens them."""
    node = user.nodes[0]
    for each in user.nodes:
        start_pod_network(user, each)
    (commands,) = sections()["Install beside another pod network"]
    user.run(commands.replace("secondaryNetworks.enabled=true", LOCAL_POOL))
    user.run("kubectl create service loadbalancer web --tcp=80")
    wait_for_service(user)
    # kube-proxy's IPVS mode would give the node the address.
    shell(node, f"ip link add kube-ipvs0 type bridge; ip address add {SERVICE_ADDRESS} dev kube-ipvs0")
    outside = user.cluster.network.control

    def reaches_host() -> bool:
        user.run(f"nsenter --net={outside} ip neighbour flush to {SERVICE_ADDRESS}")
        try:
            in_network(outside, lambda: socket.create_connection((SERVICE_ADDRESS, 9), 2)).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return True

    patch = "kubectl -n kube-system patch ds weaveipam -p 'spec: {template: {spec: {nodeSelector: {x: %s}}}}'"
    user.run(patch % "stuck")
    user.repeat('test -z "$(kubectl -n kube-system get pods -l app.kubernetes.io/name=weaveipam -o name)"')
    time.sleep(EXPIRY_S + 5)
    assert not reaches_host()

    user.run(f"{patch % 'null'}; {commands.splitlines()[-1]}")
    user.run("helm uninstall weaveipam -n kube-system")
    wait_until(reaches_host, timeout_s=3 * EXPIRY_S, pause_s=2)
