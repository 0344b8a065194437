"""Runs weaveipam and MetalLB in turn with the same FRR-K8s, and times their changes at the router."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from simulations.bench.bench import Bench, FailedError
from simulations.bench.load_balancers import POOL, LoadBalancer, MetalLB, Weaveipam
from simulations.bench.results import Row, Table
from simulations.testbeds import frr_k8s, metallb
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.frr_k8s import FrrK8s
from simulations.testbeds.hosts import rollout
from simulations.testbeds.hosts.announcing_cluster import PORT, AnnouncingCluster, create_slice
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.installation import MANIFESTS, apply
from simulations.testbeds.third_party import find_supplied
from simulations.testbeds.waiting import wait_until
from weaveipam.integrations.migration.metallb import read_metallb
from weaveipam.kube import frr
from weaveipam.kube.client import Client
from weaveipam.kube.service_status import SERVICES

NODES, MANY, SINGLES = 3, 500, 5
PAUSE_S, TIMEOUT_S = 5.0, 600.0
_ROUTER = {"myASN": 64512, "peerASN": 64500, "peerAddress": "172.30.0.100", "connectTime": "5s"}
_ROUTER |= {"peerPort": 179, "password": frr_k8s.PASSWORD}
_OBJECTS = [
    metallb.make_object("metallb.io/v1beta1", "IPAddressPool", "lan", {"addresses": [POOL]}),
    metallb.make_object("metallb.io/v1beta1", "BGPAdvertisement", "lan", {}),
    metallb.make_object("metallb.io/v1beta2", "BGPPeer", "router", _ROUTER),
]
_AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["ResponseStarted", "ResponseComplete"],
    "rules": [
        {
            "level": "Metadata",
            "verbs": ["create", "update", "patch"],
            "resources": [{"group": frr.CONFIGURATIONS.group, "resources": [frr.CONFIGURATIONS.plural]}],
        }
    ],
}


class _Weaveipam(Weaveipam):
    mode = "bgp"

    async def install(self, client: Client) -> None:
        await super().install(client)
        await apply(client, MANIFESTS.with_name("bgp") / "rights.yaml")
        (template,) = read_metallb(_OBJECTS, bgp=True).templates
        template["metadata"]["namespace"] = frr.DEFAULT_NAMESPACE
        await client.create(frr.CONFIGURATIONS, {**template}, frr.DEFAULT_NAMESPACE)


class _MetalLB(MetalLB):
    objects = _OBJECTS
    speaker_variables = ("METALLB_BGP_TYPE=frr-k8s", f"FRRK8S_NAMESPACE={frr.DEFAULT_NAMESPACE}")


class _Run:
    """The measurements of one product. Each Service has one endpoint, which is on node-1 at first."""

    def __init__(self, cluster: AnnouncingCluster, network: FrrK8s, audit: Path) -> None:
        self._cluster, self._network, self._audit = cluster, network, audit
        self._service_count = self._route_count = 0

    def measure(self, singles: int, many: int) -> dict[tuple[str, str], float]:
        """Returns the values by their text and unit."""
        self._add(1, "Local")
        service = self._cluster.administer(lambda client: client.get(SERVICES, "web-0", "default"))
        address = service["status"]["loadBalancer"]["ingress"][0]["ip"]
        wait_until(lambda: len(self._network.sessions()) == NODES, timeout_s=TIMEOUT_S)
        moves = [self._move(address, 2 - number % 2) for number in range(singles)]
        self._move(address, 1)
        connections = rollout.count_connections(self._cluster, "web-0", address)
        additions = [self._add(1) for _ in range(singles)]
        before = self._audit.read_text().count("\n")
        burst_s = self._add(many)
        writes = self._audit.read_text().count("\n") - before
        return {
            ("A new Service, until all its routes", "s"): median(additions),
            ("A moved endpoint, until only its new route", "s"): median(moves),
            **{(f"Failed connections in a {change}", ""): it.failed for change, it in connections.items()},
            (f"{many} Services at once", "s"): burst_s,
            (f"{many} Services at once, writes of FRRConfigurations", ""): writes,
        }

    def _move(self, address: str, node: int) -> float:
        time.sleep(PAUSE_S)
        self._cluster.move_endpoints("web-0", [f"node-{node}"])
        return self._network.seconds_until(address, [node])

    def _add(self, count: int, policy: str = "Cluster") -> float:
        names = [f"web-{self._service_count + number}" for number in range(count)]
        self._service_count += count
        self._route_count += count * (1 if policy == "Local" else NODES)
        self._cluster.administer(partial(_create_slices, names))
        time.sleep(PAUSE_S)
        began = time.monotonic()
        self._cluster.administer(partial(_create_services, names, policy))
        wait_until(
            lambda: self._network.count_routes() == self._route_count, timeout_s=TIMEOUT_S, pause_s=0.05
        )
        return time.monotonic() - began


async def _create_slices(names: list[str], client: Client) -> None:
    for name in names:
        await create_slice(client, name, ["node-1"])


async def _create_services(names: list[str], policy: str, client: Client) -> None:
    spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "externalTrafficPolicy": policy}

    async def create(share: list[str]) -> None:
        for name in share:
            own = {"selector": {"app": name}, "ports": [{"port": PORT}]}
            await client.create(SERVICES, {"metadata": {"name": name}, "spec": spec | own}, "default")

    await asyncio.gather(*(create(names[start::4]) for start in range(4)))


def _measure_product(bench: Bench, kind: type[LoadBalancer]) -> dict[tuple[str, str], float]:
    name = kind.__name__.lstrip("_")
    bench.progress(name)
    (folder := bench.directory / name).mkdir()
    (folder / "audit.json").write_text(json.dumps(_AUDIT_POLICY))
    flags = ("--audit-policy-file=audit.json", "--audit-log-path=audit.log")
    with ExitStack() as stack:
        kubeconfig = stack.enter_context(ApiServer(folder, flags=flags)).kubeconfig
        cluster = stack.enter_context(AnnouncingCluster(folder, kubeconfig, NODES, "lan"))
        cluster.administer(partial(frr_k8s.prepare, nodes=cluster.daemons))
        network, product = FrrK8s(stack, cluster), kind(stack, cluster, kubeconfig)
        cluster.administer(product.install)
        product.start()
        return _Run(cluster, network, folder / "audit.log").measure(bench.scaled(SINGLES), bench.scaled(MANY))


def measure(bench: Bench) -> list[Table]:
    """Measures weaveipam, and MetalLB if its binaries are supplied. Without FRR-K8s, it measures nothing."""
    if frr_k8s.why_missing():
        bench.progress(f"skipped: {frr_k8s.why_missing()}")
        return []
    if why := why_unavailable():
        raise FailedError(why)
    ours = _measure_product(bench, _Weaveipam)
    theirs = _measure_product(bench, _MetalLB) if all(map(find_supplied, metallb.BINARIES)) else {}
    rows = []
    for (text, unit), value in ours.items():
        other = theirs.get((text, unit))
        rows.append(Row(text=text, unit=unit, values=[value, other], bar=[other, None]))
    text = (
        f"Each product runs with its defaults on {NODES} nodes, with FRR-K8s and its webhook. A time ends"
        " when the router, which runs BIRD, has the routes. In the rollout and the drain, the only pod of a"
        f" `Local` Service moves to another node, and serves until {rollout.PRE_STOP_S:.0f} s after the new"
        f" one is ready. A client opens a connection through kube-proxy every {rollout.INTERVAL_S} s."
    )
    return [Table(title="BGP beside MetalLB", text=text, columns=["weaveipam", "MetalLB"], rows=rows)]
