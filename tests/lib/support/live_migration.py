"""Follows docs/migration/live.md on two real kubelets, and checks the traffic at every step."""

from __future__ import annotations

import json
import re
import select
import socket
from abc import ABC, abstractmethod
from contextlib import ExitStack, nullcontext
from functools import partial
from ipaddress import ip_address, ip_network
from itertools import permutations
from pathlib import Path

import yaml

from simulations.testbeds.kubernetes import disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.node import PROXY, Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support.chart import ROOT
from support.kubernetes_page import PATIENCE_S, PODS, User, sections, shell

OLD = "10.244."
OLD_RANGE = f"{OLD}0.0/16"
NEW = "10.245."
GUIDE = ROOT / "docs" / "migration" / "live.md"
STEPS = sections(GUIDE)
WEB_SERVERS = PODS.replace('[sleep, "9999"]', '[sh, -c, "echo hello > index.html; exec httpd -f"]')
SOURCE_PORT, DENIED_PORT = 81, 82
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
POLICY = f"""
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: pods}}
spec:
  podSelector: {{}}
  ingress: [{{from: [{{podSelector: {{}}}}], ports: [{{port: 80}}, {{port: {SOURCE_PORT}}}]}}]
"""
"""Admits the pods of the namespace `default` to two ports."""


class OldNetwork(ABC):
    """A pod network in `OLD_RANGE`. Node N has the podCIDR 10.244.N.0/24."""

    conflist: str
    """The name of the network's file in /etc/cni/net.d."""
    enforces_policies = False
    """Whether the network enforces NetworkPolicies for its own pods."""
    masquerades_as_node = False
    """Whether masqueraded connections get the node IP, as they do without a bridge or tunnel."""

    def install(self, user: User) -> None:
        """Starts the network on all nodes."""
        for node in user.nodes:
            spec = json.dumps({"spec": {"podCIDR": f"{OLD}{node.number}.0/24"}})
            user.run(f"kubectl patch node {node.name} -p '{spec}'")
            self.boot(node)

    def boot(self, node: Node) -> None:
        """Gives a node a strict firewall and rp_filter, before its kubelet starts."""
        shell(node, "sysctl -qw net.ipv4.conf.all.rp_filter=1; iptables -w -P FORWARD DROP")

    @abstractmethod
    def uninstall(self, user: User) -> None:
        """Removes the network."""


def follow(user: User, section: str, node: Node) -> None:
    """Runs the commands of a section for a node."""
    (commands,) = STEPS[section]
    user.run(f"NODE={node.name}\n{commands}")


def restart_proxy(user: User, node: Node) -> None:
    """Starts kube-proxy with the `clusterCIDR` of its ConfigMap, as kubeadm's DaemonSet would."""
    config = user.run(r"kubectl -n kube-system get configmap kube-proxy -o 'jsonpath={.data.config\.conf}'")
    node.kill(PROXY)
    node.start_proxy(yaml.safe_load(config)["clusterCIDR"])


def reboot(user: User, node: Node, old: OldNetwork) -> None:
    """Reboots a node, which has its routes when it is uncordoned."""
    before, keys = user.pods()[node.name], observe.pod_allocations(node).values()
    node.halt()
    node.boot()
    old.boot(node)
    node.start_kubelet()
    restart_proxy(user, node)
    follow(user, "Reboot or add a node", node)
    assert "proto 87" in shell(node, "ip route")
    wait_until(lambda: user.pods()[node.name] != before, timeout_s=TIMEOUT_S + PATIENCE_S)
    for key in keys:  # a real reboot releases them, but these nodes all keep the machine's boot ID
        observe.ask(node, f"/v1/allocations/{key}", "DELETE")


def add_pod(user: User, name: str, node: Node) -> None:
    """Starts a pod beside that of the DaemonSet."""
    workload.apply(user.cluster, [workload.idle_pod(name, node.name)])
    user.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=4m")


