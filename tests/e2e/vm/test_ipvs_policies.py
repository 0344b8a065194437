"""
No Service bypasses a NetworkPolicy with a real kube-proxy in IPVS mode.

IPVS takes a Service's packets from the input hook and sends them through the output hook, so they never pass
the forward hook. The machine and node-1 form a dual-stack pod network, and only the machine runs kube-proxy.
Every pod has a server that sends its name, and a NodePort Service of that name.
"""

from __future__ import annotations

import json
import shlex
import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from cni.conflists import MAIN_PROGRAM, Example, NetworkKind
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.conflist import Attachment, addresses_of, call_plugin
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_cluster import serve
from simulations.testbeds.hosts.routed_cluster import POD_MTU
from simulations.testbeds.hosts.segments import bridge_of
from simulations.testbeds.vm.machine import NAME, VirtualMachine
from simulations.testbeds.waiting import wait_until
from support.kubernetes_page import ROOT
from support.virtual_machine import ADDRESS, ADDRESS_V6, configure
from support.virtual_node import MARKS, create_node, start_node
from weaveipam.kube.client import PODS, Client, Kind, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES

pytestmark = MARKS

PEER, NAMESPACE = "node-1", "default"
SERVICE_PORT, POD_PORT = 80, 8080
"""They differ, so a policy's port matches only after IPVS has translated the destination."""
CALL_S, PATIENCE_S = 5, 400
NODES = {"server": NAME, "friend": NAME, "stranger": NAME, "caged": NAME, "far": PEER, "forbidden": PEER}
"""The node of each pod."""
CLIENT, ROUTER = "client", "router"
"""Two hosts outside the cluster."""
POLICIES = Kind("networkpolicies", "networking.k8s.io")


def select(*pods: str) -> Object:
    """A selector for the pods with these names."""
    return {"matchExpressions": [{"key": "app", "operator": "In", "values": pods}]}


SPECS = {
    "server": {
        "ingress": [
            {
                "from": [
                    {"podSelector": select("friend", "caged")},
                    *({"ipBlock": {"cidr": cidr}} for cidr in ("172.30.0.100/32", "fd30::100/128")),
                ],
                "ports": [{"port": POD_PORT}],
            }
        ]
    },
    "caged": {"egress": [{"to": [{"podSelector": select("friend", "far")}], "ports": [{"port": POD_PORT}]}]},
}
"""The rules of the pods that are isolated. Each is isolated in both directions."""
VERDICTS = {
    ("friend", "server"): True,
    ("stranger", "server"): False,
    (CLIENT, "server"): True,
    (ROUTER, "server"): False,
    (NAME, "server"): True,
    ("server", "server"): True,
    ("server", "friend"): False,
    ("caged", "caged"): True,
    ("caged", "friend"): True,
    ("caged", "far"): True,
    ("caged", "server"): False,
    ("caged", "stranger"): False,
    ("caged", "forbidden"): False,
    ("stranger", "forbidden"): True,
}
"""Whether the policies let a source call a pod's Service. `NAME` is the machine itself."""


class Call(NamedTuple):
    """A connection to one address of a pod's Service."""

    source: str
    pod: str
    address: str
    port: int


@pytest.fixture(scope="module")
def cluster(api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnnouncingCluster]:
    """A cluster that enforces policies, but has none. An emulated daemon needs the timing preset `wan`."""
    directory = tmp_path_factory.mktemp("nodes")
    with AnnouncingCluster(directory, api_server.kubeconfig, 1, "wan", ["--mode=vxlan"]) as made:
        daemon = made.daemons[PEER]
        daemon.plan = replace(daemon.plan, pools=("pods=10.32.0.0/16,fd00:32::/64",))
        made.allow(ROOT / "deploy/presets/network-policy/rbac.yaml")
        made.administer(create_node)
        made.start(PEER)
        yield made


