"""Measures what the enforcer of NetworkPolicies, kube-router, costs a node and the traffic of its pods."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

import yaml

from simulations.bench.bench import Bench, FailedError
from simulations.bench.data_path import READINGS, compare_paths
from simulations.bench.overlays import Endpoint, start_process, wait_for, weaveipam_pods
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_cluster import forward, serve
from simulations.testbeds.hosts.processes import memory_bytes
from simulations.testbeds.installation import MANIFESTS
from simulations.testbeds.third_party import VARIABLE, find_supplied
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, PODS, Client, Kind

TITLE = "NetworkPolicy enforcement"
WITHOUT, IDLE, GUARDED = "no enforcer", "no policy", "a policy"
PODS_PER_NODE = 110

_MANIFEST = MANIFESTS.with_name("presets") / "network-policy" / "kube-router.yaml"
_POLICIES = Kind("networkpolicies", "networking.k8s.io")
_POLICY = {
    "metadata": {"name": "pods"},
    "spec": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]},
}
_NAMESPACE = "default"


def measure(bench: Bench) -> list[Table]:
    """Measures three clusters of two nodes in turn, if kube-router is supplied. Raises FailedError."""
    if not (binary := find_supplied("kube-router")):
        bench.progress(f"skipped: ${VARIABLE} must be set to a directory that contains kube-router")
        return []
    if why := why_unavailable():
        raise FailedError(why)
    with ExitStack() as stack:
        paths: dict[str, list[Endpoint]] = {}
        pids: dict[str, int] = {}
        for number, name in enumerate((WITHOUT, IDLE, GUARDED)):
            bench.progress(f"starting the cluster with {name}")
            (directory := bench.directory / str(number)).mkdir()
            paths[name] = weaveipam_pods(stack, directory)
            if name != WITHOUT:
                pids[name] = _enforce(stack, directory, binary, paths[name], has_policy=name == GUARDED)
        rounds = compare_paths(bench, paths)
        memory = [None, memory_bytes(pids[IDLE]), memory_bytes(pids[GUARDED])]
    rows = [
        Row(
            text=text,
            unit=unit,
            values=[convert(median(costs[name][index] for costs in rounds)) for name in paths],
            more_is_better=unit != "s",
        )
        for index, (text, unit, convert) in enumerate(READINGS)
    ]
    rows.append(Row(text="memory of kube-router", unit="B", values=memory))
    text = (
        "The same traffic without kube-router, with kube-router alone as in a default install, and with a"
        f" policy that admits the pods of the namespace. kube-router has rules for {PODS_PER_NODE} pods on"
        " each node, of which one runs. Every packet passes the rules of all local pods, so the cost is lower"
        " on a node with fewer pods. Memory is RSS."
    )
    return [Table(title=TITLE, text=text, columns=[*paths], rows=rows)]


def _enforce(
    stack: ExitStack, directory: Path, binary: Path, pods: Sequence[Endpoint], *, has_policy: bool
) -> int:
    """Runs kube-router on the pods' nodes until it has set its rules, and returns the PID on the last one."""
    kubeconfig = stack.enter_context(ApiServer(directory)).kubeconfig
    access = from_kubeconfig([kubeconfig])
    port = int(access.server.rpartition(":")[2])

    async def create_objects() -> None:
        async with Client(access) as client:
            for number, pod in enumerate(pods, 1):
                await _create_node(client, number, pod.address)
            if has_policy:
                await client.create(_POLICIES, _POLICY, _NAMESPACE)

    asyncio.run(create_objects())
    for number, pod in enumerate(pods, 1):
        serve(stack, pod.host, ("::", port), partial(forward, port))
        flags = [*_read_shipped_flags(), f"--kubeconfig={kubeconfig}", f"--hostname-override=node-{number}"]
        pid = start_process(stack, pod.host, str(binary), *flags)
        wait_for(partial(_has_rules, pod), "kube-router has set no rules. It needs iptables and ipset")
    client, server = pods
    if _admits(client.host, server) == has_policy:
        raise FailedError("kube-router does not follow the policy for a client on another node")
    return pid


async def _create_node(client: Client, number: int, running: str) -> None:
    """Creates a Node and its Pods, of which the middle one has the address of the running pod."""
    node, host_ip = f"node-{number}", f"172.30.0.{number}"
    status = {"addresses": [{"type": "InternalIP", "address": host_ip}]}
    await client.create(NODES, {"metadata": {"name": node}, "status": status})
    for index in range(PODS_PER_NODE):
        name = f"pod-{number}-{index:03}"
        address = running if index == PODS_PER_NODE // 2 else f"10.33.{number}.{index + 1}"
        spec = {"nodeName": node, "containers": [{"name": "pod", "image": "pod"}]}
        await client.create(PODS, {"metadata": {"name": name}, "spec": spec}, _NAMESPACE)
        running_status = {"phase": "Running", "hostIP": host_ip, "podIP": address}
        await client.patch(PODS, name, {"status": running_status}, _NAMESPACE, part="status")


def _read_shipped_flags() -> list[str]:
    (daemons,) = (item for item in yaml.safe_load_all(_MANIFEST.read_text()) if item["kind"] == "DaemonSet")
    (container,) = daemons["spec"]["template"]["spec"]["containers"]
    return [*container["args"]]


def _has_rules(pod: Endpoint) -> bool:
    command = ["ip", "netns", "exec", pod.host, "iptables-save", "-t", "filter"]
    rules = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return f"-d {pod.address}/32" in rules


def _admits(namespace: str, server: Endpoint) -> bool:
    """Whether a client in this network namespace can connect to a pod."""
    with (
        within(server.namespace, partial(socket.create_server, (server.address, 0))) as listener,
        within(namespace, socket.socket) as connection,
    ):
        connection.settimeout(3)
        return connection.connect_ex(listener.getsockname()) == 0
