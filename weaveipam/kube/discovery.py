"""
Uses the API server to discover the other daemons, and to record how the cluster was formed.

The daemons are the endpoints of the headless Service `weaveipam-peers`, and are read from its EndpointSlices.
The slices contain only names and addresses, about 300 kB for 1,000 nodes. Listing the pods would transfer far
more, and would expose their specs. The Service must select only the daemons' pods, and must include pods that
are not ready.

`weaveipam.daemon.kubernetes.formation` explains the formation protocol, and lists the RBAC permissions that
it needs.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from weaveipam.core.protocol.values import Endpoint
from weaveipam.kube.client import (
    CONFIG_MAPS,
    DAEMON_SETS,
    LEASES,
    Client,
    ConflictError,
    ForbiddenError,
    Kind,
    NotFoundError,
    Object,
)

APPLIED_POOLS = "weaveipam-pools"
"""The ConfigMap in which the controller stores the pools that it last applied, and their `problems`."""
OBJECT = "weaveipam-cluster"
"""The ConfigMap that records how the cluster was formed."""
NODE_BINDINGS = "weaveipam-nodes"
"""The ConfigMap in which the controller records which Node each daemon belongs to."""
REGISTERED = "registered."
"""
The prefix of the keys with which new daemons register in `NODE_BINDINGS`.

The rest of the key is the Node's UID, and the value is the daemon's identity.
"""
SERVICE = "weaveipam-peers"
DAEMON_SET = "weaveipam"
LEASE = "weaveipam-controller"

SLICES = (
    Kind("endpointslices", "discovery.k8s.io", "v1"),
    Kind("endpointslices", "discovery.k8s.io", "v1beta1"),  # Kubernetes 1.20
)
SERVICE_NAME = "kubernetes.io/service-name"
"""The label that links an EndpointSlice to its Service, also for kube-proxy."""


class Agent(NamedTuple):
    """A daemon that is listed in the EndpointSlices."""

    name: str
    """The name of the daemon's node."""
    endpoint: Endpoint


@dataclass(frozen=True, slots=True)
class Entry:
    """The contents of the ConfigMap `weaveipam-cluster`."""

    version: str
    """The ConfigMap's `resourceVersion`."""
    founder: str = ""
    """The daemon that may form the cluster, usually as `NAME#INCARNATION`. Empty if none is chosen yet."""
    cluster: str = ""
    """The ID of the cluster. Empty until it has formed."""
    ended: str = ""
    """The ID of the previous cluster, if all of its daemons are gone."""
    lease: str = ""
    """The `unheld_version` of the controller's Lease just before the cluster was formed."""


