"""
The recipes for pools, Services and Multus keep their promises when they are applied from their pages.

All tests share two daemons and the controller. A test makes the CNI calls of the kubelets itself.
"""

from __future__ import annotations

import asyncio
import json
import re
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address, ip_network
from itertools import cycle

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.installation import apply, define
from simulations.testbeds.waiting import wait_until
from support.attachments import call_cni, crd, split
from support.client_kinds import Attachments, Services
from support.kubernetes_page import ROOT, Kubectl
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.kube.client import EVENTS, NAMESPACES, PODS, Client, ExistsError, Kind, Object
from weaveipam.kube.service_status import SERVICES

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
]

POD_CIDR, FAST = "10.244.0.0/16", "10.246.0.0/16"
POD_NETWORK = {"cniVersion": "1.0.0", "name": "pods", "type": "ptp", "ipam": {"type": "weaveipam"}}
NODES = ("node-1", "node-2")
POOLS_PAGE, PODS_PAGE = "kubernetes/pools.md", "kubernetes/pod-addresses.md"
SERVICES_PAGE, MULTUS_PAGE = "services/addresses.md", "multus.md"
CHANGE_A_POOL, STATIC_IP = "Change or delete a pool", "Request a pool or a static IP"
MANUAL_POOL = "Keep a pool for Services that request it"
FIRST_SERVICE = ("services.md", "Expose a Service")


def section(page: str, heading: str) -> str:
    """Returns the text between a heading and the next one."""
    text = (ROOT / "docs" / page).read_text()
    return re.split(r"\n#+ ", text.split(f"# {heading}\n")[1])[0]


def blocks(page: str, heading: str) -> list[str]:
    """Returns the code blocks under a heading."""
    found = re.findall(r"```\w+\n(.*?)^ *```", section(page, heading), re.DOTALL | re.MULTILINE)
    return [textwrap.dedent(block) for block in found]


def span(page: str, heading: str, start: str) -> str:
    """Returns the first inline code under a heading that has this start."""
    return str(re.findall(rf"`({re.escape(start)}[^`]*)`", section(page, heading))[0])


def ipam_setting(heading: str, key: str) -> Object:
    """Returns a NAD's setting from the text under a heading of the Multus guide."""
    return dict(json.loads("{" + span(MULTUS_PAGE, heading, f'"{key}"') + "}"))


def is_in(address: str, cidr: str) -> bool:
    """Returns whether a CIDR contains an address."""
    return ip_address(address) in ip_network(cidr)


class NoAddressError(Exception):
    """The CNI plugin has failed, so the pod does not start."""


