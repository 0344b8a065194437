"""A client reaches Services on real hosts, with real daemons, routes processes and an API server."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, PORT, AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.installation import ACCOUNT, NAMESPACE
from support.api_servers import empty_api_server
from weaveipam.client.documents import is_outage
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.daemon.kubernetes.services.snapshot import FILE_NAME, read_snapshot
from weaveipam.kube.client import NODES, PODS, Client
from weaveipam.kube.service_status import SERVICES, Announced

pytestmark = pytest.mark.root

RIGHTS = Path(__file__).parents[2] / "deploy" / "services" / "node-rights.yaml"
NAMES = ("node-1", "node-2", "node-3")
V4, V6 = "172.30.0.200", "fd30::200"
TABLE = "87"


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnnouncingCluster]:
    """Three nodes that do not run yet, and a Service with both families and an endpoint on each node."""
    if why := why_unavailable():
        pytest.skip(why)
    with (
        empty_api_server() as server,
        AnnouncingCluster(
            tmp_path_factory.mktemp("nodes"), server.kubeconfig, 3, "test", [f"--export-table={TABLE}"]
        ) as made,
    ):
        made.add_service("web", [Announced(V4, "auto"), Announced(V6, "local")], NAMES)
        yield made


def command(cluster: AnnouncingCluster, name: str, *words: str) -> str:
    """The output of a command on a node."""
    daemon = cluster.daemons[name]
    ran = within(daemon.plan.place.namespace, lambda: forks.run("--socket", daemon.socket, *words))
    ran.check_returncode()
    return ran.stdout


def check(cluster: AnnouncingCluster) -> str:
    """The findings of all nodes, as JSON."""
    daemon = cluster.daemons["node-1"]
    words = ("--socket", daemon.socket, "check", "--all", "-o", "json")
    return within(daemon.plan.place.namespace, lambda: forks.run(*words)).stdout


def settled(cluster: AnnouncingCluster, address: str, names: tuple[str, ...] = NAMES) -> str:
    """Waits until these nodes elect one that alone has the address and responds, and returns that node."""

    def look() -> str | None:
        answers = [cluster.daemons[name].ask("GET", "/v1/announcements")["addresses"] for name in names]
        chosen = [entry["node"] for answer in answers for entry in answer if entry["address"] == address]
        holders = [name for name in cluster.holders(address) if name in names]
        agree = len(holders) == 1 and chosen == holders * len(names)
        return holders[0] if agree and cluster.reach(address) == holders[0] else None

    return cluster.wait(look, f"one of {names} answers at {address}")


@pytest.mark.slow
def test_another_node_takes_over(cluster: AnnouncingCluster) -> None:
    """
    The client reaches both addresses again after their node is killed while the API server is down.

    Only the Service's port responds at those addresses.
    """
    cluster.allow(RIGHTS)
    cluster.start(*NAMES)
    lost = settled(cluster, V4)
    cluster.move_endpoints("web", [lost])
    with cluster.cordoned(*{*NAMES} - {lost}):
        cluster.wait(lambda: settled(cluster, V6) == lost, "both addresses are at the endpoint")
    assert [V4, "default/web", "local", lost] in [
        line.split()[:4] for line in command(cluster, "node-1", "announcements").splitlines()
    ]

    # A Service with the address of a node closes none of its ports.
    cluster.add_service("wrong", [Announced(f"172.30.0.{number}", "local") for number in (1, 2, 3)], NAMES)
    for name in NAMES:
        look = partial(cluster.daemons[name].ask, "GET", "/v1/announcements")
        cluster.wait(lambda look=look: len(look()["addresses"]) == 5, "the node knows it")  # type: ignore[misc] # a default

    cluster.has_api_server = False
    cluster.kill(lost)

    others = tuple(name for name in NAMES if name != lost)
    for address in (V4, V6):
        holder = settled(cluster, address, others)
        assert cluster.reach(address, OTHER_PORT) is None
    own = f"172.30.0.{NAMES.index(holder) + 1}"
    cluster.wait(lambda: cluster.reach(own, OTHER_PORT), "the port answers at the node's own address")


@pytest.mark.slow
def test_a_leftover_address_is_reported(cluster: AnnouncingCluster) -> None:
    """Other nodes and `check` name the command that removes a leftover, and the address is then announced."""
    cluster.ip("node-2", "address", "add", f"{V4}/32", "dev", "eth0")
    cluster.allow(RIGHTS)
    cluster.start(*NAMES)
    remedy, daemon = f"ip address del {V4}/32 dev eth0", cluster.daemons["node-1"]

    def outages() -> str:
        entries = daemon.ask("GET", "/v1/announcements")["addresses"]
        return "".join(entry["why"] for entry in entries if is_outage(entry))

    cluster.wait(lambda: remedy in outages(), "the outage, which the controller reports, has the command")
    cluster.wait(lambda: remedy in check(cluster), "a finding has the command")
    cluster.ip("node-2", *remedy.split()[1:])
    settled(cluster, V4)


@pytest.mark.slow
def test_a_host_port_of_crio_is_reported(cluster: AnnouncingCluster) -> None:
    """`check` names a pod whose host port is a port of a Service address on its node, until it is deleted."""
    cluster.allow(RIGHTS)
    cluster.start(*NAMES)
    container = {"name": "main", "image": "none", "ports": [{"containerPort": PORT, "hostPort": PORT}]}
    spec = {"nodeName": settled(cluster, V4), "serviceAccountName": ACCOUNT, "containers": [container]}
    pod = {"metadata": {"name": "ingress"}, "spec": {**spec, "terminationGracePeriodSeconds": 0}}
    change = {"status": {"containerStatuses": [{"name": "main", "containerID": "cri-o://1"}]}}
    cluster.administer(lambda client: client.create(PODS, pod, NAMESPACE))
    cluster.administer(lambda client: client.patch(PODS, "ingress", change, NAMESPACE, part="status"))

    cluster.wait(lambda: f"Service default/web at {V4}" in check(cluster), "the conflict is reported")
    cluster.administer(lambda client: client.delete(PODS, "ingress", NAMESPACE))
    cluster.wait(lambda: "host-port-conflict" not in check(cluster), "the finding is gone")


@pytest.mark.slow
def test_calico_keeps_the_address_of_the_node(cluster: AnnouncingCluster) -> None:
    """A Service address that Calico could autodetect waits for a safe method, or avoids `kube-lb0`."""
    far, daemon = "198.51.100.7", cluster.daemons["node-1"]

    def run_calico(name: str, **variables: str) -> None:
        variables |= {"IP": "autodetect", "IP6": "autodetect"}
        env = [{"name": key, "value": value} for key, value in variables.items()]
        spec = {"nodeName": "node-1", "hostNetwork": True, "serviceAccountName": ACCOUNT}
        spec |= {"containers": [{"name": "calico-node", "image": "calico", "env": env}]}
        pod = {"metadata": {"name": name}, "spec": {**spec, "terminationGracePeriodSeconds": 0}}
        cluster.administer(lambda client: client.create(PODS, pod, NAMESPACE))

    def is_on(device: str) -> bool:
        return device in {link.get("ifname") for link in cluster.ip("node-1", "address", "show", "to", far)}

    def why() -> str:
        entries = daemon.ask("GET", "/v1/announcements")["addresses"]
        return "".join(entry["why"] for entry in entries if entry["reason"] == "NoNode")

    run_calico("default")
    cluster.allow(RIGHTS)
    cluster.add_service("far", [Announced(far, "remote")], NAMES)
    cluster.start(*NAMES)
    for name in NAMES[1:]:
        change = {"metadata": {"labels": {EXCLUDED: ""}}}
        cluster.administer(partial(Client.patch, kind=NODES, name=name, change=change))

    cluster.wait(lambda: "IP6_AUTODETECTION_METHOD" in why(), "the daemon names the setting")
    cluster.wait(lambda: is_on("dummy-lb0") and "node-1" in cluster.holders(V4), "the others are announced")
    assert "node-1" not in cluster.holders(V6)
    file = daemon.plan.directory / "data" / FILE_NAME
    cluster.wait(
        lambda: (stored := read_snapshot(file)) and stored.calico, "the method is stored for a reboot"
    )

    safe = "kubernetes-internal-ip"
    run_calico("safe", IP_AUTODETECTION_METHOD=safe, IP6_AUTODETECTION_METHOD=safe)
    cluster.administer(lambda client: client.delete(PODS, "default", NAMESPACE))
    cluster.wait(lambda: is_on("kube-lb0") and cluster.reach(V6) == "node-1", "nothing is restricted")


@pytest.mark.nightly
def test_rights_restarts_and_remote_addresses(cluster: AnnouncingCluster) -> None:
    """
    Announcements follow RBAC permissions, labels and endpoints.

    Service addresses end with their daemon, and can be removed.
    """
    cluster.start(*NAMES)
    cluster.wait(
        lambda: "apply deploy/services" in command(cluster, "node-1", "announcements"), "it says why"
    )
    assert "services" not in cluster.daemons["node-1"].log.read_text()
    cluster.allow(RIGHTS)
    first = settled(cluster, V4)

    def label(value: str | None) -> None:
        change = {"metadata": {"labels": {EXCLUDED: value}}}
        cluster.administer(lambda client: client.patch(NODES, first, change))

    label("")
    cluster.wait(lambda: settled(cluster, V4) != first, "the excluded node gives the address up")
    label(None)
    first = settled(cluster, V4)

    cluster.wait((cluster.daemons[first].plan.directory / "data" / FILE_NAME).exists, "the Service is stored")
    cluster.daemons[first].kill()
    others = tuple(name for name in NAMES if name != first)
    cluster.wait(lambda: first not in cluster.holders(V4) + cluster.holders(V6), "its addresses end")
    settled(cluster, V4, others)
    settled(cluster, V6, others)
    cluster.has_api_server = False
    cluster.daemons[first].start()
    cluster.daemons[first].wait_ready()
    assert first != settled(cluster, V4)
    for name in others:
        cluster.kill(name)
    cluster.wait(lambda: cluster.reach(V4) == first, "it announces from its disk")
    cluster.has_api_server = True
    cluster.start(*others)
    check_remote_addresses(cluster)


def check_remote_addresses(cluster: AnnouncingCluster) -> None:
    """Checks that remote addresses are on all nodes, or on those with endpoints, and exported for BGP."""

    def exported() -> set[str]:
        return {route["dst"] for route in cluster.ip("node-1", "route", "show", "table", TABLE)}

    cluster.add_service("far", [Announced("198.51.100.7", "remote", length=24)], ["node-1"])
    cluster.add_service("near", [Announced("2001:db8::7", "auto")], ["node-2"], "Local")
    cluster.wait(lambda: cluster.holders("198.51.100.7") == [*NAMES], "all nodes have it")
    cluster.wait(lambda: cluster.holders("2001:db8::7") == ["node-2"], "the node with the endpoint has it")
    cluster.wait(lambda: "198.51.100.0/24" in exported(), "it is exported")

    cluster.administer(lambda client: client.delete(SERVICES, "far", "default"))
    cluster.wait(lambda: not cluster.holders("198.51.100.7"), "no node has it")
    cluster.wait(lambda: "198.51.100.0/24" not in exported(), "it is not exported")
    cluster.routes["node-2"].close()
    assert "removed the device kube-lb0" in command(cluster, "node-2", "routes", "--remove")
    assert [] == cluster.holders("2001:db8::7")
