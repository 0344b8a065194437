"""The input and the result of the `election` for one Service address."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_address
from typing import Literal, NamedTuple

from weaveipam.client import responses
from weaveipam.core.protocol.values import Pool
from weaveipam.kube.service_status import Announced, Announcers

parse_address = lru_cache(maxsize=1 << 14)(ip_address)
"""A cached `ip_address`, because every election parses the same addresses."""


class AnnouncedService(NamedTuple):
    """A Service with addresses to announce."""

    name: str
    """The Service, as `NAMESPACE/NAME`."""
    addresses: Sequence[Announced]
    is_local: bool
    """Whether `externalTrafficPolicy` is `Local`, so that nodes without an endpoint drop its packets."""
    endpoints: Collection[str]
    """The nodes that have a usable endpoint. An empty name stands for endpoints outside the cluster."""
    ports: Sequence[str] | None = None
    """The Service's ports, such as `80/TCP`. COMPAT(0.1.0, stored): None if the stored Service lacks them."""
    created: str = ""
    """The Service's `creationTimestamp`."""
    announcers: tuple[Announcers, ...] = ()
    """The announcers that the Service's group allows. The settings of the address's pool take precedence."""
    backends: int = 0
    """A checksum of the endpoints' addresses and ports, which changes when kube-proxy's rules must change."""
    hides_backends: bool = False
    """Whether the endpoints do not show the backends, as for Cilium's Ingress. It is not stored."""
    has_affinity: bool = False
    """Whether `sessionAffinity` ties each client to a pod. It is not stored."""


class Advertising(NamedTuple):
    """What this node should advertise through FRR-K8s."""

    addresses: frozenset[str] = frozenset()
    pools: tuple[Pool, ...] = ()
    """The pools in `bgp` mode."""
    labels: Mapping[str, str] = {}
    """The labels of this node."""


class ServedAddress(NamedTuple):
    """How a Service address is served, in terms that are the same on every node."""

    services: Sequence[str]
    mode: str
    why: str
    reason: str = ""
    """Why the address is not served, as in `NodeChoice`."""
    is_unknown: bool = False
    endpoints: Collection[str] = ()
    """The nodes with a ready endpoint. An empty name stands for endpoints outside the cluster."""
    absent_holders: Collection[str] = ()
    """The nodes that had an unannounced address when their daemon stopped, and whose kernels may keep it."""
    nodes: Collection[str] = ()
    """The nodes that announce the address."""
    standby: Collection[str] = ()
    """The nodes that can take over a layer 2 address."""
    device: str = ""


class NodeChoice(NamedTuple):
    """The result of the election for one address. `responses.Announcement` describes the fields."""

    address: str
    services: Sequence[str]
    mode: str
    length: int | None
    skips_dad: bool
    ports: Sequence[str] | None
    node: str | None = None
    here: bool = False
    why: str = ""
    announced: bool = False
    reason: Literal["", "NoEndpoints", "AddressInUse", "NoNode", "NoFitNode", "NotHeld"] = ""
    chosen: str | None = None
    device: str | None = None
    owner: str | None = None
    previous: str | None = None
    second: str | None = None
    is_fast: bool = False
    rechecks: bool = False
    other_devices: Sequence[str] = ()
    is_unknown: bool = False
    has_returned: bool = False
    is_inherited: bool = False
    """Whether this node takes the address only because another load balancer announces it here."""

    def document(self) -> responses.Announcement:
        """Returns the choice in the format of the HTTP API."""
        return {
            "address": self.address,
            "services": list(self.services),
            "mode": self.mode,
            "length": self.length,
            "skips_dad": self.skips_dad,
            "ports": None if self.ports is None else list(self.ports),
            "node": self.node,
            "here": self.here,
            "why": self.why,
            "announced": self.announced,
            "reason": self.reason,
            "chosen": self.chosen,
            "device": self.device,
            "owner": self.owner,
            "previous": self.previous,
            "second": self.second,
            "is_fast": self.is_fast,
            "rechecks": self.rechecks,
            "other_devices": list(self.other_devices),
            "is_unknown": self.is_unknown,
            "has_returned": self.has_returned,
        }