class User(Kubectl):
    """An administrator of the cluster, who also does the work of the kubelets and of Multus."""

    def __init__(self, cluster: PodCluster) -> None:
        super().__init__(cluster.kubeconfig, cluster.directory)
        self.cluster = cluster
        self.pods: dict[str, tuple[str, str, Object]] = {}
        """The node, interface and network configuration of each pod, keyed by `[NAMESPACE/]NAME`."""

    def apply(self, manifest: str) -> None:
        """Applies a manifest with kubectl."""
        self.run(f"kubectl apply -f - <<'END'\n{manifest}\nEND")

    def apply_nad(self, name: str, ipam: Object) -> None:
        """Creates or changes a NAD for macvlan."""
        config = json.dumps({"cniVersion": "1.0.0", "name": name, "type": "macvlan", "ipam": ipam})
        nad = {"apiVersion": NADS.api_version, "kind": NADS.name, "metadata": {"name": name}}
        self.apply(json.dumps({**nad, "spec": {"config": config}}))

    def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object:
        """Returns an object."""
        return self.cluster.administer(lambda client: client.get(kind, name, namespace))

    def create(self, kind: Kind, item: Object, namespace: str | None = None) -> None:
        """Creates an object, unless it exists."""
        with suppress(ExistsError):
            self.cluster.administer(lambda client: client.create(kind, item, namespace))

    def wait_observed(self, kind: Kind, name: str) -> None:
        """Waits until the controller has processed an object's spec."""

        def is_observed(item: Object) -> bool:
            return bool(item.get("status", {}).get("observedGeneration") == item["metadata"]["generation"])

        wait_until(lambda: self.get(kind, name), accept=is_observed)

    def wait_for_pool(self, name: str, **settings: object) -> None:
        """Waits until all daemons have a pool with these settings."""

        def has_pool(pools: list[Object]) -> bool:
            return any({"name": name, **settings}.items() <= (it["definition"] | it).items() for it in pools)

        for daemon in self.cluster.daemons.values():
            wait_until(partial(daemon.ask, "GET", "/v1/pools"), accept=has_pool)

    def wait_for_state(self, pool: str, state: str) -> None:
        """Waits until kubectl shows a pool in this state."""
        wait_until(
            lambda: self.run("kubectl get weavepools"), accept=re.compile(f"{pool} .* {state} ").search
        )

    def wait_for_event(self, name: str, reason: str) -> None:
        """Waits for an event of an object."""
        fields = f"involvedObject.name={name},reason={reason}"
        wait_until(lambda: self.cluster.administer(lambda it: it.listing(EVENTS, fields=fields)).items)

    def start_pod(
        self, pod: str, node: str = NODES[0], nad: str = "", ips: Sequence[str] = (), **metadata: Object
    ) -> str:
        """Creates a pod, and returns its address. With `nad`, that is the one of the secondary interface."""
        namespace, name = split(pod)
        interface, config = "eth0", POD_NETWORK
        if nad:
            interface, config = "net1", json.loads(self.get(NADS, nad, namespace)["spec"]["config"])
            request = {"ips": ips} if ips else {}
            config["runtimeConfig"] = request
            metadata["annotations"] = {"k8s.v1.cni.cncf.io/networks": json.dumps([{"name": nad, **request}])}
        spec = {"nodeName": node, "containers": [{"name": "main", "image": "none"}]}
        self.create(PODS, {"metadata": {"name": name, **metadata}, "spec": spec}, namespace)
        self.pods[pod] = node, interface, config
        result = asyncio.run(call_cni(self.cluster.daemons[node], "ADD", pod, interface, config))
        if "ips" not in result:
            raise NoAddressError(result)
        return str(result["ips"][0]["address"].partition("/")[0])

    def fill(self, nad: str) -> set[str]:
        """Starts pods on alternating nodes until a NAD's range is full, and returns their addresses."""
        addresses = set[str]()
        with pytest.raises(NoAddressError, match="full"):  # noqa: PT012 - the last pod raises
            for number, node in enumerate(cycle(NODES)):
                addresses.add(self.start_pod(f"{nad}-{number}", node, nad))
        return addresses

    def delete_pod(self, pod: str) -> None:
        """Deletes a pod's sandbox, and then its object."""
        node, interface, config = self.pods.pop(pod)
        asyncio.run(call_cni(self.cluster.daemons[node], "DEL", pod, interface, config))
        namespace, name = split(pod)
        # Without a kubelet, only a pod that has finished is deleted immediately.
        finished = {"status": {"phase": "Succeeded"}}

        async def delete(client: Client) -> None:
            await client.patch(PODS, name, finished, namespace, part="status")
            await client.delete(PODS, name, namespace)

        self.cluster.administer(delete)

    def create_service(self, service: str, *annotations: str) -> None:
        """Creates a LoadBalancer Service. Each annotation is a line of YAML."""
        namespace, name = split(service)
        metadata = {"name": name, "annotations": yaml.safe_load("\n".join(annotations))}
        spec = {"type": "LoadBalancer", "ports": [{"port": 80}]}
        self.create(SERVICES, {"metadata": metadata, "spec": spec}, namespace)

    def status(self, service: str) -> Object:
        """Returns a Service's status."""
        return dict(self.get(SERVICES, *reversed(split(service)))["status"])

    def external_ip(self, service: str) -> str:
        """Waits until a Service has an address, and returns it."""
        status = wait_until(lambda: self.status(service), accept=lambda it: it["loadBalancer"])
        return str(status["loadBalancer"]["ingress"][0]["ip"])

    def wait_pending(self, service: str, reason: str) -> None:
        """Waits until the controller explains why a Service has no address."""
        status = wait_until(lambda: self.status(service), accept=lambda it: reason in json.dumps(it))
        assert not status["loadBalancer"]


@pytest.fixture(scope="module")
def cluster(api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PodCluster]:
    """Two nodes with the pod CIDR of the guides, and a controller that serves Services and NADs."""

    async def install(client: Client) -> None:
        await define(client, crd(NADS))
        await apply(client, *(ROOT / "deploy" / it for it in (*Services.manifests, *Attachments.manifests)))

    directory = tmp_path_factory.mktemp("recipes")
    with PodCluster(directory, api_server.kubeconfig, len(NODES), (f"pods={POD_CIDR}",)) as started:
        started.install_controller()
        started.administer(install)
        for daemon in started.daemons.values():
            daemon.start()
        for daemon in started.daemons.values():
            daemon.wait_ready()
        started.start_controller(NODES[0], "--secondary-networks")
        yield started


