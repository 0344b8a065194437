"""
Reads single Services, pods and Nodes for `weaveipam describe`, and explains why one has no address.

Nothing is watched or cached. The methods propagate the errors of the API client.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from ring.address import Family, format_address
from weaveipam.core.protocol.keys import User
from weaveipam.daemon.kubernetes.check import services
from weaveipam.daemon.kubernetes.check.address_users import uses_of_pod, uses_of_service
from weaveipam.daemon.kubernetes.check.nodes import NodeState, read_host
from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none, list_named
from weaveipam.daemon.kubernetes.check.sandboxes import read_failure
from weaveipam.daemon.kubernetes.services.cache import parse_addresses
from weaveipam.kube.client import ANY_VERSION, CONFIG_MAPS, PODS, Client, ForbiddenError, Object
from weaveipam.kube.discovery import SERVICE_NAME, SLICES, node_of
from weaveipam.kube.objects import condition_of
from weaveipam.kube.pod_addresses import TERMINAL_PHASES, addresses_of, requested_addresses
from weaveipam.kube.service_classes import CLASSES
from weaveipam.kube.service_messages import Tenure, parse_tenures
from weaveipam.kube.service_status import ANNOUNCED_BY, SERVICES, SETTINGS

_KINDS = {"service": SERVICES, "pod": PODS}


class Endpoint(NamedTuple):
    """A backend of a Service."""

    node: str
    """Empty for an endpoint outside the cluster."""
    is_ready: bool


class Workload(NamedTuple):
    """What Kubernetes knows about a Service or a pod."""

    addresses: tuple[str, ...] = ()
    """The addresses in its status."""
    reason: str = ""
    """Why it has no address from weaveipam, or empty."""
    fix: str = ""
    waiting_s: float | None = None
    """For how long it has been waiting for an address, or None if it is not waiting."""
    endpoints: tuple[Endpoint, ...] = ()
    tenures: tuple[Tenure, ...] = ()
    """What the controller has recorded about the nodes that announce a Service."""
    node: str = ""
    """The node of a pod."""
    static: frozenset[str] = frozenset()
    """The addresses that a pod's annotations request."""


class WorkloadReader:
    """Reads Services, pods and Nodes with the RBAC permissions of the daemon's pod."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def search(self, kind: str, name: str) -> list[User]:
        """Returns the Services or pods with a name, in all namespaces unless it is `NAMESPACE/NAME`."""
        listed = await list_named(self._client, _KINDS[kind], name, names_only=True)
        return [User(kind, f"{it['metadata']['namespace']}/{it['metadata']['name']}") for it in listed]

    async def read_node(self, name: str) -> NodeState:
        """Returns the state of a Node, which may not exist."""
        return await read_host(self._client, name)

    async def read_service(self, name: str) -> Workload | None:
        """Returns the state of the Service `NAMESPACE/NAME`, or None if it does not exist."""
        namespace = self._client.access.namespace
        listed, settings = await asyncio.gather(
            list_named(self._client, SERVICES, name),
            get_or_none(self._client, CONFIG_MAPS, SETTINGS, namespace),
        )
        if not listed:
            return None
        item = listed[0]
        ingress = ((item.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        service = Workload(tuple(parse_addresses(entry.get("ip") for entry in ingress)))
        if not services.is_ours(item, settings):
            return _with_foreign_reason(service, item["spec"], is_enabled=settings is not None)
        if isinstance(services.problem_of(item, settings), services.Pending):
            return Workload(waiting_s=age_s(item), reason="The controller has not assigned an address yet.")
        tenures = parse_tenures(condition_of(item, ANNOUNCED_BY).get("message", ""))
        return service._replace(endpoints=await self._read_endpoints(item), tenures=tuple(tenures))

    async def _read_endpoints(self, service: Object) -> tuple[Endpoint, ...]:
        metadata = service["metadata"]
        try:
            labels = f"{SERVICE_NAME}={metadata['name']}"
            slices = (await self._client.listing(SLICES[0], metadata["namespace"], labels=labels)).items
        except ForbiddenError:  # a finding reports the missing permission
            return ()
        # The slices of a dual-stack Service list each pod twice.
        by_target = {
            (entry.get("targetRef") or {}).get("uid") or entry["addresses"][0]: entry
            for item in slices
            for entry in item.get("endpoints") or ()
        }
        return tuple(
            Endpoint(node_of(it), (it.get("conditions") or {}).get("ready") is not False)
            for it in by_target.values()
        )

    async def find_users(self, address: tuple[Family, int], *, of_services: bool) -> list[User]:
        """Returns the pods whose first address this is, or the Services that have it in their status."""
        if of_services:
            items = await services.list_load_balancers(self._client, lambda it: {"uses": uses_of_service(it)})
            uses = [use for item in items for use in item["uses"]]
        else:
            fields = f"status.podIP={format_address(*address)}"
            listing = await self._client.listing(PODS, fields=fields, since=ANY_VERSION)
            uses = [use for pod in listing.items for use in uses_of_pod(pod)]
        kind = "service" if of_services else "pod"
        return [User(kind, use.name) for use in uses if (use.family, use.address) == address]

    async def read_pod(self, name: str) -> Workload | None:
        """Returns the state of the pod `NAMESPACE/NAME`, or None if it does not exist."""
        if not (listed := await list_named(self._client, PODS, name)):
            return None
        item = listed[0]
        addresses = tuple(dict.fromkeys(format_address(it.family, it.address) for it in addresses_of(item)))
        static = frozenset(parse_addresses(requested_addresses(item)))
        pod = Workload(addresses, node=item["spec"].get("nodeName", ""), static=static)
        if item["spec"].get("hostNetwork"):
            return pod._replace(reason="It has hostNetwork, so it uses the addresses of its node.")
        if (phase := item["status"].get("phase")) in TERMINAL_PHASES:
            return pod._replace(reason=f"Its phase is {phase}, so it needs no address.")
        if addresses:
            return pod
        pod = pod._replace(waiting_s=age_s(item))
        namespace, _, short_name = name.partition("/")
        fix = f"See the pod's events: `kubectl -n {namespace} describe pod {short_name}`."
        if not pod.node:
            return pod._replace(reason="It is not scheduled to a node.", fix=fix)
        if failure := await read_failure(self._client, item):
            return pod._replace(reason=f"The kubelet says: {failure[0]}.", fix=failure[1] or fix)
        return pod._replace(reason="Its kubelet has reported neither an address nor an error.", fix=fix)


def _with_foreign_reason(service: Workload, spec: Object, *, is_enabled: bool) -> Workload:
    """Adds the reason why weaveipam does not serve a Service."""
    if spec["type"] != "LoadBalancer":
        return service._replace(reason=f"Its type is {spec['type']}, and weaveipam serves only LoadBalancer.")
    if not is_enabled:
        reason, fix = "Services are not enabled in weaveipam.", services.ENABLE
    else:
        name = spec.get("loadBalancerClass")
        which = f"the loadBalancerClass {name}" if name else "Services without a loadBalancerClass"
        reason = f"The settings of weaveipam leave {which} to other controllers."
        fix = f"Recreate the Service with the loadBalancerClass {CLASSES[0]}."
    return service._replace(reason=reason, fix="" if service.addresses else fix)
