"""Real daemons take over the pools and pods of Calico and whereabouts from a real API server."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import Attachment, addresses_of, call_plugin
from support.cluster_objects import (
    Object,
    as_list,
    attachment_definition,
    block,
    calico_pool,
    container,
    owner,
    pod,
    pod_owner,
    range_pool,
    reservation,
)
from support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

CALICO = "crd.projectcalico.org"
WHEREABOUTS = "whereabouts.cni.cncf.io"
DEFINED = [
    (CALICO, "v1", "IPPool", "Cluster"),
    (CALICO, "v1", "IPReservation", "Cluster"),
    (CALICO, "v1", "IPAMBlock", "Cluster"),
    (WHEREABOUTS, "v1alpha1", "IPPool", "Namespaced"),
    ("k8s.cni.cncf.io", "v1", "NetworkAttachmentDefinition", "Namespaced"),
]
"""Group, version, kind and scope of the objects."""
ADDRESS = {"type": "vxlanTunnelAddress", "node": "a"}
OBJECTS = [
    calico_pool("default-ipv4-ippool", "10.244.0.0/16", blockSize=26),
    calico_pool("racks", "10.99.0.0/24", nodeSelector="rack == 'b'", disabled=True),
    {**reservation("10.244.7.0/24"), "apiVersion": f"{CALICO}/v1"},
    block(
        "10.244.1.0/26",
        "a",
        {
            0: owner("vxlan-tunnel-addr-a", **ADDRESS),
            1: pod_owner(1, "a", "db/web-0"),
            2: pod_owner(2, "b", "db/web-1"),
        },
    ),
    block("10.244.9.0/26", "", {4: owner("lb-1", type="LoadBalancer", namespace="web", service="shop")}),
    range_pool("10.10.0.0/24", {5: (1, "db/web-0"), 6: (2, "db/web-1")}),
    attachment_definition("db/storage", name="lan", ipam={"type": "whereabouts", "range": "10.10.0.0/24"}),
    pod("db/web-0", "a", {"name": "db/storage", "interface": "net1", "ips": ["10.10.0.5"]}),
    pod("db/web-1", "b", {"name": "db/storage", "interface": "net1", "ips": ["10.10.0.6"]}),
]


def plural(kind: str) -> str:
    """The name of a kind in URLs."""
    return "network-attachment-definitions" if kind.startswith("Network") else f"{kind.lower()}s"


def definition(group: str, version: str, kind: str, scope: str) -> Object:
    """The CRD of a kind whose objects can have any fields."""
    free = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    schema = {"type": "object", "properties": {"spec": free}}
    names = {"plural": plural(kind), "singular": kind.lower(), "kind": kind, "listKind": f"{kind}List"}
    versions = [{"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural(kind)}.{group}"},
        "spec": {"group": group, "scope": scope, "names": names, "versions": versions},
    }


@pytest.fixture
def kubectl(api_server: ApiServer) -> Callable[..., str]:
    """Runs kubectl, and returns its output."""
    places = os.pathsep.join([os.environ.get("KUBEBUILDER_ASSETS", ""), os.environ.get("PATH", "")])
    program = shutil.which("kubectl", path=places)
    if program is None:
        pytest.skip("not in $KUBEBUILDER_ASSETS nor on PATH: kubectl")

    def run(*words: str, said: object = None) -> str:
        command = [program, "--kubeconfig", str(api_server.kubeconfig), *words]
        text = None if said is None else json.dumps(said)
        return subprocess.run(
            command, input=text, check=True, capture_output=True, text=True, timeout=PATIENCE_S
        ).stdout

    return run


@pytest.fixture
def objects(kubectl: Callable[..., str]) -> Callable[..., str]:
    """The `kubectl` function, with the objects created for the duration of the test."""
    kinds = [definition(*defined) for defined in DEFINED]
    names = [f"crd/{kind['metadata']['name']}" for kind in kinds]
    space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "db"}}
    kubectl("apply", "-f", "-", said=as_list(space, *kinds))
    kubectl("wait", "--for=condition=Established", *names)
    kubectl("apply", "-f", "-", said=as_list(*OBJECTS))
    return kubectl


def imported(
    cluster: Cluster, name: str, *words: str, said: str = "", **environ: str
) -> tuple[int, Any, str]:
    """The exit status, JSON output and standard error of an import at a daemon."""
    options = "--socket", str(cluster.daemons[name].socket), "-o", "json"
    ran = forks.run(*options, "import", *words, typed=said, environ=os.environ | environ)
    return ran.returncode, json.loads(ran.stdout or "null"), ran.stderr


def given(cluster: Cluster, name: str) -> dict[str, str]:
    """The pod or key of each address that a daemon has allocated."""
    return {
        address["address"]: "/".join(allocation["labels"].values()) or allocation["key"]
        for allocation in cluster.daemons[name].ask("GET", "/v1/allocations")
        for address in allocation["addresses"]
    }


def test_pods_of_calico_move(
    build_cluster: Callable[..., Cluster], objects: Callable[..., str], api_server: ApiServer
) -> None:
    """
    Each node imports its own Calico pods.

    Deleting a pod releases its address, and new pods get free addresses.
    """
    cluster = build_cluster("a", "b")
    words = ("calico", "--cni-network", "demo")
    access = {"KUBECONFIG": str(api_server.kubeconfig)}
    status, dry, said = imported(cluster, "a", *words, "--dry-run", **access)
    assert (0, 2, {"b": 1}, {}) == (status, dry["taken"], dry["elsewhere"], given(cluster, "a"))
    assert 'kubectl weaveipam --node "$node" import calico - < calico.json' in said
    status, answer, said = imported(cluster, "a", *words, **access)
    assert "10.244.1.2 in pool default-ipv4-ippool" == answer["facts"].pop("still reserved")
    assert (0, "", {**dry, "dry_run": False}) == (status, said, answer)
    assert {"10.244.1.0": "imported/vxlan-tunnel-addr-a", "10.244.1.1": "db/web-0"} == given(cluster, "a")
    cluster.wait_agreed()
    assert "10.244.1.2-10.244.1.63" in cluster.daemons["b"].ask("GET", "/v1/pools")[0]["reserved"]

    kinds = ",".join(f"{plural(kind)}.{group}" for group, _, kind, _ in DEFINED if group == CALICO)
    listed = objects("get", kinds, "-o", "yaml")
    status, answer, _ = imported(cluster, "b", *words, "-", said=listed)
    assert (0, {"default-ipv4-ippool": "exists", "racks": "exists"}) == (
        status,
        {found["name"]: found["outcome"] for found in answer["pools"]},
    )
    assert ({"10.244.1.2": "db/web-1"}, True) == (given(cluster, "b"), answer["complete"])
    assert 2 == imported(cluster, "a", *words, "-", said=listed)[1]["held"]

    pools = {found["name"]: found["definition"] for found in cluster.daemons["a"].ask("GET", "/v1/pools")}
    assert ("rack=b", True) == (pools["racks"]["node_selector"], pools["racks"]["disabled"])
    kept = ["10.244.0.0", "10.244.7.0/24", "10.244.9.4", "10.244.255.255"]
    assert kept == pools["default-ipv4-ippool"]["ranges"][0]["reserve"]
    cluster.runtimes["a"].call("DEL", container(1))
    assert imported(cluster, "a", *words, "-", said=listed)[1]["complete"]
    assert ["10.244.1.0"] == list(given(cluster, "a"))


def test_pods_of_whereabouts_move(
    build_cluster: Callable[..., Cluster],
    objects: Callable[..., str],
    api_server: ApiServer,
    program: Path,
    tmp_path: Path,
) -> None:
    """The CNI plugin can replace the whereabouts plugin, with the same configuration."""
    cluster = build_cluster("a", "b")
    status, answer, _ = imported(cluster, "a", "whereabouts", KUBECONFIG=str(api_server.kubeconfig))
    assert (0, 1, {"": 1}) == (status, answer["taken"], answer["elsewhere"])
    kinds = f"ippools.{WHEREABOUTS},network-attachment-definitions"
    mine = objects("get", "pods", "-A", "--field-selector", "spec.nodeName=b", "-o", "json")
    listed = objects("get", kinds, "-A", "-o", "json") + mine
    status, answer, _ = imported(cluster, "b", "whereabouts", "-", said=listed)
    assert (0, 1, {"": 1}) == (status, answer["taken"], answer["elsewhere"])
    assert ({"10.10.0.5": "db/web-0"}, {"10.10.0.6": "db/web-1"}) == (
        given(cluster, "a"),
        given(cluster, "b"),
    )

    link = tmp_path / "whereabouts"
    link.symlink_to(program)
    ipam = {"type": "whereabouts", "range": "10.10.0.0/24", "socket": str(cluster.daemons["a"].cni_socket)}
    config = {"cniVersion": "0.3.1", "name": "lan", "type": "macvlan", "ipam": ipam}
    old, new = (Attachment(container(number), "/var/run/netns/x", "net1") for number in (1, 3))
    assert addresses_of(call_plugin(link, "ADD", new, config, [tmp_path]))[0] not in {
        "10.10.0.5",
        "10.10.0.6",
    }
    call_plugin(link, "DEL", old, config, [tmp_path])
    assert "10.10.0.5" not in given(cluster, "a")
