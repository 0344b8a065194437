"""The names, directories and addresses of a cluster, shared by all its modules."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import NamedTuple

CLUSTERS = Path("/var/tmp/weaveipam-kubernetes")  # noqa: S108 - a fixed place is how leftovers are found
"""Every cluster of this machine has a directory here."""

NODES_RANGE = "192.0.2.0/24"
CONTROL_ADDRESS = IPv4Address("192.0.2.1")
"""The control plane's address; nodes have those from `_FIRST_NODE` on. Each cluster is on its own network."""

CONTROL_ADDRESS_6 = IPv6Address("2001:db8::1")

API_PORT = 6443
SERVICE_RANGE = "10.96.0.0/16"
SERVICE_RANGE_6 = "fd00:96::/112"
NODES_MAX = 200
_FIRST_NODE = IPv4Address("192.0.2.10")
_FIRST_NODE_6 = IPv6Address("2001:db8::10")
_VARIANT = "variant"


class Variant(NamedTuple):
    """The choices in which clusters differ."""

    proxy_mode: str = "iptables"
    """Of kube-proxy."""
    is_dual_stack: bool = False
    """Whether nodes and Services also have IPv6."""


@dataclass(frozen=True, slots=True)
class Layout:
    """Where the parts of one cluster are."""

    name: str

    @property
    def directory(self) -> Path:
        """Everything that the cluster keeps on disk."""
        return CLUSTERS / self.name

    @property
    def logs(self) -> Path:
        """One file for each program of the control plane; nodes have directories of their own."""
        return self.directory / "log"

    @property
    def keys(self) -> Path:
        """Certificates and private keys."""
        return self.directory / "pki"

    @property
    def network(self) -> str:
        """The network namespace of the control plane."""
        return f"kube-{self.name}"

    @property
    def server(self) -> str:
        """The URL of the API server, for the cluster's own nodes and pods."""
        return f"https://{CONTROL_ADDRESS}:{API_PORT}"

    @property
    def variant(self) -> Variant:
        """As it was stored when the cluster started."""
        return Variant(*json.loads((self.directory / _VARIANT).read_text()))

    def store_variant(self, variant: Variant) -> None:
        """Notes the variant for all later commands."""
        (self.directory / _VARIANT).write_text(json.dumps(variant))

    def kubeconfig(self, user: str = "admin") -> Path:
        """The file with which a user reaches the API server."""
        return self.directory / f"{user}.kubeconfig"


def node_name(number: int) -> str:
    """The name of a node, counted from 1."""
    return f"node-{number}"


def node_address(number: int) -> IPv4Address:
    """The address of a node, counted from 1."""
    return _FIRST_NODE + number


def node_address_6(number: int) -> IPv6Address:
    """Its second address in a cluster with both families."""
    return _FIRST_NODE_6 + number


def valid_name(name: str) -> bool:
    """Whether a cluster may have this name: it becomes part of the names of directories and namespaces."""
    return re.fullmatch(r"[a-z0-9][a-z0-9-]{0,30}", name) is not None
