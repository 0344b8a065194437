"""One of two real Kubernetes nodes is down, and the other boots. The API server confirms its disk."""

from __future__ import annotations

import re
import shutil
import uuid
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pod_daemon import PodDaemon
from simulations.testbeds.installation import MANIFESTS, NAMESPACE
from simulations.testbeds.waiting import wait_until
from support.kubelet import Kubelet
from support.real_page import add_service
from weaveipam.kube.client import CONFIG_MAPS, PODS
from weaveipam.kube.service_ledger import NAME as LEDGER
from weaveipam.kube.service_status import SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.root]

POOLS = {
    "small": ("10.40.0.", "--range=10.40.0.0/27", "--manual"),
    "blocks": ("10.41.", "--range=10.41.0.0/16", "--per-node=/24", "--manual"),
    "ordered": ("10.42.0.", "--range=10.42.0.0/24", "--order=sequential", "--manual"),
    "large": ("10.43.", "--range=10.43.0.0/16", "--manual"),
}
"""The pools that have no boot reserve: the start of their addresses, and their flags."""
WAIT_S = 90.0


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, own_api_server: ApiServer, tmp_path: Path
) -> Iterator[AnnouncingCluster]:
    """Two nodes that are ready, or as many as the fixture's parameter specifies."""
    if why := why_unavailable():
        pytest.skip(why)
    manifests = MANIFESTS.with_name("services")
    with AnnouncingCluster(
        tmp_path, own_api_server.kubeconfig, getattr(request, "param", 2), "test"
    ) as running:
        running.install_controller()
        running.allow(manifests / "node-rights.yaml")
        running.allow(manifests / "controller-rights.yaml")
        running.start(*running.daemons)
        running.wait_for_profiles()
        yield running


def run(daemon: PodDaemon, *words: str) -> str:
    """Returns the output of a command, which must succeed."""
    ran = daemon.run(*words)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def boot(daemon: PodDaemon) -> None:
    """Starts a daemon that is down with a new boot ID, and waits until it serves."""
    path = daemon.plan.directory / "boot_id"
    path.write_text(f"{uuid.uuid4()}\n")
    daemon.plan = replace(daemon.plan, boot=path)
    daemon.start()
    daemon.wait_ready(WAIT_S)


def is_confirmed(daemon: PodDaemon) -> bool:
    """Whether the daemon's status says that its disk is confirmed."""
    return bool(daemon.ask("GET", "/v1/status")["disk_confirmed"])


def start_pod(kubelet: Kubelet, name: str, pool: str = "") -> str:
    """Returns a new pod's address or the plugin's error."""
    annotations = {"weaveipam.io/pools": pool} if pool else {}
    return kubelet.call("ADD", name, kubelet.create(name, annotations=annotations))


def service_address(cluster: AnnouncingCluster, name: str) -> str:
    """Creates a Service with an endpoint on node-2, and waits for its address."""
    cluster.administer(lambda client: add_service(client, f"default/{name}", ["node-2"]))
    status = wait_until(
        lambda: cluster.administer(lambda client: client.get(SERVICES, name, "default"))["status"],
        accept=lambda status: status["loadBalancer"],
        timeout_s=WAIT_S,
        details=cluster.controller_log.read_text,
    )
    return str(status["loadBalancer"]["ingress"][0]["ip"])


