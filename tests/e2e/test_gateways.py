"""The standard bridge and ptp plugins, with a pool that has no gateway."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from simulations.demo import install_cni, why_no_namespaces
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS, Attachment, ConflistRunner, addresses_of
from simulations.testbeds.hosts.namespaces import Lab, ping

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}"),
]

RANGES = (
    {"range": "10.22.0.1-10.22.0.20", "prefix_length": 24},
    {"range": "fd00::1-fd00::20", "prefix_length": 64},
)


@pytest.mark.parametrize(
    "main",
    [
        {"type": "bridge", "bridge": "pods0", "isGateway": True, "isDefaultGateway": True},
        {"type": "ptp"},
    ],
    ids=["bridge", "ptp"],
)
def test_the_plugin_takes_an_address_that_no_pod_has(
    program: Path, tmp_path: Path, main: dict[str, Any]
) -> None:
    """Pods of both families start, use the first address of the subnet as gateway, and reach each other."""
    with Lab() as lab:
        lab.add_host("a", "172.30.0.11/24")
        with Cluster(plan_cluster("a", lab, tmp_path, ("spare=192.0.2.0/29",)), program) as cluster:
            cluster.start()
            daemon = cluster.daemons["a"]
            daemon.ask("POST", "/v1/pools", {"name": "pods", "ranges": RANGES})
            installed = install_cni(tmp_path / "a", daemon.socket)
            conflist = json.loads(installed.conflist.read_text())
            ipam = {**conflist["plugins"][0]["ipam"], "pools": ["pods"], "family": "dual"}
            installed.conflist.write_text(json.dumps({**conflist, "plugins": [{**main, "ipam": ipam}]}))
            paths = (installed.program.parent, DEBIAN_PLUGINS)
            runtime = ConflistRunner(installed.conflist, paths, daemon.plan.place.namespace)
            pods = [Attachment(f"pod-{number}", lab.add_pod()) for number in range(3)]
            results = [runtime.add(pod) for pod in pods]
            addresses = [addresses_of(result) for result in results]
            reached = [
                ping(pods[0].netns, target) for target in ("10.22.0.1", addresses[1][0], addresses[2][0])
            ]
            for pod in pods:
                runtime.delete(pod)

    assert [["10.22.0.1", "fd00::1"]] * 3 == [[ip["gateway"] for ip in result["ips"]] for result in results]
    assert not {"10.22.0.1", "fd00::1"}.intersection(address for each in addresses for address in each)
    assert None not in reached
