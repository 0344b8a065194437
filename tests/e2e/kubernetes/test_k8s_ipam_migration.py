"""The guide docs/network-instances.md leads from the real k8s-ipam to weaveipam."""

from __future__ import annotations

import json
from collections.abc import Iterator
from ipaddress import ip_interface
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.kubernetes import workload
from support import add_on
from support.chart import ROOT, needs_helm
from support.kubernetes_page import User, sections, user_of_new_cluster
from support.network_plans import GATEWAY, claim, instance, prefix
from support.product_images import load_image
from support.supplied import supplied

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

INSTALL, STOP, IMPORT, ENABLE = sections(ROOT / "docs" / "network-instances.md")["Migrate from k8s-ipam"]
IMAGE, CLAIMS = "registry.example.org/k8s-ipam:test", "ipclaims.ipam.resource.nephio.org"
STATIC, DYNAMIC = {"net": "static"}, {"net": "dynamic"}
POOL: dict[str, Any] = {"kind": "pool", "createPrefix": True, "prefixLength": 16}
GRPC_ONLY = claim("vpc", "grpc-only", **POOL)
OBJECTS = [
    instance("vpc", "10.0.0.0/8"),
    prefix("vpc", "static", "10.0.5.1/24", kind="network", labels=STATIC | GATEWAY),
    claim("vpc", "lan", kind="network", createPrefix=True, prefixLength=24, labels=DYNAMIC | GATEWAY),
    claim("vpc", "first-host", DYNAMIC, kind="network"),
    claim("vpc", "indexed", STATIC, kind="network", index=7),
    claim("vpc", "other-family", STATIC, kind="network", addressFamily="ipv6"),
    GRPC_ONLY,
]


def run_k8s_ipam(user: User, namespace: str, server: str) -> None:
    """Runs k8s-ipam, whose reconcilers claim through the gRPC server at this address."""
    user.run(f"kubectl create namespace {namespace}")
    account = f"--serviceaccount {namespace}:default"
    user.run(f"kubectl create clusterrolebinding {namespace} --clusterrole cluster-admin {account}")
    settings = {f"ENABLE_{kind}": "true" for kind in ("IPCLAIM", "IPPREFIX", "NETWORKINSTANCE")}
    settings["RESOURCE_BACKEND"] = f"{server}:9999"
    container = {"name": "it", "image": IMAGE, "env": [{"name": k, "value": v} for k, v in settings.items()]}
    labels = {"app": "k8s-ipam"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    metadata = {"name": "resource-backend-controller", "namespace": namespace}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}
    workload.apply(user.cluster, [deployment])


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of one node with another pod network, and k8s-ipam with some claims."""
    manager = supplied("k8s-ipam/manager")
    with user_of_new_cluster("k8s-ipam", 1, tmp_path) as user:
        add_on.configure_pod_network(user, user.nodes[0])
        load_image(user, IMAGE, [manager])
        user.run(f"for file in {manager.parent}/crd/{{ipam,vlan}}.*.yaml; do kubectl apply -f $file; done")
        user.repeat("kubectl wait --for condition=Established crd --all")
        run_k8s_ipam(user, "backend-system", "127.0.0.1")
        for item in OBJECTS:
            create(user, item)
        yield user


def create(user: User, item: dict[str, Any]) -> None:
    """Creates a resource, and waits until it is ready."""
    workload.apply(user.cluster, [item])
    name = f"{item['kind']}.ipam.resource.nephio.org/{item['metadata']['name']}"
    user.run(f"kubectl wait {name} --for condition=Ready --timeout 3m")


def results(user: User) -> dict[str, tuple[object, str]]:
    """The prefix of each prefix claim, and the address and gateway of each other claim."""
    found: dict[str, tuple[object, str]] = {}
    for item in json.loads(user.run(f"kubectl get {CLAIMS} -o json"))["items"]:
        result, gateway = ip_interface(item["status"]["prefix"]), item["status"].get("gateway", "")
        is_prefix = item["spec"].get("createPrefix")
        found[item["metadata"]["name"]] = (result.network, "") if is_prefix else (result, gateway)
    return found


def test_resources_and_grpc_clients_keep_their_addresses(user: User) -> None:
    """Nothing is renumbered, a new claim avoids a gRPC client's prefix, and Nokia's client gets that back."""
    before = results(user)
    user.run(INSTALL)
    user.run(STOP)
    # Without its resource, the claim exists only in k8s-ipam's ConfigMap, like that of a gRPC client.
    user.run(f"""kubectl patch {CLAIMS} grpc-only --type merge -p '{{"metadata":{{"finalizers":null}}}}'""")
    user.run(f"kubectl delete {CLAIMS} grpc-only")
    user.run(IMPORT)
    user.run(ENABLE)

    create(user, claim("vpc", "new", **POOL))
    served = 'jsonpath={.status.conditions[?(@.type==\\"Ready\\")].observedGeneration}=1'
    user.run(f'kubectl wait {CLAIMS} --all --for "{served}" --timeout 2m')
    user.run("kubectl wait ipam --all --for condition=Ready --timeout 1m")
    after = results(user)
    assert after.pop("new") != before["grpc-only"]
    assert after | {"grpc-only": before["grpc-only"]} == before
    for name in ("lan", "indexed", "other-family"):
        user.repeat(f"kubectl get events | grep 'Inherited .*/{name} '")

    # k8s-ipam's reconcilers are now the gRPC client, in a pod of the other pod network.
    user.run("kubectl -n kube-system scale deployment weaveipam-controller --replicas 0")
    user.repeat("! kubectl -n kube-system get pods | grep weaveipam-controller")
    server = user.run("kubectl -n kube-system get service weaveipam-grpc -o jsonpath={.spec.clusterIP}")
    run_k8s_ipam(user, "nephio-system", server)
    create(user, GRPC_ONLY)
    assert results(user).items() >= before.items()
