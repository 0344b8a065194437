"""
The allocation keys and sticky names that have a special meaning to the daemon.

A *key* is the ID of an allocation. A *sticky name* reserves addresses after their release, for the next
request with the same name. For example, when the pod with the sticky name `db` stops, the name becomes
*idle*, and its addresses move to the key `name/db` until the next pod asks for them.

Clients normally choose their own keys. The prefixes here are special, mostly because weaveipam itself
allocates addresses under them. For encryption keys, see `keyring`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from ring.address import Family, format_address

CNI = "cni/"
"""The prefix of the keys of CNI containers."""

DOCKER = "docker/"
"""The prefix of the keys of Docker's IPAM driver."""

_ATTACHMENT = re.compile(CNI + r"(?P<network>[^/]+)/(?P<container>[^/]+)/(?P<ifname>[^/]+)")


class CniContainer(NamedTuple):
    """A container in a CNI network."""

    network: str
    id: str


def container_of(key: str) -> CniContainer | None:
    """
    Returns the container that a key belongs to, or None for any other key.

    >>> container_of("cni/storage/4f2a/net1")
    CniContainer(network='storage', id='4f2a')
    """
    match = _ATTACHMENT.fullmatch(key)
    return CniContainer(match["network"], match["container"]) if match else None


def interface_of(key: str) -> str:
    """
    Returns the CNI network and the interface in a container's key, or "" for any other key.

    >>> interface_of("cni/storage/4f2a/net1")
    'storage/net1'
    """
    match = _ATTACHMENT.fullmatch(key)
    return f"{match['network']}/{match['ifname']}" if match else ""


def network_prefix(key: str) -> str:
    """
    Returns the prefix that a container's key shares with all other keys of its CNI network.

    >>> network_prefix("cni/storage/4f2a/net1")
    'cni/storage/'
    """
    prefix, *_ = key.rsplit("/", 2)
    return f"{prefix}/"


def are_siblings(key: str, other: str) -> bool:
    """Returns whether two keys belong to different interfaces of the same container."""
    first, second = _ATTACHMENT.fullmatch(key), _ATTACHMENT.fullmatch(other)
    if first is None or second is None:
        return False
    return first["container"] == second["container"] and first["ifname"] != second["ifname"]


GATEWAY = "gateway/"
"""The prefix of the keys that reserve gateway addresses."""


def gateway_key(network: str, family: Family, address: int) -> str:
    """Returns the key that reserves a gateway address for a network."""
    return f"{GATEWAY}{network}/{format_address(family, address)}"


NODE = "routes/"
"""The prefix of the keys for a node's own addresses."""


def node_key(node: str, purpose: str) -> str:
    """
    Returns the key for an address that a node uses itself.

    Args:
        node: The name of the node's daemon.
        purpose: What the address is for, such as `ipv4`.
    """
    return f"{NODE}{node}/{purpose}"


def is_node_key(key: str, node: str) -> bool:
    """Returns whether `key` is a `node_key` of this node. Such keys are released when the node leaves."""
    return key.startswith(node_key(node, ""))


IDLE_NAME_PREFIX = "name/"
"""The prefix of the keys that hold the addresses of idle sticky names."""


def idle_name_key(name: str) -> str:
    """Returns the key that holds a sticky name's addresses while the name is idle."""
    return IDLE_NAME_PREFIX + name


SHARED = "shared-name/"
"""The prefix of the keys whose addresses are shared by several containers."""


def shared_key(name: str) -> str:
    """Returns the key that holds a sticky name's addresses while several containers use them together."""
    return SHARED + name


CLUSTER = "cluster-key/"
"""The prefix of the internal names of cluster-wide keys. Clients cannot choose such names."""


def cluster_name(key: str) -> str:
    """Returns the internal name that makes a key unique across the cluster."""
    return CLUSTER + key


def is_shared(key: str, other: str) -> bool:
    """
    Returns whether two keys may hold the same addresses, because both represent one shared name.

    One of the keys must be the name's `shared_key`. The other can be the same key, or its `idle_name_key`.
    """
    name = next((text.removeprefix(SHARED) for text in (key, other) if text.startswith(SHARED)), None)
    return name is not None and {key, other} <= {shared_key(name), idle_name_key(name)}


