"""The preview of an import asks a real API server whether the daemons may use FRR-K8s."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from support.kubernetes_page import ROOT, Kubectl
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.preview import preview
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client

pytestmark = pytest.mark.slow

POOLS = [
    parse_pool({"name": "routed", "ranges": ["198.51.100.0/24"], "services": "bgp"}),
    parse_pool({"name": "quiet", "ranges": ["203.0.113.0/24"], "services": "none"}),
]


def test_bgp_addresses_need_bgp_enabled(own_api_server: ApiServer, tmp_path: Path) -> None:
    """Only the addresses of `bgp` pools are `disabled`, and only until the user applies deploy/bgp."""
    user = Kubectl(own_api_server.kubeconfig, tmp_path)
    user.run(f"kubectl apply -k {ROOT}/deploy/services && kubectl create namespace frr-k8s-system")
    user.run("kubectl -n default create service loadbalancer web --tcp=80")
    user.run(f"kubectl apply -f {ROOT}/deploy/kubernetes/rbac.yaml")
    config = yaml.safe_load(own_api_server.kubeconfig.read_text())
    config["users"][0]["user"] = {"token": user.run("kubectl -n kube-system create token weaveipam").strip()}
    config["contexts"][0]["context"]["namespace"] = "kube-system"
    (tmp_path / "daemon.yaml").write_text(yaml.safe_dump(config))

    async def read_view() -> ClusterView:
        return ClusterView({}, ["a"], {"a": NodeProfile((), terms={})})

    async def read_states() -> list[str]:
        addresses = {"default/web": ["198.51.100.7", "203.0.113.7"]}
        async with Client(from_kubeconfig([tmp_path / "daemon.yaml"])) as client:
            return [row["state"] for row in await preview(client, read_view, POOLS, {}, addresses)]

    assert asyncio.run(read_states()) == ["disabled", "idle"]
    user.run(f"kubectl apply -k {ROOT}/deploy/bgp")
    assert asyncio.run(read_states()) == ["idle", "idle"]
