"""The objects of the BGP guide, and a cluster in which the daemons may write FRRConfigurations."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable
from pathlib import Path

import yaml

from simulations.testbeds import frr_k8s
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.installation import apply
from weaveipam.kube import frr
from weaveipam.kube.client import Client, Kind, Object

ROOT = Path(__file__).parents[3]
NAMESPACE = frr.DEFAULT_NAMESPACE
POOL = {"name": "routed", "ranges": ["198.51.100.0/24", "2001:db8:1::/112"], "services": "bgp"}
V4, V6 = "198.51.100.7", "2001:db8:1::7"


def guide_example() -> dict[str, Object]:
    """The objects of the guide's example, by kind."""
    (text,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/services/frr-k8s.md").read_text(), re.DOTALL)
    return {item["kind"]: item for item in yaml.safe_load_all(textwrap.dedent(text))}


def guide_objects() -> dict[str, Object]:
    """The guide's example by kind, with the client of an `AnnouncingCluster` as the router, and with IPv6."""
    objects = guide_example()
    (router,) = objects["FRRConfiguration"]["spec"]["bgp"]["routers"]
    router["neighbors"][0]["address"] = "172.30.0.100"
    prefixes = ["2001:db8:1::/112"]
    router["prefixes"] += prefixes
    second = {"address": "fd30::100", "toAdvertise": {"allowed": {"prefixes": prefixes}}}
    router["neighbors"].append(router["neighbors"][0] | second)
    return objects


def minimal_crd(kind: Kind) -> Object:
    """A CRD without a schema or subresources."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": kind.group,
        "scope": "Namespaced",
        "names": {"plural": kind.plural, "kind": kind.name},
        "versions": [{"name": kind.version, "served": True, "storage": True, "schema": schema}],
    }
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}


async def prepare(client: Client, nodes: Iterable[str]) -> None:
    """Creates the namespace of FRR-K8s, labels the Nodes, and grants the daemons' permissions."""
    await frr_k8s.prepare(client, nodes)
    await apply(client, ROOT / "deploy/services/node-rights.yaml", ROOT / "deploy/bgp/rights.yaml")


def copies(cluster: AnnouncingCluster) -> dict[str, Object]:
    """Each node's copy of the only template."""
    listing = cluster.administer(lambda it: it.listing(frr.CONFIGURATIONS, NAMESPACE, labels=frr.NODE_KEY))
    return {item["metadata"]["labels"][frr.NODE_KEY]: item for item in listing.items}


def findings(cluster: AnnouncingCluster, node: str = "node-1") -> set[str]:
    """The kinds of a daemon's findings about BGP."""
    problems = cluster.daemons[node].ask("GET", "/v1/check")
    return {problem["kind"] for problem in problems if problem["kind"].startswith("bgp-")}
