"""Pods get no address of a router, a node, a cluster IP or a machine; with a real daemon and API server."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from cni.lastroutes import NAME as LAST_ROUTES
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.installation import install
from simulations.testbeds.waiting import wait_until
from support.kubelet import Kubelet
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.nad_problems import EARLIER
from weaveipam.kube.nad_problems import NAME as NAD_PROBLEMS
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_cidrs import SERVICE_CIDRS

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.fixture(scope="module")
def node(api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubelet]:
    """A node on which 10.32.0.0/16 was last routed as the pod network, with the controller."""
    directory = tmp_path_factory.mktemp("taken")
    with PodCluster(directory, api_server.kubeconfig, 1, ("pods=10.32.0.0/16",)) as cluster:
        kubelet = Kubelet(cluster, "node-1")
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        cluster.install_controller()
        state = {"ready": True, "detail": "", "prefixes": ["10.32.0.0/16"], "pools": ["pods", "*"]}
        (data := kubelet.daemon.plan.directory / "data").mkdir(parents=True, exist_ok=True)
        (data / LAST_ROUTES).write_text(json.dumps(state))
        kubelet.daemon.start()
        kubelet.daemon.wait_ready()
        cluster.start_controller("node-1")
        yield kubelet


def start(node: Kubelet, name: str, ipam: Object | None = None) -> str:
    """Starts a pod, and returns the address or the error of eth0, or of net1 if `ipam` is given."""
    node.ipams["net1"] = ipam or {}
    return node.call("ADD", name, node.create(name), "eth0" if ipam is None else "net1")


def run(node: Kubelet, command: str) -> None:
    """Runs a weaveipam command, which must succeed."""
    ran = node.daemon.run(*command.split())
    assert 0 == ran.returncode, ran.stderr


def routed(node: Kubelet) -> set[str]:
    """The pools that the wildcard of `routes.pools` selects."""
    return {pool["name"] for pool in node.daemon.ask("GET", "/v1/routes?pools=*")["pools"]}


def ready_condition(node: Kubelet, name: str) -> Object:
    """The Ready condition of a WeavePool, which is empty if that does not exist."""
    items = node.cluster.administer(lambda client: client.listing(POOLS)).items
    return next(({**condition_of(it, "Ready")} for it in items if it["metadata"]["name"] == name), {})


def test_a_pool_from_the_cli_is_for_pods_only_on_request(node: Kubelet) -> None:
    """That survives a repeated command, a replacement and the WeavePool. An applied WeavePool is for pods."""
    for _ in range(2):
        run(node, "pool create machines --range 172.20.0.0/24")
    wait_until(lambda: ready_condition(node, "machines"))
    node.daemon.ask("PUT", "/v1/pools/machines", {"ranges": ["172.20.0.0/23"], "gateway": "172.20.0.1"})

    assert start(node, "web").startswith("10.32.")
    assert "machines" not in routed(node)
    assert start(node, "named", {"pools": ["machines"]}).startswith("172.20.")
    assert start(node, "ranged", {"range": "172.20.1.0/24"}).startswith("172.20.1.")

    kind = {"apiVersion": POOLS.api_version, "kind": POOLS.name}
    applied = {**kind, "metadata": {"name": "x-applied"}, "spec": {"ranges": ["172.21.0.0/24"]}}
    node.cluster.administer(lambda client: client.create(POOLS, applied))
    run(node, "pool create x-asked --range 172.22.0.0/24 --pods")
    wait_until(lambda: {"pods", "x-applied", "x-asked"} == routed(node))
    node.cluster.administer(lambda client: client.patch(POOLS, "x-applied", {"spec": {"pods": False}}))
    wait_until(lambda: "x-applied" not in routed(node))
    node.cluster.administer(lambda client: client.patch(POOLS, "x-applied", {"spec": {"pods": None}}))
    wait_until(lambda: "x-applied" in routed(node))


def test_a_secondary_network_must_name_the_pod_pool(node: Kubelet) -> None:
    """Only the networks that drew from it before the upgrade may continue to."""
    assert "pool pods belongs to the pod network" in start(node, "vague", {})
    assert start(node, "exact", {"pools": ["pods"]}).startswith("10.32.")

    record = {"metadata": {"name": NAD_PROBLEMS}, "data": {EARLIER: "other net"}}
    node.cluster.administer(lambda client: client.create(CONFIG_MAPS, record, "kube-system"))
    node.ipams["net1"], uid = {}, node.create("earlier")
    wait_until(lambda: node.call("ADD", "earlier", uid, "net1").startswith("10.32."))


@pytest.mark.parametrize("how", ["range", "pools"])
def test_routers_and_nodes_are_skipped(node: Kubelet, how: str) -> None:
    """A router's address stays available as a static IP."""
    prefix, _, last = node.cluster.addresses["node-1"].rpartition(".")
    first = int(last)
    own, router, free = (f"{prefix}.{number}" for number in range(first, first + 3))
    run(node, f"pool create lan --range {own}-{free} --prefix-length 24 --gateway none")
    source = {"range": f"{own}-{free}/24"} if how == "range" else {"pools": ["lan"], "sticky": how == "pools"}
    ipam = {**source, "routes": [{"dst": "0.0.0.0/0", "gw": router}]}

    assert f"{free}/24" == start(node, f"first-{how}", ipam)
    assert "no free address" in (error := start(node, f"second-{how}", ipam)) or "full" in error, error
    assert f"{router}/24" == start(node, f"router-{how}", {"addresses": [{"address": f"{router}/24"}]})
    for name in ("first", "router"):
        node.call("DEL", f"{name}-{how}", "", "net1")
    if how == "range":
        run(node, "pool delete lan")


def test_ranges_stay_out_of_service_cidrs(node: Kubelet) -> None:
    """A new range is rejected. An existing one keeps serving and can be edited, and its status warns."""
    run(node, "pool create y-old --range 10.200.0.0/24 --pods")
    cidr = {"metadata": {"name": "more"}, "spec": {"cidrs": ["10.200.0.0/16"]}}
    node.cluster.administer(lambda client: client.create(SERVICE_CIDRS, cidr))

    for command in (
        "create y-new --pods --range",
        "create y-new --services layer2 --range",
        "change y-old --add-range",
    ):
        ran = node.daemon.run("pool", *command.split(), "10.200.1.0/24")
        assert "10.200.1.0/24 is inside 10.200.0.0/16 of the ServiceCIDR more" in ran.stderr
    run(node, "pool create y-machines --range 10.200.2.0/24")
    run(node, "pool change y-old --cooldown 5")
    assert start(node, "old", {"pools": ["y-old"]}).startswith("10.200.0.")

    wait_until(lambda: "of the ServiceCIDR more" in ready_condition(node, "y-old").get("message", ""))
    assert "True" == ready_condition(node, "y-old")["status"]
