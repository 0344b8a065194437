"""The commands and examples of docs/cluster-api.md work on a real API server, and keep all objects."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.waiting import wait_until
from support.management import Kubectl, Replicas, named

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
GROUP = "ipam.cluster.x-k8s.io"
SPACE = "kube-system"
INSTALLED = "deployments,serviceaccounts,secrets,services,roles,rolebindings,clusterroles,clusterrolebindings"

pytestmark = [pytest.mark.slow, pytest.mark.sources]


def blocks(heading: str, language: str) -> list[str]:
    """The examples in one language below a heading."""
    text = (ROOT / "docs" / "cluster-api.md").read_text()
    _, _, section = text.partition(f"# {heading}\n")
    assert section, heading
    return [
        found
        for kind, found in BLOCK.findall(re.split(r"^#+ ", section, flags=re.MULTILINE)[0])
        if kind == language
    ]


class Operator:
    """Runs the commands of the page."""

    def __init__(self, kubectl: Kubectl, replicas: Replicas) -> None:
        self._kubectl = kubectl
        self._replicas = replicas

    def run(self, heading: str) -> list[str]:
        """Runs all commands below a heading, and returns their outputs."""
        lines = "".join(blocks(heading, "sh")).splitlines()
        return [self._run(shlex.split(line, comments=True)) for line in lines]

    def _run(self, words: list[str]) -> str:
        if words[0] == "clusterctl":
            return self._clusterctl(words[1], words[3])
        if "rollout" in words:  # no kubelet runs here
            self._replicas.start()
            ready = {"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2, "readyReplicas": 2}
            status = json.dumps({"status": {**ready, "observedGeneration": 99}})
            name = ("deployment", "weaveipam-controller", "--subresource=status", "--type=merge")
            self._kubectl("-n", SPACE, "patch", *name, "-p", status)
        assert words[0] == "kubectl"
        return self._kubectl(*words[1:])

    def _clusterctl(self, command: str, provider: str) -> str:
        """Changes a provider's objects as clusterctl does. `init` merges into existing CRDs."""
        if command == "init":
            for item in foreign_definitions(provider):
                self._kubectl(
                    "patch", "crd", item["metadata"]["name"], "--type=merge", "-p", json.dumps(item)
                )
            return self._kubectl("create", "-f", "-", typed=yaml.safe_dump_all(program(provider)))
        labels = ",".join(f"{key}={value}" for key, value in labels_of(provider).items())
        return self._kubectl("delete", "deployments,validatingwebhookconfigurations", "-A", "-l", labels)


def labels_of(provider: str) -> dict[str, str]:
    """The labels of all objects that clusterctl has installed."""
    return {"clusterctl.cluster.x-k8s.io": "", "cluster.x-k8s.io/provider": f"ipam-{provider}"}


