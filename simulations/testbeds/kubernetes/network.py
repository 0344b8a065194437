"""
The network of a cluster: a namespace with the control plane and a switch, and one for each node.

    [node-1: eth0 192.0.2.11]---+
    [node-2: eth0 192.0.2.12]---+ br0 192.0.2.1, in the namespace of the control plane

Nothing is added to the machine's own network, so clusters with equal addresses run side by side, and no
packet leaves a cluster.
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
_OTHER_SWITCH = "br1"
"""The switch of nodes that are cut off from the control plane."""

UPLINK = "eth0"
"""A node's interface on the cluster's network."""


class Network:
    """The network namespaces of one cluster, made and removed with `ip`."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._control = layout.network

    @property
    def control(self) -> Path:
        """The namespace of the control plane."""
        return NAMESPACES / self._control

    def node(self, number: int) -> Path:
        """The namespace of a node."""
        return NAMESPACES / f"{self._control}-node-{number}"

    def build(self) -> None:
        """Makes the namespace of the control plane, with a switch for the nodes."""
        _ip([f"netns add {self._control}"])
        self._at_switch(
            "link set lo up",
            f"link add {SWITCH} type bridge",
            f"link add {_OTHER_SWITCH} type bridge",
            f"addr add {CONTROL_ADDRESS}/24 dev {SWITCH}",
            f"link set {SWITCH} up",
            f"link set {_OTHER_SWITCH} up",
            # Packets that leave the cluster are refused at once, not lost.
            "route add unreachable default",
        )
        if self._layout.variant.is_dual_stack:
            self._at_switch(f"addr add {CONTROL_ADDRESS_6}/64 dev {SWITCH} nodad")
        in_network(self.control, lambda: Path("/proc/sys/net/ipv4/ip_forward").write_text("1"))

    def add_node(self, number: int) -> None:
        """Makes the namespace of a node, and connects it to the switch."""
        name = self.node(number).name
        _ip([f"netns add {name}"])
        self._at_switch(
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
        """Removes the namespace of a node, with its routes and rules; may be called repeatedly."""
        if self.node(number).exists():
            self._at_switch(f"link del {_port(number)}")  # at once; the namespace would remove it later
            _ip([f"netns del {self.node(number).name}"])

    def route(self, network: str, number: int) -> None:
        """Lets the control plane reach a network, given as a CIDR, through a node."""
        self._at_switch(f"route replace {network} via {node_address(number)}")

    def cut(self, numbers: Iterable[int]) -> None:
        """Lets these nodes reach each other, but neither the other nodes nor the control plane."""
        self._at_switch(*(f"link set {_port(number)} master {_OTHER_SWITCH}" for number in numbers))

    def heal(self, numbers: Iterable[int]) -> None:
        """Puts these nodes back on the network of the others."""
        self._at_switch(*(f"link set {_port(number)} master {SWITCH}" for number in numbers))

    def remove(self) -> None:
        """Removes every namespace of the cluster; may be called repeatedly."""
        own = [path.name for path in NAMESPACES.glob(f"{self._control}-node-*")]
        if self.control.exists():
            own.append(self.control.name)
        _ip([f"netns del {name}" for name in own])

    def _at_switch(self, *lines: str) -> None:
        _ip(lines, self._control)


def _port(number: int) -> str:
    return f"node-{number}"


def _ip(lines: Sequence[str], namespace: str | None = None) -> None:
    """Runs several commands of `ip` with one process."""
    if lines:
        where = [] if namespace is None else ["-netns", namespace]
        text = "\n".join(lines) + "\n"
        done = subprocess.run(
            [program("ip"), *where, "-batch", "-"], check=False, input=text, capture_output=True, text=True
        )
        if done.returncode != 0:
            raise OSError(f"ip: {done.stderr.strip()}")
