"""Main plugins that need a gateway, with pools that only have a range."""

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

BRIDGE = {"type": "bridge", "bridge": "gw0", "isGateway": True, "isDefaultGateway": True}


@pytest.mark.parametrize("plugin", [BRIDGE, {"type": "ptp"}], ids=lambda plugin: str(plugin["type"]))
@pytest.mark.parametrize("pool", ["10.22.0.0/24", "10.22.0.0/24,fd00:22::/64"], ids=["v4", "dual"])
def test_no_pod_has_the_address_of_the_gateway(
    plugin: dict[str, Any], pool: str, program: Path, tmp_path: Path
) -> None:
    """The plugin gives the gateway's address to the host. Pods reach the host and each other."""
    with Lab() as lab:
        lab.add_host("a", "172.30.0.11/24")
        with Cluster(plan_cluster("a", lab, tmp_path, (f"pods={pool}",)), program) as cluster:
            cluster.start()
            daemon = cluster.daemons["a"]
            ipam = {"type": "weaveipam", "socket": str(daemon.cni_socket)}
            conflist = tmp_path / "10-pods.conflist"
            listed = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{**plugin, "ipam": ipam}]}
            conflist.write_text(json.dumps(listed))
            paths = (install_cni(tmp_path / "a", daemon.socket).program.parent, DEBIAN_PLUGINS)
            runtime = ConflistRunner(conflist, paths, daemon.plan.place.namespace)
            pods = [Attachment(name, lab.add_pod()) for name in ("one", "two")]
            results = [runtime.add(pod) for pod in pods]
            reached = ping(pods[0].netns, "10.22.0.1")
            for pod in pods:
                runtime.check(pod)
                runtime.delete(pod)

    assert {"10.22.0.1", *(["fd00:22::1"] if "," in pool else [])} == {
        ip["gateway"] for result in results for ip in result["ips"]
    }
    given = [address for result in results for address in addresses_of(result)]
    assert len(given) == len({*given, "10.22.0.1", "fd00:22::1"}) - 2
    assert reached is not None