CLAIM = "ipamclaim:"
"""The prefix of the sticky names of IPAMClaims. Pod names cannot clash, because they contain no colon."""


def claim_name(namespace: str, name: str) -> str:
    """Returns the sticky name that keeps the addresses of an IPAMClaim."""
    return f"{CLAIM}{namespace}/{name}"


_CLAIM = re.compile(re.escape(CLAIM) + r"([a-z0-9-]+)/([a-z0-9][a-z0-9.-]*)")


def claim_of_name(name: str) -> tuple[str, str] | None:
    """
    Returns the namespace and name of a sticky name's IPAMClaim, or None if it cannot belong to one.

    >>> claim_of_name(claim_name("default", "vm1.net1"))
    ('default', 'vm1.net1')
    """
    match = _CLAIM.fullmatch(name)
    return (match[1], match[2]) if match else None


def workload_name(key: str, labels: Mapping[str, str]) -> str:
    """
    Returns what uses an allocation: a pod as `NAMESPACE/POD`, a container by its name, or else the key.

    Podman passes a container's name as the pod name, without a namespace.

    >>> workload_name("cni/podman/4f2a/eth0", {"pod": "web"})
    'web'
    """
    if "pod" in labels:
        return f"{labels['namespace']}/{labels['pod']}" if "namespace" in labels else labels["pod"]
    if "container" in labels and key.startswith(DOCKER):
        return labels["container"]
    return key


SHARING_LABEL = "weaveipam.io/sharing-key"
"""The label on an allocation that several Services share. Its value is their sharing key."""
SHARE_OF_LABEL = "weaveipam.io/share-of"
"""The label by which a Service of PureLB refers to the key of the address that it shares."""
OWNER_NAME_LABEL = "weaveipam.io/owner-name"
"""The label with the name of a network instance's claim."""


class User(NamedTuple):
    """What uses an allocation, by the name that people know."""

    kind: str
    """`pod`, `service`, `claim`, `container` or `key`."""
    name: str


_CLAIM_KEY = re.compile(
    rf"(?:claim/[^/]+/|plan/\w+/|(?:{IDLE_NAME_PREFIX}|{SHARED}){CLAIM})(?P<name>[^/]+/[^/]+)"
)
"""Matches the keys of machine claims, of the claims of network instances, and of IPAMClaims."""


def claim_of_key(key: str) -> str:
    """Returns the claim that a key belongs to, as `NAMESPACE/NAME`, or "" for any other key."""
    match = _CLAIM_KEY.fullmatch(key)
    return match["name"] if match else ""


def user_of(key: str, labels: Mapping[str, str]) -> User:
    """
    Returns what uses an allocation. Of the Services that share one, this is the first that had it.

    >>> user_of("claim/metal3/lab/host-1", {})
    User(kind='claim', name='lab/host-1')
    """
    if (name := workload_name(key, labels)) != key:
        return User("pod" if "namespace" in labels and "pod" in labels else "container", name)
    if "namespace" in labels and "service" in labels:
        return User("service", f"{labels['namespace']}/{labels['service']}")
    if claim := claim_of_key(key):
        return User("claim", claim)
    return User("key", key)


LOCAL_PREFIXES = (GATEWAY, NODE, CNI, DOCKER)
"""The prefixes of the keys that belong to one host, so that no other daemon is searched for them."""
OWN_PREFIXES = (
    *LOCAL_PREFIXES,
    SHARED,
    CLAIM,
    IDLE_NAME_PREFIX + CLAIM,
    "service/",
    "claim/",
    "imported/",
    "plan/",
    "until/",
)
"""The prefixes of the keys and names that weaveipam's own processes use."""


def machine_in(pattern: str) -> tuple[str, str] | None:
    """
    Returns the namespace and name of the KubeVirt machine whose pods match a pattern, or None.

    >>> machine_in("shop/virt-launcher-db-*")
    ('shop', 'db')
    """
    namespace, separator, rest = pattern.partition("/virt-launcher-")
    return (namespace, rest.removesuffix("-*")) if separator and rest.endswith("-*") else None
