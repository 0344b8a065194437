"""Real daemons keep their FRRConfigurations up to date on a real API server, without FRR-K8s."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from functools import partial

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.installation import define
from support import bgp
from support.bgp import NAMESPACE, V4, V6
from weaveipam.daemon.kubernetes.bgp.advertiser import PAUSE_S
from weaveipam.kube import frr
from weaveipam.kube.client import NODES, Object
from weaveipam.kube.service_status import SERVICES, Announced

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
]
BOTH = [f"{V4}/32", f"{V6}/128"]


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AnnouncingCluster]:
    """Two nodes with a `bgp` pool, and a `Local` Service whose endpoint is on node-1."""
    with AnnouncingCluster(tmp_path_factory.mktemp("bgp"), own_api_server.kubeconfig, 2, "test") as cluster:
        cluster.administer(partial(bgp.prepare, nodes=cluster.daemons))
        cluster.add_service("web", [Announced(V4, "bgp"), Announced(V6, "bgp")], ["node-1"], "Local")
        cluster.start(*cluster.daemons)
        cluster.daemons["node-1"].ask("POST", "/v1/pools", bgp.POOL)
        yield cluster


def wait_for_prefixes(cluster: AnnouncingCluster, *expected: list[str]) -> dict[str, Object]:
    """Waits until the nodes' copies list these prefixes, and returns the copies."""

    def has_arrived() -> bool:
        found = sorted(bgp.copies(cluster).items())
        return [item["spec"]["bgp"]["routers"][0]["prefixes"] for _, item in found] == list(expected)

    cluster.wait(has_arrived, f"the copies have {expected}")
    return bgp.copies(cluster)


def outage(cluster: AnnouncingCluster, node: str) -> str:
    """Why a daemon considers the Service's first address unserved, if it does."""
    entries = cluster.daemons[node].ask("GET", "/v1/announcements")["addresses"]
    return entries[0]["reason"] if entries else "unknown"


def test_copies_follow_the_cluster(cluster: AnnouncingCluster) -> None:
    """From a missing FRR-K8s to a deleted pool, each step shows in the copies or in `check`."""
    cluster.wait(lambda: bgp.findings(cluster) == {"bgp-unavailable"}, "FRR-K8s is reported as missing")
    cluster.wait(lambda: outage(cluster, "node-2") == "NoFitNode", "the other node knows of the outage")
    cluster.administer(lambda it: define(it, *map(bgp.minimal_crd, (frr.CONFIGURATIONS, frr.SESSION_STATES))))
    cluster.wait(lambda: bgp.findings(cluster) == {"bgp-pool-uncovered"}, "the template is missing")

    template = bgp.guide_objects()["FRRConfiguration"]
    cluster.administer(lambda client: client.create(frr.CONFIGURATIONS, template, NAMESPACE))
    first = wait_for_prefixes(cluster, BOTH, [])["node-1"]
    assert first["spec"]["nodeSelector"] == {"matchLabels": {"kubernetes.io/hostname": "node-1"}}
    assert [owner["name"] for owner in first["metadata"]["ownerReferences"]] == [frr.ROLE]
    cluster.wait(lambda: not bgp.findings(cluster) and not outage(cluster, "node-2"), "all is well")
    assert cluster.holders(V4) == cluster.holders(V6) == []

    rules = ["ip", "netns", "exec", str(cluster.lab.place("node-2").namespace), "iptables-save", "-tmangle"]
    cluster.wait(lambda: f"-d {V4}/32 -j DROP" in subprocess.check_output(rules, text=True), "nothing loops")

    cluster.move_endpoints("web", ["node-2"])
    before = wait_for_prefixes(cluster, [], BOTH)["node-2"]
    cluster.routes["node-2"].kill()
    cluster.daemons["node-2"].terminate()
    cluster.move_endpoints("web", ["node-1", "node-2"])
    cluster.start("node-2")
    cluster.wait(lambda: not outage(cluster, "node-2"), "the restarted daemon has elected")
    assert wait_for_prefixes(cluster, BOTH, BOTH)["node-2"] == before

    cluster.administer(lambda it: it.delete(frr.CONFIGURATIONS, before["metadata"]["name"], NAMESPACE))
    wait_for_prefixes(cluster, BOTH, BOTH)
    change = {"spec": {"nodeSelector": {"matchLabels": {"kubernetes.io/hostname": "node-1"}}}}
    cluster.administer(lambda client: client.patch(frr.CONFIGURATIONS, "routed", change, NAMESPACE))
    wait_for_prefixes(cluster, BOTH)
    cluster.administer(lambda client: client.delete(SERVICES, "web", "default"))
    wait_for_prefixes(cluster, [])
    cluster.daemons["node-1"].ask("DELETE", "/v1/pools/routed")
    wait_for_prefixes(cluster)


def test_a_node_withdraws_and_reports_its_own_failures(cluster: AnnouncingCluster) -> None:
    """A Node without a network keeps its routes but starts none, and a rejected reload is reported."""
    node_states = bgp.minimal_crd(frr.NODE_STATES)
    node_states["spec"]["scope"] = "Cluster"
    cluster.administer(lambda client: define(client, bgp.minimal_crd(frr.CONFIGURATIONS), node_states))
    template = bgp.guide_objects()["FRRConfiguration"]
    cluster.administer(lambda client: client.create(frr.CONFIGURATIONS, template, NAMESPACE))
    wait_for_prefixes(cluster, BOTH, [])

    def set_unavailable(status: str) -> None:
        change = {"status": {"conditions": [{"type": "NetworkUnavailable", "status": status}]}}
        cluster.administer(lambda client: client.patch(NODES, "node-1", change, part="status"))

    set_unavailable("True")
    time.sleep(2 * PAUSE_S)
    wait_for_prefixes(cluster, BOTH, [])
    own = f"{frr.NODE_KEY}=node-1"
    (copy,) = cluster.administer(
        lambda client: client.listing(frr.CONFIGURATIONS, NAMESPACE, labels=own)
    ).items
    cluster.administer(lambda client: client.delete(frr.CONFIGURATIONS, copy["metadata"]["name"], NAMESPACE))
    wait_for_prefixes(cluster, [], [])
    cluster.wait(lambda: outage(cluster, "node-2") == "NoFitNode", "the other node knows of the outage")
    set_unavailable("False")
    wait_for_prefixes(cluster, BOTH, [])

    log = "ERROR: vtysh failed:\nb'line 9: % Unknown command: routr bgp\\n\\n'\n\nLines To Delete"
    state = {
        "apiVersion": frr.NODE_STATES.api_version,
        "kind": frr.NODE_STATES.name,
        "metadata": {"name": "node-1"},
        "status": {"lastConversionResult": "success", "lastReloadResult": log},
    }
    cluster.administer(lambda client: client.create(frr.NODE_STATES, state))
    cluster.wait(lambda: bgp.findings(cluster) == {"bgp-copy-refused"}, "the reload is reported")
    assert "(line 9: % Unknown command: routr bgp)" in str(cluster.daemons["node-1"].ask("GET", "/v1/check"))