@pytest.fixture
def user(cluster: PodCluster) -> Iterator[User]:
    """A user, whose pods, Services and pools are deleted after the test."""
    user = User(cluster)
    user.create(NAMESPACES, {"metadata": {"name": "shop", "labels": {"team": "shop"}}})
    yield user
    for pod in [*user.pods]:
        user.delete_pod(pod)
    user.run("kubectl delete services -A --field-selector spec.type=LoadBalancer")
    user.run("kubectl delete weavereservations --all")
    own = {"fast", "iot", "lan", "public", "shop"}  # the pools of NADs hinder no other test
    daemon = cluster.daemons[NODES[0]]
    user.run(f"kubectl delete weavepools --ignore-not-found {' '.join(own)}")
    wait_until(lambda: own.isdisjoint(pool["name"] for pool in daemon.ask("GET", "/v1/pools")))


def test_a_team_s_pool_for_pods(user: User) -> None:
    """The selected namespaces use the pool until it is full, and others cannot request it."""
    user.apply(blocks(POOLS_PAGE, "Create a pool")[0])
    user.run(span(POOLS_PAGE, CHANGE_A_POOL, "kubectl wait"))
    request = yaml.safe_load(span(PODS_PAGE, STATIC_IP, "weaveipam.io/pools").removesuffix(",slow"))

    assert is_in(user.start_pod("shop/ours", NODES[1]), FAST)
    assert is_in(user.start_pod("theirs"), POD_CIDR)
    with pytest.raises(NoAddressError, match="serves only namespaces"):
        user.start_pod("intruder", annotations=request)
    assert is_in(user.start_pod("shop/requesting", annotations=request), FAST)

    user.delete_pod("shop/ours")
    user.run("""kubectl patch weavepool fast --type=merge -p '{"spec": {"limit": 1}}'""")
    user.wait_for_pool("fast", limit=1)
    assert is_in(user.start_pod("shop/late"), POD_CIDR)
    with pytest.raises(NoAddressError, match="full"):
        user.start_pod("shop/waiting", annotations=request)


def test_a_reserved_static_ip_stays_free_for_its_pod(user: User) -> None:
    """Automatic allocation skips a reservation, so a pod gets its static IP again, on any node."""
    request = yaml.safe_load(span(PODS_PAGE, STATIC_IP, "weaveipam.io/addresses"))
    user.apply(blocks(POOLS_PAGE, "Reserve addresses")[0])
    user.wait_observed(RESERVATIONS, "printers")

    assert user.start_pod("static", annotations=request) == "10.244.0.9"
    user.delete_pod("static")
    # These pods take every address that is not reserved from a range around the static IP.
    user.apply_nad("narrow", {"type": "weaveipam", "pools": ["pods"], "range": "10.244.0.7-10.244.0.16/16"})
    assert user.fill("narrow") == {"10.244.0.7", "10.244.0.16"}
    assert user.start_pod("static", NODES[1], annotations=request) == "10.244.0.9"


def test_a_sticky_pod_keeps_its_address(user: User) -> None:
    """No other pod gets the address in between, and it follows the pod to another node."""
    sticky = yaml.safe_load(span(PODS_PAGE, STATIC_IP, "weaveipam.io/sticky"))
    address = user.start_pod("cache-0", NODES[1], annotations=sticky)
    user.delete_pod("cache-0")

    with pytest.raises(NoAddressError, match=re.escape(address)):
        user.start_pod("other", annotations={"weaveipam.io/addresses": address})
    assert user.start_pod("cache-0", NODES[0], annotations=sticky) == address


@pytest.mark.nightly
def test_pods_move_to_another_range_and_pool(user: User) -> None:
    """A replaced range and a deleted pool serve no new pods, and exist until their last pod is gone."""
    user.apply(blocks(POOLS_PAGE, "Create a pool")[0])
    user.run(span(POOLS_PAGE, CHANGE_A_POOL, "kubectl wait"))
    old = user.start_pod("shop/old")
    user.apply(blocks(POOLS_PAGE, "Create a pool")[0].replace(FAST, "10.247.0.0/16"))
    user.wait_for_state("fast", "Draining")
    assert is_in(user.start_pod("shop/new"), "10.247.0.0/16")
    assert old in str(user.cluster.daemons[NODES[0]].ask("GET", "/v1/allocations"))
    user.delete_pod("shop/old")
    user.wait_for_pool("fast", ranges=["10.247.0.0/16"])

    user.run(span(POOLS_PAGE, CHANGE_A_POOL, "kubectl patch"))
    user.wait_for_pool("fast", disabled=True)
    assert is_in(user.start_pod("shop/moved"), POD_CIDR)
    with pytest.raises(NoAddressError, match="disabled"):
        user.start_pod("shop/annotated", annotations={"weaveipam.io/pools": "fast"})
    user.run(span(POOLS_PAGE, CHANGE_A_POOL, "kubectl delete"))
    user.wait_for_state("fast", "Deleting")
    user.delete_pod("shop/new")
    wait_until(lambda: "fast" not in user.run("kubectl get weavepools"))


