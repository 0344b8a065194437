"""Machines of the real Metal3 provider switch to weaveipam and back, by the commands of the manual."""

from __future__ import annotations

import base64
import json
import operator
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.kubernetes import image, install, observe, reference
from simulations.testbeds.waiting import wait_until
from support import metal3
from support.kubernetes_page import PATIENCE_S, ROOT, User, sections, user_of_new_cluster
from support.metal3 import kubectl
from support.supplied import supplied
from weaveipam.controller.machine_claims.addresses import CREATED_FOR
from weaveipam.kube.client import Object
from weaveipam.kube.objects import condition_of

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]

GUIDE = ROOT / "docs" / "cluster-api.md"
ADDRESSES = "ipaddresses.ipam.metal3.io"
CLUSTER = """
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata: {name: prod}
spec:
  infrastructureRef: {apiGroup: infrastructure.cluster.x-k8s.io, kind: Metal3Cluster, name: prod}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: Metal3Cluster
metadata: {name: prod}
spec:
  controlPlaneEndpoint: {host: 127.0.0.1, port: 6443}
  cloudProviderEnabled: false
---
apiVersion: ipam.metal3.io/v1alpha1
kind: IPPool
metadata: {name: v4}
spec:
  clusterName: prod
  namePrefix: v4
  prefix: 24
  gateway: 10.20.0.1
  dnsServers: [10.20.0.2]
  pools:
    - {start: 10.20.0.10, end: 10.20.0.11}
    - {start: 10.21.0.10, end: 10.21.0.10, prefix: 25, gateway: 10.21.0.1, dnsServers: [10.21.0.2]}
---
apiVersion: ipam.metal3.io/v1alpha1
kind: IPPool
metadata: {name: v6}
spec:
  clusterName: prod
  namePrefix: v6
  prefix: 64
  gateway: fd20::1
  dnsServers: ["fd20::2"]
  pools: [{start: "fd20::10", end: "fd20::12"}]
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: Metal3DataTemplate
metadata: {name: workers}
spec:
  clusterName: prod
  networkData:
    links:
      ethernets: [{type: phy, id: eth0, macAddress: {string: "02:00:00:00:00:01"}}]
    networks:
      ipv4:
        - id: v4
          link: eth0
          ipAddressFromIPPool: v4
          routes: [{network: 0.0.0.0, gateway: {fromIPPool: v4}, services: {dnsFromIPPool: v4}}]
      ipv6:
        - id: v6
          link: eth0
          ipAddressFromIPPool: v6
          routes: [{network: "::", gateway: {fromIPPool: v6}, services: {dnsFromIPPool: v6}}]
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: Metal3MachineTemplate
metadata: {name: workers}
spec:
  template:
    spec:
      image: {url: "http://127.0.0.1/image", checksum: "http://127.0.0.1/checksum"}
      dataTemplate: {name: workers}
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineDeployment
metadata: {name: workers}
spec:
  clusterName: prod
  replicas: 0
  selector: {matchLabels: {role: worker}}
  rollout:
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata: {labels: {role: worker}}
    spec:
      clusterName: prod
      version: v1.33.0
      bootstrap: {dataSecretName: bootstrap}
      infrastructureRef:
        {apiGroup: infrastructure.cluster.x-k8s.io, kind: Metal3MachineTemplate, name: workers}
"""
"""A dual-stack Cluster with addresses for three machines."""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """The user of a management cluster with Metal3's providers, and a Cluster without machines."""
    for name in ("clusterctl", *metal3.PROVIDERS):
        supplied(name)
    with user_of_new_cluster("metal3", 1, tmp_path, image.NAME) as made:
        reference.install(made.cluster)
        install.wait_nodes_ready(made.cluster, time.monotonic())
        metal3.install_providers(made)
        metal3.add_hosts(made, 4)
        made.repeat(f"kubectl apply -f - <<'END'\n{CLUSTER}\nEND")
        metal3.start_control_plane(made, "prod")
        yield made


