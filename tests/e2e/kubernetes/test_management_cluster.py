"""`deploy/management`, its webhook and the provider for clusterctl run on nodes with another pod network."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.kubernetes import install, observe, reference
from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support.management import named
from tools.release import provider
from tools.release.images import Image

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
GROUP = "ipam.cluster.x-k8s.io"
CONTROLLER = "weaveipam-controller"
SLOW_S = 120.0
"""Extra seconds for pods to start, and for a Lease to expire, on a busy machine."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]


class Management:
    """The administrator of a management cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def kubectl(self, *words: str, typed: str | None = None) -> str:
        """The output of a command, which must succeed."""
        done = self.cluster.control.kubectl(words, text=typed)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def install(self) -> None:
        """Applies the manifests, and waits until both replicas are ready."""
        # This server is older than some fields of the definitions.
        self.kubectl("apply", "--validate=false", "-f", str(DEPLOY / "claims" / "cluster-api.yaml"))
        self.kubectl("apply", "-k", str(DEPLOY / "claims-webhook"))
        self.kubectl("apply", "-k", str(DEPLOY / "management"))
        self.kubectl("-n", "kube-system", "rollout", "status", f"deployment/{CONTROLLER}", "--timeout=3m")

    def pods(self) -> list[dict[str, Any]]:
        """The replicas."""
        return observe.objects(self.cluster, "pods", f"--selector=app.kubernetes.io/name={CONTROLLER}")

    def leader(self) -> dict[str, Any]:
        """The pod that holds the Lease."""
        holder = self.kubectl(
            "-n", "kube-system", "get", "lease", CONTROLLER, "--output=jsonpath={.spec.holderIdentity}"
        )
        (pod,) = (pod for pod in self.pods() if pod["metadata"]["name"] in holder)
        return pod

    def claim(self, *names: str) -> None:
        """Creates claims, and waits until they have addresses."""
        pool_reference = {"apiGroup": GROUP, "kind": "InClusterIPPool", "name": "machines"}
        claim = {
            "apiVersion": f"{GROUP}/v1beta2",
            "kind": "IPAddressClaim",
            "spec": {"poolRef": pool_reference},
        }
        claims = yaml.safe_dump_all({**claim, "metadata": {"name": name}} for name in names)
        self.kubectl("create", "-f", "-", typed=claims)
        self.kubectl("wait", "--for=condition=Ready", "--timeout=3m", "ipaddressclaim", *names)

    def addresses(self) -> dict[str, str]:
        """The address of each claim."""
        items = observe.objects(self.cluster, f"ipaddresses.{GROUP}")
        return {item["metadata"]["name"]: item["spec"]["address"] for item in items}

    def try_pool(self, addresses: str) -> str:
        """The log of kubectl for a trial change of the pool. Old releases show the reason only there."""
        words = ["apply", "--dry-run=server", "--v=8", "-f", "-"]
        return self.cluster.control.kubectl(words, text=pool(addresses)).stderr


def pool(addresses: str) -> str:
    """The pool `machines`."""
    head = {"apiVersion": f"{GROUP}/v1alpha2", "kind": "InClusterIPPool", "metadata": {"name": "machines"}}
    return yaml.safe_dump({**head, "spec": {"addresses": [addresses], "prefix": 24}})


@pytest.fixture
def management() -> Iterator[Management]:
    """Two nodes with the plugins `bridge` and `host-local`, and the CRDs of Cluster API."""
    remove_leftovers()
    cluster = Cluster(f"management-{os.getpid()}")
    try:
        cluster.start(2, print, with_image=True)
        reference.install(cluster)
        install.wait_nodes_ready(cluster, time.monotonic())
        wait_until(lambda: not any(node["spec"].get("taints") for node in observe.objects(cluster, "nodes")))
        made = Management(cluster)
        made.kubectl("apply", "-f", "-", typed=yaml.safe_dump_all(map(named, definitions("v1beta2"))))
        yield made
    finally:
        cluster.stop()


@pytest.mark.timeout(900)
def test_claims_are_served_through_failures_and_a_new_installation(management: Management) -> None:
    """Claims keep their addresses when the leader's pod or node is lost, and when weaveipam is removed."""
    management.install()
    management.kubectl("apply", "-f", "-", typed=pool("10.20.0.100-10.20.0.199"))
    management.claim("a")
    assert {"node-1", "node-2"} == {pod["spec"]["nodeName"] for pod in management.pods()}
    assert {0} == {
        status["restartCount"] for pod in management.pods() for status in pod["status"]["containerStatuses"]
    }
    wait_until(
        lambda: "10.20.0.100 is in use" in management.try_pool("10.20.0.150-10.20.0.199"),
        timeout_s=TIMEOUT_S + SLOW_S,
    )

    management.kubectl("-n", "kube-system", "delete", "pod", management.leader()["metadata"]["name"])
    management.claim("b")

    management.kubectl("delete", "-k", str(DEPLOY / "management"))
    wait_until(lambda: not management.pods(), timeout_s=TIMEOUT_S + SLOW_S)
    management.install()
    management.claim("c")

    lost = management.leader()["spec"]["nodeName"]
    next(node for node in management.cluster.nodes if node.name == lost).halt()
    management.claim("d")

    assert lost != management.leader()["spec"]["nodeName"]
    assert {name: f"10.20.0.{100 + number}" for number, name in enumerate("abcd")} == management.addresses()


@pytest.mark.timeout(900)
def test_the_provider_serves_claims_through_an_upgrade(management: Management) -> None:
    """Claims are served across an upgrade, in which clusterctl deletes all but the namespace and CRDs."""
    objects = provider.components(Image.parse("weaveipam"))
    kept = {"Namespace", "CustomResourceDefinition"}
    replaced = yaml.safe_dump_all(item for item in objects if item["kind"] not in kept)
    rollout = ("-n", provider.NAMESPACE, "rollout", "status", f"deployment/{CONTROLLER}", "--timeout=3m")

    management.kubectl("create", "-f", "-", typed=yaml.safe_dump_all(objects))
    management.kubectl(*rollout)
    management.kubectl("apply", "-f", "-", typed=pool("10.20.0.100-10.20.0.199"))
    management.claim("a")

    management.kubectl("delete", "-f", "-", typed=replaced)
    management.kubectl("create", "-f", "-", typed=replaced)
    management.kubectl(*rollout)
    management.claim("b")

    assert {"a": "10.20.0.100", "b": "10.20.0.101"} == management.addresses()
    wait_until(
        lambda: "10.20.0.100 is in use" in management.try_pool("10.20.0.101-10.20.0.199"),
        timeout_s=TIMEOUT_S + SLOW_S,
    )
