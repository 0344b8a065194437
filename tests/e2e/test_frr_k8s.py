"""The BGP guide and the migration from MetalLB, with the real FRR-K8s, FRR and speakers, seen by a router."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from operator import methodcaller

import pytest

from simulations.testbeds import frr_k8s, metallb
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.frr_k8s import FrrK8s
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.rollout import count_connections
from simulations.testbeds.installation import define
from simulations.testbeds.kubernetes.programs import find
from simulations.testbeds.third_party import find_supplied
from support import bgp
from support.bgp import NAMESPACE, V4, V6
from weaveipam.core.protocol.findings import Problem
from weaveipam.daemon.kubernetes.bgp.health import GRACE_S, Health, Observation
from weaveipam.daemon.kubernetes.services.model import Advertising
from weaveipam.integrations.migration.metallb import read_metallb
from weaveipam.kube import frr
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.service_status import Announced

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
    pytest.mark.skipif(bool(frr_k8s.why_missing()), reason=frr_k8s.why_missing()),
]
SHARED = "198.51.100.8"
RELOAD_S = 12.0
"""Seconds within which a wrong change of a configuration would reach the router."""
SECRETS = Kind("secrets")


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AnnouncingCluster]:
    """Two nodes, a dual-stack `Local` Service and a `Cluster` Service, whose endpoints are on node-1."""
    with AnnouncingCluster(tmp_path_factory.mktemp("frr"), own_api_server.kubeconfig, 2, "test") as cluster:
        cluster.administer(partial(bgp.prepare, nodes=cluster.daemons))
        cluster.add_service("local", [Announced(V4, "bgp"), Announced(V6, "bgp")], ["node-1"], "Local")
        cluster.add_service("shared", [Announced(SHARED, "bgp")], ["node-1"])
        yield cluster


@pytest.fixture
def network(cluster: AnnouncingCluster) -> Iterator[FrrK8s]:
    """FRR-K8s and the router."""
    with ExitStack() as stack:
        yield FrrK8s(stack, cluster)


def wait_for_routes(network: FrrK8s, local: int) -> None:
    """Waits until the router has exactly the routes for an endpoint on this node."""
    for address, nodes in ((V4, [local]), (V6, [local]), (SHARED, [1, 2])):
        network.seconds_until(address, nodes)


def patch_template(cluster: AnnouncingCluster, spec: Object) -> None:
    """Edits the guide's template."""
    cluster.administer(lambda client: client.patch(frr.CONFIGURATIONS, "routed", {"spec": spec}, NAMESPACE))


def lasting_findings(cluster: AnnouncingCluster) -> Sequence[Problem]:
    """What node-1 would report if its sessions stayed in their present state."""
    label = f"{frr.SESSION_NODE_LABEL}=node-1"
    states = cluster.administer(lambda client: client.listing(frr.SESSION_STATES, NAMESPACE, labels=label))
    health, seen = Health("node-1"), Observation((), [bgp.copies(cluster)["node-1"]], states.items)
    for now in (0, GRACE_S):
        health.update(Advertising(), seen, now)
    return health.findings


def follow_guide(cluster: AnnouncingCluster, network: FrrK8s) -> None:
    """Starts the nodes, applies the guide's objects, and waits for the routes."""
    objects = bgp.guide_objects()
    cluster.start(*cluster.daemons)
    cluster.daemons["node-1"].ask("POST", "/v1/pools", bgp.POOL)
    cluster.administer(lambda client: client.create(SECRETS, objects["Secret"], NAMESPACE))
    cluster.administer(
        lambda client: client.create(frr.CONFIGURATIONS, objects["FRRConfiguration"], NAMESPACE)
    )
    wait_for_routes(network, 1)


@pytest.mark.skipif(not find("kube-proxy"), reason="kube-proxy is not installed")
def test_a_rollout_and_a_drain_lose_no_connection(cluster: AnnouncingCluster, network: FrrK8s) -> None:
    """The old node keeps its route until the new one has arrived, and withdraws it before its pod exits."""
    follow_guide(cluster, network)

    counts = count_connections(cluster, "local", V4)

    assert {change: it.failed for change, it in counts.items()} == {"rollout": 0, "drain": 0}
    assert network.advertisers(V4) == [1]


