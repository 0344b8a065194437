"""`deploy/management` serves claims without a node agent, with two replicas whose daemons are alone."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support.management import Kubectl, Replicas, named

ROOT = Path(__file__).parents[2]
LEASE_S = 15.0

pytestmark = [pytest.mark.slow, pytest.mark.sources]

POOL = """
apiVersion: ipam.cluster.x-k8s.io/v1alpha2
kind: InClusterIPPool
metadata: {name: machines, namespace: default}
spec: {addresses: [10.1.0.0/24], prefix: 24}
"""


@pytest.fixture
def kubectl(api_server: ApiServer) -> Kubectl:
    """Applies the directory."""
    kubectl = Kubectl(api_server.kubeconfig)
    kubectl("apply", "-f", "-", typed=yaml.safe_dump_all(map(named, definitions("v1beta2", "v1beta1"))))
    # This server is older than some fields of the definitions.
    kubectl("apply", "--validate=false", "-f", str(ROOT / "deploy" / "claims" / "cluster-api.yaml"))
    kubectl("apply", "-k", str(ROOT / "deploy" / "management"))
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    return kubectl


@pytest.fixture
def replicas(api_server: ApiServer, kubectl: Kubectl, tmp_path: Path) -> Iterator[Replicas]:
    """The controller replicas, none of which runs yet."""
    made = Replicas(kubectl, api_server.kubeconfig, tmp_path)
    yield made
    made.end()


def claims(first: int, last: int) -> str:
    """Claims with these numbers."""
    reference = {"apiGroup": "ipam.cluster.x-k8s.io", "kind": "InClusterIPPool", "name": "machines"}
    return yaml.safe_dump_all(
        {
            "apiVersion": "ipam.cluster.x-k8s.io/v1beta2",
            "kind": "IPAddressClaim",
            "metadata": {"name": f"m{number}", "namespace": "default"},
            "spec": {"poolRef": reference},
        }
        for number in range(first, last)
    )


def test_replicas_replace_each_other(kubectl: Kubectl, replicas: Replicas) -> None:
    """Claims get unique addresses although one leader is paused mid-work and another loses its store."""
    kubectl("apply", "-f", "-", typed=POOL)

    def leader() -> str:
        spec = json.loads(kubectl("-n", "kube-system", "get", "lease", "weaveipam-controller", "-o", "json"))
        return str((spec.get("spec") or {}).get("holderIdentity", ""))

    def served(count: int) -> bool:
        found = [
            claim for claim in kubectl.items("ipaddressclaims") if "addressRef" in claim.get("status", {})
        ]
        return len(found) == count

    first = replicas.start()
    before = wait_until(leader)
    kubectl("apply", "-f", "-", typed=claims(0, 20))
    wait_until(lambda: served(20))
    second = replicas.start()
    kubectl("apply", "-f", "-", typed=claims(20, 60))
    first.send(signal.SIGSTOP)
    wait_until(lambda: leader() not in {"", before}, timeout_s=TIMEOUT_S + LEASE_S)
    wait_until(lambda: served(60))
    first.send(signal.SIGCONT)
    kubectl("delete", "ipaddressclaim", *(f"m{number}" for number in range(10)))
    kubectl("apply", "-f", "-", typed=claims(60, 80))
    second.end()
    first.end()
    replicas.start()
    wait_until(lambda: served(70), timeout_s=TIMEOUT_S + LEASE_S)

    addresses = [item["spec"]["address"] for item in kubectl.items("ipaddresses.ipam.cluster.x-k8s.io")]
    assert 70 == len(addresses) == len({*addresses})
    kubectl("delete", "ipaddressclaim", "--all")
    kubectl("delete", "inclusterippool", "machines")