def roll_out(user: User, replicas: int, version: str) -> dict[str, Object]:
    """Waits until exactly these machines run, and returns the networks in their hosts' data, by address."""
    metal3.operate_hosts(user)
    patch = {"spec": {"replicas": replicas, "template": {"spec": {"version": version}}}}
    kubectl(user, "patch", "machinedeployment/workers", "--type=merge", "--patch", json.dumps(patch))

    def read_machines() -> list[tuple[str, object]]:
        metal3.operate_hosts(user)
        machines = observe.objects(user.cluster, "machines")
        return [(item["spec"]["version"], condition_of(item, "Ready").get("status")) for item in machines]

    wait_until(
        read_machines,
        accept=lambda machines: machines == [(version, "True")] * replicas,
        timeout_s=2 * PATIENCE_S,
        details=lambda: user.run("kubectl describe machines,metal3datas,ipclaims"),
    )
    networks: dict[str, Object] = {}
    for host in metal3.operate_hosts(user):
        secret = host["spec"]["networkData"]["name"]
        data = base64.b64decode(kubectl(user, "get", "secret", secret, "-o=jsonpath={.data.networkData}"))
        networks |= {network["ip_address"]: network for network in yaml.safe_load(data)["networks"]}
    assert len(networks) == 2 * replicas
    wait_until(lambda: address_objects(user).keys() == networks.keys(), timeout_s=PATIENCE_S)
    return networks


def address_objects(user: User) -> dict[str, tuple[str, bool]]:
    """Returns the UID of each IPAddress and whether weaveipam has created it, by address."""
    found = {item["spec"]["address"]: item["metadata"] for item in observe.objects(user.cluster, ADDRESSES)}
    return {ip: (about["uid"], CREATED_FOR in about.get("annotations", {})) for ip, about in found.items()}


def migrate(user: User) -> None:
    """Follows the guide, and waits until weaveipam serves the pools and its webhook protects them."""
    user.run(*sections(GUIDE)["From Metal3's IP address manager"])
    user.run("kubectl wait --for=condition=Ready ippools --all --timeout=3m")
    shrink = json.dumps({"spec": {"pools": [{"start": "10.20.0.10", "end": "10.20.0.10"}]}})
    attempt = f"kubectl patch ippool v4 --dry-run=server --type=merge --patch '{shrink}'"
    user.repeat(f"{attempt} 2>&1 | grep 'in use, but not in IPPool v4'")


def switch_back(user: User) -> None:
    """Follows the guide, and waits until only Metal3's IP address manager runs."""
    guide = sections(GUIDE)
    user.run(*guide["Uninstall"])
    user.run(guide["Switch back"][0].replace("in-cluster", "metal3"))
    user.run("kubectl wait --for=condition=Available deployments --all --all-namespaces --timeout=3m")
    wait_until(lambda: "weaveipam" not in user.run("kubectl get pods --all-namespaces"))


def delete_cluster(user: User) -> None:
    """Deletes the Cluster, and waits until none of its pools, claims and addresses is left."""

    def list_remaining() -> str:
        metal3.operate_hosts(user)
        return user.run(f"kubectl get clusters,metal3datas,ippools,ipclaims,{ADDRESSES} -o name")

    user.run("kubectl delete cluster prod --wait=false")
    wait_until(list_remaining, accept=operator.not_, timeout_s=PATIENCE_S)


@pytest.mark.timeout(1800)
def test_machines_are_migrated_upgraded_and_switched_back(user: User) -> None:
    """Both providers give machines the same network data, and each releases the other's addresses."""
    expected = roll_out(user, 3, "v1.33.0")
    roll_out(user, 2, "v1.33.0")  # leaves one spare address in each pool
    before = address_objects(user)

    migrate(user)
    assert before == address_objects(user)
    roll_out(user, 2, "v1.34.0")
    assert expected == roll_out(user, 3, "v1.34.0")
    upgraded = address_objects(user)
    assert all(is_ours for _, is_ours in upgraded.values())

    switch_back(user)
    assert upgraded == address_objects(user)
    roll_out(user, 2, "v1.34.0")
    assert expected == roll_out(user, 3, "v1.34.0")
    delete_cluster(user)