def test_guide(cluster: AnnouncingCluster, network: FrrK8s) -> None:
    """Routes follow an endpoint, and survive a rollout and a mistake in the template."""
    objects = bgp.guide_objects()
    cluster.proxy([V4, V6, SHARED])
    follow_guide(cluster, network)
    cluster.wait(lambda: network.ask_router("show bfd sessions").count(" Up ") == 4, "BFD is up")
    for address in (V4, V6):
        assert cluster.wait(partial(cluster.reach, address), f"{address} answers") == "node-1"
        assert cluster.reach(address, OTHER_PORT) is None

    cluster.move_endpoints("local", ["node-2"])
    wait_for_routes(network, 2)
    assert cluster.wait(partial(cluster.reach, V4), "the new endpoint answers") == "node-2"

    sessions = network.sessions()
    assert len(sessions) == 4
    cluster.wait(lambda: not lasting_findings(cluster), "FRR-K8s reports the sessions as we expect them")
    for name, daemon in cluster.daemons.items():
        cluster.routes[name].kill()
        daemon.terminate()
        cluster.start(name)
    patch_template(cluster, {"bgp": {"bfdProfiles": None}})
    cluster.wait(lambda: bgp.findings(cluster) == {"bgp-copy-refused"}, "the webhook refuses the copy")
    patch_template(cluster, objects["FRRConfiguration"]["spec"])
    cluster.wait(lambda: not bgp.findings(cluster), "the finding has ended")
    cluster.administer(lambda client: client.delete(SECRETS, "router", NAMESPACE))
    cluster.wait(lambda: bgp.findings(cluster) == {"bgp-copy-refused"}, "FRR-K8s cannot apply the copy")
    cluster.administer(lambda client: client.create(SECRETS, objects["Secret"], NAMESPACE))
    cluster.wait(lambda: not bgp.findings(cluster), "the finding has ended")
    time.sleep(RELOAD_S)
    assert network.sessions() == sessions

    cluster.administer(lambda client: client.delete(frr.CONFIGURATIONS, "routed", NAMESPACE))
    cluster.wait(lambda: not network.sessions(), "the sessions have ended")


def metallb_objects() -> list[Object]:
    """A BGP setup with a password in a Secret, BFD, a community and only one of the two timers."""
    made = partial(metallb.make_object, "metallb.io/v1beta1")
    peer = {"myASN": 64512, "peerASN": 64500, "peerPort": 179, "holdTime": "10s", "bfdProfile": "fast"}
    peer |= {"passwordSecret": {"name": "router", "namespace": NAMESPACE}, "connectTime": "5s"}
    objects = [
        made("IPAddressPool", "routed", {"addresses": bgp.POOL["ranges"]}),
        made("BGPAdvertisement", "all", {"communities": ["64512:7"]}),
        made("BFDProfile", "fast", {"receiveInterval": 300}),
        *(
            metallb.make_object("metallb.io/v1beta2", "BGPPeer", name, {**peer, "peerAddress": address})
            for name, address in (("v4", "172.30.0.100"), ("v6", "fd30::100"))
        ),
    ]
    for item in objects:
        item["metadata"]["namespace"] = NAMESPACE
    return objects


async def configure_metallb(client: Client) -> None:
    """Creates what the speakers read."""
    await define(client, *metallb.definitions())
    await client.create(SECRETS, bgp.guide_objects()["Secret"], NAMESPACE)
    for item in metallb_objects():
        await client.create(metallb.kind_of(item), item, NAMESPACE)


@pytest.mark.skipif(not find_supplied(metallb.SPEAKER), reason=f"{metallb.SPEAKER} is not in THIRD_PARTY_BIN")
def test_from_metallb_and_back(cluster: AnnouncingCluster, network: FrrK8s) -> None:
    """Neither direction resets a session or withdraws a route."""
    cluster.administer(configure_metallb)
    speakers = [network.start_speaker(name) for name in cluster.daemons]
    wait_for_routes(network, 1)
    cluster.wait(lambda: len(network.sessions()) == 4, "all sessions are established")
    sessions = network.sessions()

    conversion = read_metallb(metallb_objects(), bgp=True)
    (template,), (pool,) = conversion.templates, conversion.pools
    cluster.administer(lambda client: client.create(frr.CONFIGURATIONS, {**template}, NAMESPACE))
    cluster.start(*cluster.daemons)
    cluster.daemons["node-1"].ask("POST", "/v1/pools", pool)
    cluster.wait(lambda: len(bgp.copies(cluster)) == 2, "the webhook has accepted the copies")
    time.sleep(RELOAD_S)
    for name, speaker in zip(cluster.daemons, speakers, strict=True):
        speaker.terminate()
        speaker.wait()
        cluster.administer(methodcaller("delete", frr.CONFIGURATIONS, f"metallb-{name}", NAMESPACE))
    time.sleep(RELOAD_S)
    assert network.sessions() == sessions
    assert "(64512,7)" in network.ask_router(f"show route {V4}/32 all")

    for name in cluster.daemons:
        network.start_speaker(name)

    def count_speaker_prefixes() -> list[int]:
        items = cluster.administer(lambda client: client.listing(frr.CONFIGURATIONS, NAMESPACE)).items
        own = (item["spec"]["bgp"] for item in items if item["metadata"]["name"].startswith("metallb-"))
        return [len(router.get("prefixes", ())) for spec in own for router in spec.get("routers", ())]

    cluster.wait(lambda: count_speaker_prefixes() == [3, 1], "the speakers advertise again")
    cluster.administer(lambda client: client.delete(frr.CONFIGURATIONS, "bgp", NAMESPACE))
    cluster.wait(lambda: not bgp.copies(cluster), "the copies are gone")
    time.sleep(RELOAD_S)
    assert network.sessions() == sessions
