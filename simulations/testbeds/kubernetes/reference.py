"""
A baseline pod network for benchmarks: the standard `bridge` and `host-local` plugins with static routes.

Each node has its own fixed range, like the pod CIDR that Kubernetes assigns to nodes for simple networks.
"""

from __future__ import annotations

import json
from pathlib import Path

from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import program

_FILE = Path("/etc/cni/net.d/00-reference.conflist")
"""The CNI configuration file. Runtimes use the first file in sort order, so this one overrides the others."""

_BRIDGE = "reference0"


def install(cluster: Cluster) -> None:
    """Switches new pods to the baseline network, and adds routes so that the API server can reach them."""
    nodes = cluster.nodes
    for node in nodes:
        routes = [
            f"route replace {_range(other)} via {other.address}\n"
            for other in nodes
            if other.number != node.number
        ]
        node.run([program("ip"), "-batch", "-"], text="".join(routes))
        cluster.network.route(_range(node), node.number)
        node.run(["tee", str(_FILE)], text=json.dumps(_configuration(node)))


def remove(cluster: Cluster) -> None:
    """Switches new pods back to the previous network."""
    for node in cluster.nodes:
        node.run(["rm", "-f", str(_FILE)])


def _range(node: Node) -> str:
    return f"10.200.{node.number}.0/24"


def _configuration(node: Node) -> dict[str, object]:
    addresses = {
        "type": "host-local",
        "ranges": [[{"subnet": _range(node)}]],
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    bridge = {
        "type": "bridge",
        "bridge": _BRIDGE,
        "isGateway": True,
        "ipMasq": True,
        "hairpinMode": True,
        "ipam": addresses,
    }
    ports = {"type": "portmap", "capabilities": {"portMappings": True}}
    return {"cniVersion": "1.0.0", "name": "reference", "plugins": [bridge, ports]}