def assert_traffic(
    user: User, *networks: list[str], enforced: bool, old_enforced: bool = False, as_node: bool = False
) -> None:
    """
    The pods of each node are in these networks, and all of them reach each other and the Service.

    The port that the policy denies is closed on the pods of the new network if and only if it is `enforced`.
    With `old_enforced`, it must be closed on the pods of the old network.
    For `as_node`, see `OldNetwork.masquerades_as_node`.
    """
    pods, nodes = observe.pods(user.cluster), {node.name: node for node in user.nodes}
    for name, expected in zip(nodes, networks, strict=True):
        addresses = [pod.address for pod in pods if pod.node == name]
        assert sorted(expected) == sorted(OLD if it.startswith(OLD) else it[: len(NEW)] for it in addresses)
    service = user.run("kubectl get service pods -o jsonpath={.spec.clusterIP}")
    servers = user.pods()
    for node in nodes.values():  # kube-proxy needs a moment for a new endpoint
        for address in servers.values():
            user.repeat(f"node {node.number} iptables-save -t nat | grep -F 'destination {address}:80'")
    namespaces = {pod.address: observe.network_namespace(nodes[pod.node], pod) for pod in pods}
    for client, server in permutations(namespaces, 2):
        if server.startswith(NEW):
            assert_port(namespaces[client], namespaces[server], server, DENIED_PORT, is_open=not enforced)
        elif old_enforced:
            assert_port(namespaces[client], namespaces[server], server, DENIED_PORT, is_open=False)
    for pod in pods:
        namespace = namespaces[pod.address]
        pinged = [other.address for other in pods if not (enforced and other.address.startswith(NEW))]
        assert {} == probes.unreachable(namespace, pinged, 10)
        for address in (*servers.values(), *[service] * 8):
            assert probes.fetch(namespace, address, 80, 10) is None, (pod, address)
    assert_sources(namespaces, service, [str(node.address) for node in user.nodes if as_node])


def assert_port(client: Path, server: Path, address: str, port: int, *, is_open: bool) -> None:
    """A listener in the namespace `server` becomes reachable from `client`, or unreachable."""

    def connects() -> bool:
        with in_network(client, socket.socket) as connection:
            connection.settimeout(3)
            return connection.connect_ex((address, port)) == 0

    with in_network(server, partial(socket.create_server, (address, port), backlog=1024)):
        wait_until(lambda: connects() == is_open)  # a changed policy needs a moment


def assert_sources(namespaces: dict[str, Path], service: str, node_ips: list[str]) -> None:
    """
    Through the Service, servers see the addresses that an enforced policy would need.

    On the same network this is the client pod. Otherwise it is in the guide's `ipBlock` for the pod CIDRs,
    or one of `node_ips`, which the other `ipBlock` admits.
    """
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
            assert source in node_ips or ip_address(source) in ip_network(f"{OLD}0.0/15"), (client, server)
            if server != client and server.startswith(OLD) == client.startswith(OLD):
                assert client == source, server


def conflists(node: Node) -> list[str]:
    """The files in a node's CNI configuration directory, except for the old network's credentials."""
    return [name for name in shell(node, "ls /etc/cni/net.d").split() if not name.endswith("kubeconfig")]


def weave_net_listeners(node: Node) -> list[str]:
    """The local addresses of a node's sockets on Weave Net's ports."""
    sockets = shell(node, "ss -Htuln 'sport >= 6781 and sport <= 6784'")
    return sorted(line.split()[4] for line in sockets.splitlines())


def finding_kinds(node: Node) -> list[str]:
    """The kinds of the problems that `check` reports on a node."""
    return [problem["kind"] for problem in observe.ask(node, "/v1/check")]


def assert_remaining(user: User, text: str) -> None:
    """`check` eventually has no other problem than the pending migration, with these counts."""

    def details() -> list[str]:
        return [problem["detail"] for problem in observe.ask(user.nodes[0], "/v1/check")]

    wait_until(lambda: len(details()) == 1)
    assert f"Still on the old network: {text}" in details()[0]


def prepare(user: User, old: OldNetwork) -> None:
    """Starts the old network, kube-proxy as kubeadm configures it, and a Service with a NetworkPolicy."""
    user.apply(KUBEADM)
    for node in user.nodes:
        restart_proxy(user, node)
    old.install(user)
    user.apply(f"{WEB_SERVERS}---{POLICY}")
    user.run(f"kubectl create service clusterip pods --tcp=80,{SOURCE_PORT}")
    user.pods()