def test_the_survivor_serves_every_kind_of_client(cluster: AnnouncingCluster) -> None:
    """Static pods start without the API server. With it, so do pods of all pools, and new Services."""
    survivor, kubelet = cluster.daemons["node-2"], Kubelet(cluster, "node-2")
    for name, (_, *flags) in POOLS.items():
        run(survivor, "pool", "create", name, *flags)
    run(survivor, "pool", "create", "lan", "--range=172.30.0.200-172.30.0.219", "--services=layer2")
    controller = cluster.start_controller("node-1")
    old_service = service_address(cluster, "old")
    for name, (prefix, *_) in POOLS.items():  # so that the node owns some addresses of each pool
        assert start_pod(kubelet, f"before-{name}", name).startswith(prefix)
    wait_until(
        lambda: cluster.administer(lambda client: client.get(CONFIG_MAPS, LEDGER, NAMESPACE)).get("data", {}),
        accept=lambda ledger: any(key.startswith("pledge.") for key in ledger),
    )
    controller.terminate()
    controller.wait()
    cluster.kill("node-1")
    survivor.kill()

    cluster.has_api_server = False
    boot(survivor)
    assert kubelet.call("ADD", "static", uuid.uuid4().hex).startswith("10.32.")
    assert not is_confirmed(survivor)
    assert "weaveipam confirm-disk" in survivor.run("check").stdout
    cluster.wait(lambda: cluster.holders(old_service) == ["node-2"], "node-2 announces the old Service")

    cluster.has_api_server = True
    cluster.start_controller("node-2")
    wait_until(lambda: is_confirmed(survivor), timeout_s=WAIT_S)
    for name, (prefix, *_) in POOLS.items():
        assert start_pod(kubelet, f"in-{name}", name).startswith(prefix)
    assert service_address(cluster, "new") != old_service


@pytest.mark.parametrize("cluster", [4], indirect=True)
def test_the_api_server_confirms_two_of_four_nodes(cluster: AnnouncingCluster) -> None:
    """Two of four nodes do not confirm each other, but need no operator once the API server is up."""

    def list_electors() -> list[str]:
        return [it["name"] for it in cluster.daemons["node-1"].ask("GET", "/v1/decisions")["electors"]]

    electors = wait_until(list_electors, accept=lambda names: len(names) >= 3, timeout_s=WAIT_S)
    names = sorted(cluster.daemons.keys() - set(electors[:2]))  # at most half of the electors
    minority = [cluster.daemons[name] for name in names]
    for name, daemon in cluster.daemons.items():
        if name in names:
            daemon.kill()
        else:
            cluster.kill(name)

    cluster.has_api_server = False
    for daemon in minority:
        boot(daemon)
    assert "no confirmed member or majority responded" in minority[1].log.read_text()
    assert not any(map(is_confirmed, minority))

    cluster.has_api_server = True
    cluster.start_controller(names[0])
    wait_until(lambda: all(map(is_confirmed, minority)), timeout_s=WAIT_S)
    for daemon in minority:
        run(daemon, "allocate", "--key=vm")


def test_a_snapshot_is_left_to_the_operator(cluster: AnnouncingCluster, tmp_path: Path) -> None:
    """The API server confirms no disk that lists the address of another node's pod as free."""
    survivor, data = cluster.daemons["node-2"], cluster.daemons["node-2"].plan.directory / "data"
    runs = survivor.ask("GET", "/v1/ring")
    owned = max((it for it in runs if it["owner"] == "node-2"), key=lambda it: it["size"])["range"]
    address = str(ip_address(re.split("[-/]", owned)[0]) + 5)
    survivor.kill()
    shutil.copytree(data, tmp_path / "snapshot")
    survivor.start()
    kubelet = Kubelet(cluster, "node-1")
    uid = kubelet.create("db", annotations={"weaveipam.io/addresses": address})
    wait_until(lambda: kubelet.call("ADD", "db", uid), accept=lambda it: it.startswith(f"{address}/"))
    status = {"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}}
    cluster.administer(lambda client: client.patch(PODS, "db", status, "default", part="status"))
    cluster.kill("node-1")
    survivor.kill()
    shutil.rmtree(data)
    shutil.copytree(tmp_path / "snapshot", data)

    boot(survivor)
    survivor.wait(lambda: f"pod default/db on node-1 has {address}" in survivor.log.read_text(), "warned")

    refused = survivor.run("allocate", "--key=vm")
    assert refused.returncode != 0
    assert "`weaveipam confirm-disk` on node-2" in " ".join(refused.stderr.split())
    run(survivor, "confirm-disk")
    run(survivor, "allocate", "--key=vm")