@pytest.fixture(scope="module")
def machine(
    api_server: ApiServer, cluster: AnnouncingCluster, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[VirtualMachine]:
    """A node of the pod network, without pods."""
    peer = cluster.daemons[PEER]
    with VirtualMachine(cluster.lab, [bridge_of(0)], tmp_path_factory.mktemp("vm")) as made:
        configure(made, "eth0", peer)
        start_node(made, api_server, peer, "WEAVEIPAM_ROUTES_MODE=vxlan")
        made.run("weaveipam cni install --network veth --no-conflist")
        made.repeat("""grep '"ready":.true' /run/weaveipam/routes.json""")
        yield made


@pytest.fixture(scope="module")
def calls(machine: VirtualMachine, cluster: AnnouncingCluster, program: Path) -> Iterator[list[Call]]:
    """Starts the pods, and yields the calls of `VERDICTS`, to the cluster IPs and node ports."""
    (plugin := cluster.directory / MAIN_PROGRAM).symlink_to(program)
    services = {}
    with ExitStack() as stack:
        for pod, node in NODES.items():
            cluster.administer(partial(create_pod, pod=pod))
            addresses = (
                start_local(machine, pod) if node == NAME else start_remote(stack, cluster, plugin, pod)
            )
            services[pod] = cluster.administer(partial(expose, pod=pod, addresses=addresses))["spec"]
        found = []
        for source, pod in VERDICTS:
            node_port = services[pod]["ports"][0]["nodePort"]
            found += [Call(source, pod, address, node_port) for address in (ADDRESS, ADDRESS_V6)]
            if source not in {CLIENT, ROUTER}:
                found += [Call(source, pod, address, SERVICE_PORT) for address in services[pod]["clusterIPs"]]
        yield found


async def create_pod(client: Client, pod: str) -> None:
    """Schedules a pod."""
    spec = {"nodeName": NODES[pod], "containers": [{"name": "pod", "image": "pod"}]}
    await client.create(PODS, {"metadata": {"name": pod, "labels": {"app": pod}}, "spec": spec}, NAMESPACE)


async def expose(client: Client, pod: str, addresses: tuple[str, ...]) -> Object:
    """Reports a pod's addresses, and returns a new Service that has them as its endpoints."""
    status = {"phase": "Running", "podIP": addresses[0], "podIPs": [{"ip": ip} for ip in addresses]}
    await client.patch(PODS, pod, {"status": status}, NAMESPACE, part="status")
    for family, address in zip(("IPv4", "IPv6"), addresses, strict=True):
        endpoints = {
            "metadata": {"name": f"{pod}-{family.lower()}", "labels": {"kubernetes.io/service-name": pod}},
            "addressType": family,
            "ports": [{"port": POD_PORT}],
            "endpoints": [{"addresses": [address], "nodeName": NODES[pod]}],
        }
        await client.create(SLICES[0], endpoints, NAMESPACE)
    spec = {"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "ports": [{"port": SERVICE_PORT}]}
    return await client.create(SERVICES, {"metadata": {"name": pod}, "spec": spec}, NAMESPACE)


async def create_policies(client: Client) -> None:
    """Isolates the pods of `SPECS`."""
    for pod, rules in SPECS.items():
        spec = {"podSelector": select(pod), "policyTypes": ["Ingress", "Egress"], **rules}
        await client.create(POLICIES, {"metadata": {"name": pod}, "spec": spec}, NAMESPACE)


def plugin_config(cni_socket: Path) -> Object:
    """The configuration that a runtime passes to the plugin."""
    conflist = Example(cni_socket, network=NetworkKind.VETH, mtu=POD_MTU - 20).document()
    (plugin,) = conflist.pop("plugins")
    return {**conflist, **plugin}


def cni_args(pod: str) -> str:
    """The `CNI_ARGS` that identify a pod."""
    return f"IgnoreUnknown=1;K8S_POD_NAMESPACE={NAMESPACE};K8S_POD_NAME={pod}"


def start_local(machine: VirtualMachine, pod: str) -> tuple[str, ...]:
    """Starts a pod on the machine, and returns its addresses."""
    config = shlex.quote(json.dumps(plugin_config(Path("/run/weaveipam/cni.sock"))))
    result = machine.run(
        f"ip netns add {pod}; systemd-run ip netns exec {pod} busybox nc -ll -p {POD_PORT} -e echo -n {pod}\n"
        f"CNI_COMMAND=ADD CNI_CONTAINERID={pod} CNI_NETNS=/run/netns/{pod} CNI_IFNAME=eth0 "
        f"CNI_ARGS='{cni_args(pod)}' CNI_PATH=/opt/cni/bin /opt/cni/bin/{MAIN_PROGRAM} <<< {config}"
    )
    return addresses_of(json.loads(result))


def start_remote(stack: ExitStack, cluster: AnnouncingCluster, plugin: Path, pod: str) -> tuple[str, ...]:
    """Starts a pod on the other node, and returns its addresses."""
    daemon, attachment = cluster.daemons[PEER], Attachment(pod, cluster.lab.add_pod(), args=cni_args(pod))
    add = partial(call_plugin, plugin, "ADD", attachment, plugin_config(daemon.cni_socket), [plugin.parent])
    result = within(daemon.plan.place.namespace, add)
    serve(stack, Path(attachment.netns).name, ("::", POD_PORT), lambda it: it.sendall(pod.encode()))
    return addresses_of(result)


def call_from_outside(cluster: AnnouncingCluster, call: Call) -> str:
    """The response to a call from a host outside the cluster, which is empty if the call fails."""
    namespace = cluster.lab.switch if call.source == ROUTER else cluster.lab.place(CLIENT).namespace
    try:
        with within(
            namespace, partial(socket.create_connection, (call.address, call.port), CALL_S)
        ) as opened:
            return opened.recv(100).decode()
    except OSError:
        return ""


def find_passing(machine: VirtualMachine, cluster: AnnouncingCluster, calls: list[Call]) -> set[Call]:
    """Makes all calls, and returns those to which the Service's pod has responded."""
    outside = [call for call in calls if call.source in {CLIENT, ROUTER}]
    with ThreadPoolExecutor(len(outside)) as executor:
        responses = dict(
            zip(outside, executor.map(partial(call_from_outside, cluster), outside), strict=True)
        )
    script = ""
    for index, call in enumerate(calls):
        if call not in outside:
            enter = "" if call.source == NAME else f"ip netns exec {call.source}"
            script += f"echo {index}=$({enter} busybox nc -w {CALL_S} {call.address} {call.port}) &\n"
    for line in machine.run(f"{script}wait").splitlines():
        number, _, response = line.partition("=")
        responses[calls[int(number)]] = response
    assert responses.keys() == set(calls)
    return {call for call, response in responses.items() if response == call.pod}


def wait_for_verdicts(
    machine: VirtualMachine,
    cluster: AnnouncingCluster,
    calls: list[Call],
    verdicts: Mapping[tuple[str, str], bool],
) -> None:
    """Waits until exactly the allowed calls pass, all in one attempt."""
    allowed = {call for call in calls if verdicts[call.source, call.pod]}

    def find_wrong() -> dict[str, list[Call]]:
        passing = find_passing(machine, cluster, calls)
        return {"bypassing": sorted(passing - allowed), "blocked": sorted(allowed - passing)}

    wait_until(
        find_wrong, "all verdicts are right", accept=lambda it: not any(it.values()), timeout_s=PATIENCE_S
    )


def test_services_follow_the_policies(
    machine: VirtualMachine, cluster: AnnouncingCluster, calls: list[Call]
) -> None:
    """All calls pass without policies, and with them only the allowed ones, hairpin and the node's own."""
    wait_for_verdicts(machine, cluster, calls, dict.fromkeys(VERDICTS, True))

    cluster.administer(create_policies)

    wait_for_verdicts(machine, cluster, calls, VERDICTS)