def migrate(user: User, old: OldNetwork, *, enforced: bool) -> None:
    """
    Follows the guide, with the enforcer from the start if `enforced`, and checks the traffic at every step.

    This includes a node with pods of both networks, a rollback, reboots, and Weave Net's ports.
    """
    first, second = user.nodes
    assert_networks = partial(
        assert_traffic,
        user,
        enforced=enforced,
        old_enforced=old.enforces_policies,
        as_node=old.masquerades_as_node,
    )
    values = "ports.gossip=7783,ports.http=7784"
    user.environ["ENFORCE"] = str(enforced).lower()
    listeners = weave_net_listeners(second)

    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        (install,) = STEPS["Install beside the old network"]
        user.run(install.replace(" --set ", f" --set {values} --set ", 1))
        assert [old.conflist] == conflists(second)
        assert listeners == weave_net_listeners(second)
        assert_networks([OLD], [OLD])
        wait_until(lambda: "kube-proxy-masquerades-pods" in finding_kinds(first))
        follow(user, "Configure kube-proxy", first)
        for node in user.nodes:
            restart_proxy(user, node)
            user.repeat(f"node {node.number} iptables-save -t nat | grep -F '! -s {OLD}0.0/15'")
        assert_remaining(user, "2 nodes (node-1, node-2) and 2 pods (default/pods-")

        follow(user, "Switch a node", second)
        add_pod(user, "switched", second)
        assert_networks([OLD], [OLD, NEW])
        assert_remaining(user, "1 node (node-1) and 2 pods")
        user.run("kubectl delete pod switched")

    reboot(user, second, old)
    assert_networks([OLD], [NEW])
    assert_remaining(user, "1 node (node-1) and 1 pod (")

    follow(user, "Roll back a node", second)
    add_pod(user, "rolled-back", second)
    assert_networks([OLD], [OLD, NEW])
    user.run("kubectl delete pod rolled-back")
    reboot(user, second, old)
    assert_networks([OLD], [OLD])

    for node, networks in ((first, ([NEW], [OLD])), (second, ([NEW], [NEW]))):
        follow(user, "Switch a node", node)
        user.run(f"kubectl delete pod -l app=pods --field-selector spec.nodeName={node.name}")
        user.run(f"kubectl uncordon {node.name}")
        user.pods()
        assert_networks(*networks)

    pinging = disruption_check.pinging(user.cluster, observe.pods(user.cluster), print)
    with nullcontext() if enforced else pinging:  # the policy allows no ping
        wait, finish = STEPS["Remove the old network"]
        user.run(wait)
        old.uninstall(user)
        user.run(finish.replace("10-flannel.conflist", old.conflist))
        add_pod(user, "last", first)
        assert_networks([NEW, NEW], [NEW])
    assert ["00-weaveipam.conflist"] == conflists(first)


def add_temporary_rule(user: User) -> None:
    """Adds the guide's ingress rule for the migration to the policy, with the policy's own ports."""
    (text,) = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    policy = yaml.safe_load(POLICY)
    rules = policy["spec"]["ingress"]
    rules += [rule | {"ports": rules[0]["ports"]} for rule in yaml.safe_load(text)]
    workload.apply(user.cluster, [policy])


def remove_temporary_rule(user: User) -> None:
    """Restores the policy, and waits until the enforcer has applied it."""
    user.apply(POLICY)
    first, second = user.nodes
    host, server = user.cluster.network.node(first.number), user.pods()[second.name]
    wait_until(lambda: probes.fetch(host, server, 80, 3))  # the temporary rule admitted every node


def assert_only_selected_clients(user: User) -> None:
    """The policy admits its own namespace and each pod's own node, but no other namespace or node."""
    first, second = user.nodes
    assert_traffic(user, [NEW, NEW], [NEW], enforced=True)
    stranger = workload.idle_pod("stranger", first.name)
    stranger["metadata"]["namespace"] = "kube-public"
    workload.apply(user.cluster, [stranger])
    user.run("kubectl -n kube-public wait --for=condition=Ready pod/stranger --timeout=4m")
    (pod,) = (pod for pod in observe.pods(user.cluster) if pod.name == "kube-public/stranger")
    namespace, servers = observe.network_namespace(first, pod), user.pods()
    service = user.run("kubectl get service pods -o jsonpath={.spec.clusterIP}")
    for address in (*servers.values(), service):
        assert probes.fetch(namespace, address, 80, 3) is not None, address
    assert {*servers.values()} == probes.unreachable(namespace, servers.values(), 3).keys()
    host = user.cluster.network.node(first.number)
    assert probes.fetch(host, servers[first.name], 80, 10) is None
    assert probes.fetch(host, servers[second.name], 80, 3) is not None
    user.run("kubectl -n kube-public delete pod stranger")
