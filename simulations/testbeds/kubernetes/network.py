"""
The network of a test cluster: one namespace for the control plane and the switch, and one per node.

    [node-1: eth0 192.0.2.11]---+
    [node-2: eth0 192.0.2.12]---+ br0 192.0.2.1, in the control plane's namespace

The machine's own network is not modified. Several clusters can therefore use the same addresses side by side,
and no packet can leave a cluster.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from simulations.testbeds.kubernetes.layout import (
    CONTROL_ADDRESS,
    CONTROL_ADDRESS_6,
    Layout,
    node_address,
    node_address_6,
)
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.programs import program

NAMESPACES = Path("/run/netns")

SWITCH = "br0"
_PARTITION_SWITCH = "br1"
"""The bridge to which nodes are moved during a network partition. It does not reach the control plane."""

UPLINK = "eth0"
"""The interface that connects a node to the cluster's network."""


class Network:
    """The network namespaces of one cluster, which are managed with the `ip` command."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._control = layout.network

    @property
    def control(self) -> Path:
        """The path of the control plane's network namespace."""
        return NAMESPACES / self._control

    def node(self, number: int) -> Path:
        """Returns the path of a node's network namespace."""
        return NAMESPACES / f"{self._control}-node-{number}"

    def build(self) -> None:
        """Creates the control plane's namespace, with a switch for the nodes."""
        _ip([f"netns add {self._control}"])
        self._ip_at_switch(
            "link set lo up",
            # Without its own MAC address, a bridge uses that of a port, and changes it when the port leaves.
            f"link add {SWITCH} address 02:00:00:00:00:01 type bridge",
            f"link add {_PARTITION_SWITCH} type bridge",
            f"addr add {CONTROL_ADDRESS}/24 dev {SWITCH}",
            f"link set {SWITCH} up",
            f"link set {_PARTITION_SWITCH} up",
            # Reject packets to outside addresses, so that senders fail immediately instead of timing out.
            "route add unreachable default",
        )
        if self._layout.variant.is_dual_stack:
            self._ip_at_switch(f"addr add {CONTROL_ADDRESS_6}/64 dev {SWITCH} nodad")
        in_network(self.control, lambda: Path("/proc/sys/net/ipv4/ip_forward").write_text("1"))

    def add_node(self, number: int) -> None:
        """Creates a node's namespace, and connects it to the switch."""
        name = self.node(number).name
        _ip([f"netns add {name}"])
        self._ip_at_switch(
            f"link add {_port(number)} type veth peer name {UPLINK} netns {name}",
            f"link set {_port(number)} master {SWITCH} up",
        )
        _ip(
            [
                "link set lo up",
                f"addr add {node_address(number)}/24 dev {UPLINK}",
                f"link set {UPLINK} up",
                f"route add default via {CONTROL_ADDRESS}",
            ],
            name,
        )
        if self._layout.variant.is_dual_stack:
            address = f"addr add {node_address_6(number)}/64 dev {UPLINK} nodad"
            _ip([address, f"route add ::/0 via {CONTROL_ADDRESS_6}"], name)

    def remove_node(self, number: int) -> None:
        """Removes a node's namespace with its routes and firewall rules. Safe to call more than once."""
        if self.node(number).exists():
            self._ip_at_switch(f"link del {_port(number)}")  # deleting the namespace would do this too late
            _ip([f"netns del {self.node(number).name}"])

    def route(self, network: str, number: int) -> None:
        """Adds a route from the control plane to a CIDR through the given node."""
        self._ip_at_switch(f"route replace {network} via {node_address(number)}")

    def cut(self, numbers: Iterable[int]) -> None:
        """Partitions the given nodes from the control plane and the other nodes, but not from each other."""
        self._ip_at_switch(*(f"link set {_port(number)} master {_PARTITION_SWITCH}" for number in numbers))

    def heal(self, numbers: Iterable[int]) -> None:
        """Reconnects the given nodes to the rest of the cluster."""
        self._ip_at_switch(*(f"link set {_port(number)} master {SWITCH}" for number in numbers))

    def remove(self) -> None:
        """Removes all of the cluster's namespaces. Safe to call more than once."""
        prefix = f"{self._control}-node-"
        paths = NAMESPACES.glob(f"{prefix}*")  # also matches a cluster whose name starts with the prefix
        names = [path.name for path in paths if path.name.removeprefix(prefix).isdigit()]
        if self.control.exists():
            names.append(self.control.name)
        _ip([f"netns del {name}" for name in names])

    def _ip_at_switch(self, *lines: str) -> None:
        _ip(lines, self._control)


def _port(number: int) -> str:
    return f"node-{number}"


def _ip(lines: Sequence[str], namespace: str | None = None) -> None:
    """Runs several `ip` commands in one batch, optionally inside a namespace."""
    if lines:
        options = [] if namespace is None else ["-netns", namespace]
        text = "\n".join(lines) + "\n"
        result = subprocess.run(
            [program("ip"), *options, "-batch", "-"], check=False, input=text, capture_output=True, text=True
        )
        if result.returncode != 0:
            raise OSError(f"ip: {result.stderr.strip()}")
