"""
The network around a cluster that runs Kubernetes's end-to-end tests.

    [client 203.0.113.2]---[router: the control plane's namespace]---[nodes 192.0.2.0/24]

The tests take any address in the nodes' /16 for a node's, so they run in a namespace of their own.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from simulations.testbeds import frr_k8s
from simulations.testbeds.kubernetes.layout import CONTROL_ADDRESS
from simulations.testbeds.kubernetes.network import NAMESPACES
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.programs import program
from support import bgp
from support.kubernetes_page import User, shell
from support.supplied import supplied

_CLIENT = """
ip netns add {client}
ip -n {router} link add client type veth peer name eth0 netns {client}
ip -n {router} address add 203.0.113.1/24 dev client
ip -n {router} link set client up
ip -n {client} address add 203.0.113.2/24 dev eth0
ip -n {client} link set eth0 up
ip -n {client} link set lo up
ip -n {client} route add default via 203.0.113.1
"""
_ROUTER = f"""
router id {CONTROL_ADDRESS};
protocol device {{}}
protocol bfd {{}}
protocol kernel {{ merge paths; ipv4 {{ export all; }}; }}
template bgp node {{
    local as 64500; passive; graceful restart off; password "{frr_k8s.PASSWORD}";
    ipv4 {{ import all; export none; }};
}}
"""


@contextmanager
def outside_client(user: User) -> Iterator[Path]:
    """Yields the network namespace of a client behind the nodes' router."""
    router = user.cluster.layout.network
    client = f"{router}-client"
    try:
        user.run(_CLIENT.format(router=router, client=client))
        yield NAMESPACES / client
    finally:
        subprocess.run([program("ip"), "netns", "delete", client], check=False)


def route_to_pods(user: User, cidr: str) -> None:
    """Lets the API server's proxy reach all pods through the first node, as if it ran on that node."""
    user.cluster.network.route(cidr, 1)
    shell(user.nodes[0], f"iptables -t nat -A POSTROUTING -s {CONTROL_ADDRESS} -d {cidr} -j MASQUERADE")


@contextmanager
def running_frr_k8s(user: User) -> Iterator[None]:
    """Runs FRR-K8s on each node, outside a pod, and BIRD on the router."""
    files, config = supplied("frr-k8s"), user.checkout / "router.conf"
    kubeconfig = user.checkout / "frr-k8s.kubeconfig"  # FRR's own /var/tmp hides the cluster's files
    kubeconfig.write_text(user.run("kubectl config view --raw --flatten"))
    user.run(f"kubectl create namespace {bgp.NAMESPACE}; kubectl create -f {files / 'crd'}")
    user.repeat(f"kubectl -n {bgp.NAMESPACE} get serviceaccount/default")
    for node in user.nodes:
        # FRR-K8s needs a Pod as the owner of its status objects.
        pod = f"frr-k8s-{node.name} --image=docker.io/library/busybox:1"
        user.run(f"kubectl -n {bgp.NAMESPACE} run {pod} --labels=app.kubernetes.io/component=frr-k8s")
        node.launch("frr-k8s", "env", f"KUBECONFIG={kubeconfig}", *frr_k8s.pod_command(files, node.name))
    sessions = (f"protocol bgp from node {{ neighbor {node.address} as 64512; }}\n" for node in user.nodes)
    config.write_text(_ROUTER + "".join(sessions))
    command = [program("bird"), "-f", "-c", str(config), "-s", str(user.checkout / "router.ctl")]
    with in_network(user.cluster.network.control, lambda: subprocess.Popen(command)) as router:
        try:
            yield
        finally:
            router.kill()


def advertise_pool(user: User) -> None:
    """Applies the BGP guide's example, without BFD, whose sessions would not survive the tests' CPU load."""
    objects = bgp.guide_example()
    (router,) = objects["FRRConfiguration"]["spec"]["bgp"]["routers"]
    del router["neighbors"][0]["bfdProfile"]
    user.apply(yaml.safe_dump_all(objects.values()))
    established = f"kubectl -n {bgp.NAMESPACE} get bgpsessionstates | grep -c Established"
    user.repeat(f"test $({established}) = {len(user.nodes)}")
