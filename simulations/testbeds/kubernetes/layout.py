"""The names, directories and IP addresses of a test cluster, which all modules in this package share."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import NamedTuple

CLUSTERS = Path("/var/tmp/weaveipam-kubernetes")  # noqa: S108 - fixed, to find leftovers
"""The directory that contains one subdirectory for each cluster on this machine."""

NODES_RANGE = "192.0.2.0/24"
CONTROL_ADDRESS = IPv4Address("192.0.2.1")
"""The control plane's address. It is the same in every cluster, because each has an isolated network."""

CONTROL_ADDRESS_6 = IPv6Address("2001:db8::1")

API_PORT = 6443
SERVICE_RANGE = "10.96.0.0/16"
SERVICE_RANGE_6 = "fd00:96::/112"
DNS_ADDRESS = "10.96.0.10"
NODES_MAX = 200
_FIRST_NODE = IPv4Address("192.0.2.10")
_FIRST_NODE_6 = IPv6Address("2001:db8::10")
_VARIANT = "variant"


class Variant(NamedTuple):
    """The options in which clusters can differ."""

    proxy_mode: str = "iptables"
    """The kube-proxy mode, `iptables` or `nftables`."""
    is_dual_stack: bool = False
    """Whether nodes and Services also have IPv6 addresses."""
    has_proxy: bool = True
    """Whether the nodes run kube-proxy."""
    has_own_root: bool = False
    """Whether each node has its own root directory, so that it cannot write to the machine's files."""
    has_dns: bool = False
    """Whether pods use the name server at `DNS_ADDRESS`, which the test must start."""
    pod_cidrs: str = ""
    """The `clusterCIDR` of kube-proxy, if it has one."""


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths and names that belong to one cluster."""

    name: str

    @property
    def directory(self) -> Path:
        """The directory that contains all of the cluster's files."""
        return CLUSTERS / self.name

    @property
    def logs(self) -> Path:
        """The directory with the control plane's log files. Each node has a separate log directory."""
        return self.directory / "log"

    @property
    def keys(self) -> Path:
        """The directory with the certificates and private keys."""
        return self.directory / "pki"

    @property
    def network(self) -> str:
        """The name of the control plane's network namespace."""
        return f"kube-{self.name}"

    @property
    def server(self) -> str:
        """The URL of the API server, which is only reachable from inside the cluster."""
        return f"https://{CONTROL_ADDRESS}:{API_PORT}"

    @property
    def variant(self) -> Variant:
        """The options that were stored when the cluster started."""
        return Variant(*json.loads((self.directory / _VARIANT).read_text()))

    def store_variant(self, variant: Variant) -> None:
        """Saves the cluster's options, so that later commands can read them."""
        (self.directory / _VARIANT).write_text(json.dumps(variant))

    def kubeconfig(self, user: str = "admin") -> Path:
        """Returns the path of a user's kubeconfig."""
        return self.directory / f"{user}.kubeconfig"


def node_name(number: int) -> str:
    """Returns a node's name. Nodes are numbered from 1."""
    return f"node-{number}"


def node_address(number: int) -> IPv4Address:
    """Returns a node's IPv4 address. Nodes are numbered from 1."""
    return _FIRST_NODE + number


def node_address_6(number: int) -> IPv6Address:
    """Returns a node's IPv6 address in a dual-stack cluster."""
    return _FIRST_NODE_6 + number


def valid_name(name: str) -> bool:
    """Returns whether a cluster name is valid, so that it is safe in directory and namespace names."""
    return re.fullmatch(r"[a-z0-9][a-z0-9-]{0,30}", name) is not None