class Discovery:
    """
    Accesses the discovery objects in one namespace, which defaults to the client's namespace.

    All methods raise the same errors as `Client`.
    """

    def __init__(self, client: Client, namespace: str | None = None) -> None:
        self._client = client
        self._namespace = namespace or client.access.namespace
        self._config_map: Object = {}
        """The ConfigMap as it was last read or written."""

    async def read_entry(self) -> Entry | None:
        """Returns the contents of the cluster's ConfigMap, or None if it does not exist."""
        try:
            self._config_map = await self._client.get(CONFIG_MAPS, OBJECT, self._namespace)
        except NotFoundError:
            return None
        return entry_of(self._config_map)

    async def write_entry(self, entry: Entry) -> Entry | None:
        """
        Updates the cluster's ConfigMap, and returns its contents as stored.

        Returns None if the ConfigMap has been modified or deleted since `entry.version`, which must be the
        version that was last read or written.
        """
        values = {
            "founder": entry.founder,
            "cluster": entry.cluster,
            "ended": entry.ended,
            "lease": entry.lease,
        }
        data = {**(self._config_map.get("data") or {}), **values}
        changed = {**self._config_map, "data": {key: value for key, value in data.items() if value}}
        assert entry.version == changed["metadata"]["resourceVersion"]
        try:
            self._config_map = await self._client.update(CONFIG_MAPS, changed)
        except (ConflictError, NotFoundError):
            return None
        return entry_of(self._config_map)

    async def read_unheld_lease(self) -> str:
        """Returns the `unheld_version` of the controller's Lease, or "" if it is missing or forbidden."""
        try:
            return unheld_version(await self._client.get(LEASES, LEASE, self._namespace))
        except (ForbiddenError, NotFoundError):
            return ""

    async def list_agents(self, own_endpoint: Endpoint) -> tuple[Agent, ...]:
        """
        Returns all daemons that have an IP address.

        `own_endpoint` is this daemon's own endpoint. All daemons are assumed to use the same port.
        """
        return agents_of(await self._list_slices(), own_endpoint)

    async def list_nodes(self) -> set[str]:
        """Returns the names of the nodes whose daemon pod has an IP address."""
        slices = await self._list_slices()
        return {
            node_of(endpoint)
            for endpoint_slice in slices
            for endpoint in endpoint_slice.get("endpoints") or ()
        } - {""}

    async def _list_slices(self) -> list[Object]:
        labels = f"{SERVICE_NAME}={SERVICE}"
        try:
            return (await self._client.listing(SLICES[0], self._namespace, labels=labels)).items
        except NotFoundError:
            return (await self._client.listing(SLICES[1], self._namespace, labels=labels)).items

    async def count_agents(self) -> int | None:
        """Returns how many pods the DaemonSet wants, or None if that is not known yet or cannot be read."""
        try:
            daemon_set = await self._client.get(DAEMON_SETS, DAEMON_SET, self._namespace)
        except (ForbiddenError, NotFoundError):
            return None
        status = daemon_set.get("status") or {}
        if status.get("observedGeneration", 0) < daemon_set["metadata"].get("generation", 1):
            return None
        return int(status.get("desiredNumberScheduled", 0))

    async def count_ready_agents(self) -> int:
        """Returns how many of the DaemonSet's pods are ready, or 0 if there is no DaemonSet."""
        try:
            daemon_set = await self._client.get(DAEMON_SETS, DAEMON_SET, self._namespace)
        except NotFoundError:
            return 0
        return int((daemon_set.get("status") or {}).get("numberReady", 0))


def entry_of(config_map: Object) -> Entry:
    """Converts the cluster's ConfigMap to an `Entry`."""
    data = config_map.get("data") or {}
    return Entry(
        config_map["metadata"]["resourceVersion"],
        str(data.get("founder", "")).strip(),
        str(data.get("cluster", "")).strip(),
        str(data.get("ended", "")).strip(),
        str(data.get("lease", "")).strip(),
    )


def unheld_version(lease: Object) -> str:
    """Returns the UID and resource version of a Lease without a spec, or an empty string if it has one."""
    return "" if lease.get("spec") else "{uid}/{resourceVersion}".format_map(lease["metadata"])


def agents_of(slices: Iterable[Mapping[str, Any]], own_endpoint: Endpoint) -> tuple[Agent, ...]:
    """
    Returns the daemons in these EndpointSlices, sorted and without duplicates.

    A dual-stack node appears in two slices. Its address in the same family as `own_endpoint` is preferred.
    """
    addresses: dict[str, str] = {}
    for endpoint_slice in slices:
        for endpoint in endpoint_slice.get("endpoints") or ():
            address = (endpoint.get("addresses") or [""])[0]
            name = node_of(endpoint) or address
            if address and (name not in addresses or (":" in address) == (":" in own_endpoint.host)):
                addresses[name] = address
    return tuple(
        sorted(
            Agent(name, Endpoint(_canonical(address), own_endpoint.port))
            for name, address in addresses.items()
        )
    )


def node_of(endpoint: Mapping[str, Any]) -> str:
    """Returns the node name of an endpoint in an EndpointSlice, or an empty string if it has none."""
    topology = endpoint.get("topology") or {}  # v1beta1 has the node name here
    return str(endpoint.get("nodeName") or topology.get("kubernetes.io/hostname") or "")


def _canonical(address: str) -> str:
    """Returns an address in canonical form, so that equal addresses compare equal as strings."""
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address