def test_dedicated_pools_for_services(user: User) -> None:
    """The guides' pools fit together. A team overflows only if it may, and never into the manual pool."""
    page, heading = "shared-cluster.md", "Share a cluster between teams"
    user.apply(blocks(SERVICES_PAGE, MANUAL_POOL)[0])
    user.apply(blocks(page, heading)[0])
    user.wait_for_pool("public")
    user.create_service("plain")
    user.wait_pending("plain", "NoPool")
    user.apply(blocks(*FIRST_SERVICE)[0])
    assert {user.external_ip("plain"), user.external_ip("web")} == {"192.0.2.200", "192.0.2.201"}
    user.create_service("public", span(SERVICES_PAGE, MANUAL_POOL, "weaveipam.io/pools"))
    assert user.external_ip("public") == "203.0.113.8"

    team = [f"shop/web-{number}" for number in range(10)]
    for service in team:
        user.create_service(service)
    assert {*map(user.external_ip, team)} == {f"192.0.2.{number}" for number in range(240, 250)}
    user.create_service("shop/waiting", span(page, heading, "weaveipam.io/pools"))
    user.wait_pending("shop/waiting", "Exhausted")
    user.create_service("shop/overflowing")
    assert user.external_ip("shop/overflowing") == "192.0.2.202"


def test_grow_and_renumber_a_pool_for_services(user: User) -> None:
    """A Service keeps its address until it is told to move, and new Services avoid the old range."""
    grow, _, move = blocks(SERVICES_PAGE, "Grow or renumber a pool")
    user.apply(blocks(*FIRST_SERVICE)[0])
    first = user.external_ip("web")  # other tests have used the lowest addresses
    user.run(grow)
    user.create_service("static", "weaveipam.io/addresses: 192.0.2.239")
    assert user.external_ip("static") == "192.0.2.239"

    user.run(grow.replace('"192.0.2.200-192.0.2.219", ', ""))
    user.wait_for_event("web", "AddressDraining")
    user.create_service("new")
    assert (user.external_ip("new"), user.external_ip("web")) == ("192.0.2.230", first)
    user.run(move)
    wait_until(lambda: user.external_ip("web") == "192.0.2.231")


def test_replicas_get_their_fixed_ips(user: User) -> None:
    """Other pods cannot take the pre-allocated addresses, even after the NAD has been edited."""
    nad = blocks(MULTUS_PAGE, "Create a network")[0]
    user.apply(nad)
    wait_until(lambda: "nad.default.storage" in user.run("kubectl get weavepools"))
    user.run(blocks(MULTUS_PAGE, "Give each replica a fixed IP")[0])
    user.wait_observed(POOLS, "nad.default.storage")
    user.apply(nad.replace('50.30"', '50.39"').replace('50.70"', '50.42"'))

    assert user.fill("storage") == {"192.168.50.39", "192.168.50.42"}
    for first, second in (NODES, reversed(NODES)):
        assert user.start_pod("db-0", first, "storage") == "192.168.50.40"
        assert user.start_pod("db-1", second, "storage") == "192.168.50.41"
        user.delete_pod("db-0")
        user.delete_pod("db-1")


def test_pods_get_no_address_of_a_router_or_host(user: User) -> None:
    """A route's gateway and the excluded addresses stay free, also on a VLAN that reuses a range."""
    routes = [{"dst": "192.168.60.0/24", "gw": "192.168.50.1"}]
    settings = {"routes": routes} | ipam_setting("Create a network", "exclude")
    ipam = json.loads(blocks(MULTUS_PAGE, "Use the same range on two VLANs")[0])["ipam"]
    user.apply_nad("vlan", ipam)
    user.wait_for_pool("nad.default.vlan", network="vlan20", ranges=["192.168.50.30-192.168.50.70"])

    user.apply_nad("vlan", ipam | settings | {"range": "192.168.50.1-192.168.50.36/24"})
    wait_until(lambda: user.start_pod("second", nad="vlan", ips=["192.168.50.2/24"]), ignoring=NoAddressError)
    assert user.fill("vlan") == {f"192.168.50.{number}" for number in (*range(3, 32), 36)}


def test_static_ips_without_a_range(user: User) -> None:
    """A pod gets the address that it requests, and no address if it requests none."""
    heading = "Use static IPs without a range"
    user.apply(blocks(MULTUS_PAGE, heading)[0])
    user.wait_for_pool("iot")
    user.apply_nad("iot", {"type": "weaveipam"} | ipam_setting(heading, "pools"))

    assert user.start_pod("sensor", NODES[1], "iot", ips=["10.70.0.5/24"]) == "10.70.0.5"
    with pytest.raises(NoAddressError, match="reserved"):
        user.start_pod("forgetful", nad="iot")