def program(provider: str) -> Iterator[dict[str, Any]]:
    """The objects of the other IPAM provider. While it does not run, its webhook rejects all pool changes."""
    about = {"name": f"{provider}-system", "namespace": "default", "labels": labels_of(provider)}
    pod = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "manager", "image": "none"}]}}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": pod}
    yield {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": about, "spec": spec}
    rule = {
        "apiGroups": [GROUP, "ipam.metal3.io"],
        "apiVersions": ["*"],
        "operations": ["CREATE", "UPDATE", "DELETE"],
        "resources": ["inclusterippools", "ippools"],
    }
    webhook = {
        "name": "pools.example.com",
        "rules": [rule],
        "clientConfig": {"service": {"name": "missing", "namespace": "default"}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    }
    yield {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": f"{provider}-webhook", "labels": labels_of(provider)},
        "webhooks": [webhook],
    }


def foreign_definitions(provider: str) -> Iterator[dict[str, Any]]:
    """The pool CRDs as the other provider installs them, with conversion from an older version."""
    file = {"in-cluster": "cluster-api.yaml", "metal3": "metal3.yaml"}[provider]
    for item in yaml.safe_load_all((ROOT / "deploy" / "claims" / file).read_text()):
        if item["kind"] == "CustomResourceDefinition":
            item["metadata"]["labels"] = labels_of(provider)
            schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
            older = {
                "name": "v1alpha0",
                "served": True,
                "storage": False,
                "schema": {"openAPIV3Schema": schema},
            }
            item["spec"]["versions"].append(older)
            service = {"name": "missing", "namespace": "default"}
            webhook = {"clientConfig": {"service": service}, "conversionReviewVersions": ["v1"]}
            item["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
            yield item


IN_CLUSTER = """
apiVersion: ipam.cluster.x-k8s.io/v1alpha2
kind: InClusterIPPool
metadata: {name: old, namespace: default, finalizers: [ipam.cluster.x-k8s.io/ProtectPool]}
spec: {addresses: [10.9.0.0/24], prefix: 24}
---
apiVersion: ipam.cluster.x-k8s.io/v1beta2
kind: IPAddressClaim
metadata: {name: old, namespace: default, finalizers: [ipam.cluster.x-k8s.io/ReleaseAddress]}
spec: {poolRef: {apiGroup: ipam.cluster.x-k8s.io, kind: InClusterIPPool, name: old}}
---
apiVersion: ipam.cluster.x-k8s.io/v1beta2
kind: IPAddress
metadata: {name: old, namespace: default, finalizers: [ipam.cluster.x-k8s.io/ProtectAddress]}
spec:
  address: 10.9.0.77
  prefix: 24
  claimRef: {name: old}
  poolRef: {apiGroup: ipam.cluster.x-k8s.io, kind: InClusterIPPool, name: old}
"""
METAL3 = """
apiVersion: ipam.metal3.io/v1alpha1
kind: IPPool
metadata: {name: metal, namespace: default, finalizers: [ippool.ipam.metal3.io]}
spec: {namePrefix: metal, prefix: 24, pools: [{subnet: 10.8.0.0/24}]}
---
apiVersion: ipam.metal3.io/v1alpha1
kind: IPClaim
metadata: {name: metal, namespace: default, finalizers: [ipclaim.ipam.metal3.io]}
spec: {pool: {name: metal}}
---
apiVersion: ipam.metal3.io/v1alpha1
kind: IPAddress
metadata: {name: metal-10-8-0-77, namespace: default, finalizers: [ipaddress.ipam.metal3.io]}
spec: {address: 10.8.0.77, prefix: 24, claim: {name: metal}, pool: {name: metal}}
"""


@pytest.fixture
def kubeconfig(own_api_server: ApiServer) -> Path:
    """A dedicated API server, because the guide replaces CRDs and controllers."""
    return own_api_server.kubeconfig


def test_users_of_both_programs_switch_and_go_back(kubeconfig: Path, tmp_path: Path) -> None:
    """Each claim keeps its address before, during and after a switch from another provider and back."""
    kubectl = Kubectl(kubeconfig, ROOT)
    replicas = Replicas(kubectl, kubeconfig, tmp_path)
    operator = Operator(kubectl, replicas)
    kubectl("create", "-f", "-", typed=yaml.safe_dump_all(map(named, definitions("v1beta2", "v1beta1"))))
    for provider in ("in-cluster", "metal3"):
        kubectl("create", "-f", "-", typed=yaml.safe_dump_all(foreign_definitions(provider)))
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    kubectl("create", "-f", "-", typed=f"{IN_CLUSTER}---{METAL3}")
    for provider in ("in-cluster", "metal3"):
        kubectl("create", "-f", "-", typed=yaml.safe_dump_all(program(provider)))

    def addresses() -> dict[str, str]:
        kinds = (f"ipaddresses.{GROUP}", "ipaddresses.ipam.metal3.io")
        return {
            item["metadata"]["name"]: item["spec"]["address"]
            for kind in kinds
            for item in kubectl.items(kind)
        }

    before = addresses()
    try:
        operator.run("From the in-cluster provider")
        operator.run("From Metal3's IP address manager")
        wait_until(lambda: "addressRef" in kubectl.items("ipaddressclaims")[0].get("status", {}))
        wait_until(lambda: "address" in kubectl.items("ipclaims")[0].get("status", {}))
        kubectl("apply", "-f", "-", typed="---\n".join(blocks("Example", "yaml")))
        _, address, table, _ = operator.run("Example")
        assert "10.20.0.100" == address
        assert "10.20.0.100-10.20.0.199" in table
        assert before == addresses()
        operator.run("Uninstall")
        assert "weaveipam" not in kubectl(
            "get", f"{INSTALLED},validatingwebhookconfigurations", "-A", "-o", "name"
        )
        operator.run("Switch back")
    finally:
        replicas.end()

    assert before == addresses()
    pools = [item["metadata"] for kind in ("inclusterippools", "ippools") for item in kubectl.items(kind)]
    assert {"old", "machines", "metal"} == {pool["name"] for pool in pools if "deletionTimestamp" not in pool}
    assert {"in-cluster-system"} == {item["metadata"]["name"] for item in kubectl.items("deployments")}


@pytest.mark.nightly
def test_a_new_user_installs_and_removes_everything(kubeconfig: Path, tmp_path: Path) -> None:
    """Without pools, an uninstall can delete the CRDs too, and nothing blocks it."""
    kubectl = Kubectl(kubeconfig, ROOT)
    replicas = Replicas(kubectl, kubeconfig, tmp_path)
    operator = Operator(kubectl, replicas)
    kubectl("create", "-f", "-", typed=yaml.safe_dump_all(map(named, definitions("v1beta2", "v1beta1"))))
    try:
        operator.run("Install")
        kubectl("apply", "-f", "-", typed="---\n".join(blocks("Example", "yaml")))
        assert "10.20.0.100" == operator.run("Example")[1]
        kubectl("delete", "inclusterippool", "machines")
        operator.run("Uninstall")
    finally:
        replicas.end()
    kubectl("delete", "--ignore-not-found", "-f", "deploy/claims/cluster-api.yaml")

    assert "pools" not in kubectl("get", "crd", "-o", "name")


def test_pools_may_have_an_empty_gateway(kubeconfig: Path) -> None:
    """
    A pool may have an empty gateway, which the in-cluster provider accepts too.

    Templates write an empty gateway if their variable is not set.
    """
    kubectl = Kubectl(kubeconfig, ROOT)
    kubectl("apply", "-f", "deploy/claims/cluster-api.yaml")
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    specs: dict[str, dict[str, Any]] = {
        "InClusterIPPool": {"addresses": ["fd00::/64"], "prefix": 64},
        "InClusterPrefixPool": {"prefixes": ["fd01::/48"], "allocationPrefixLength": 64},
    }
    head = {"apiVersion": f"{GROUP}/v1alpha2", "metadata": {"name": "empty"}}
    pools = [
        {**head, "kind": scope + kind, "spec": {**spec, "gateway": ""}}
        for scope in ("", "Global")
        for kind, spec in specs.items()
    ]

    assert 4 == kubectl("create", "-f", "-", typed=yaml.safe_dump_all(pools)).count("created")
