"""
Reads single Services and pods for `weaveipam describe`, and explains why one has no address.

Nothing is watched or cached. The methods propagate the errors of the API client.
"""

from __future__ import annotations

import asyncio
import re
from typing import NamedTuple

from ring.address import format_address
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.keys import User
from weaveipam.daemon.kubernetes.check import services
from weaveipam.daemon.kubernetes.check.controller import read_controller
from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none
from weaveipam.daemon.kubernetes.check.sandboxes import read_failure
from weaveipam.daemon.kubernetes.services.cache import parse_addresses
from weaveipam.kube.client import ANY_VERSION, CONFIG_MAPS, PODS, Client, Kind, Object
from weaveipam.kube.objects import only_identity
from weaveipam.kube.pod_addresses import TERMINAL_PHASES, addresses_of, requested_addresses
from weaveipam.kube.service_classes import CLASSES
from weaveipam.kube.service_status import SERVICES, SETTINGS

_NAME = re.compile(r"(?:(?P<namespace>[a-z0-9-]+)/)?(?P<name>[a-z0-9][a-z0-9.-]*)")
"""Matches the names that Kubernetes allows. Other text must not reach a URL or a field selector."""
_KINDS = {"service": SERVICES, "pod": PODS}


class Workload(NamedTuple):
    """What Kubernetes knows about a Service or a pod."""

    addresses: tuple[str, ...] = ()
    """The addresses in its status."""
    reason: str = ""
    """Why it has no address from weaveipam, or empty."""
    fix: str = ""
    waiting_s: float | None = None
    """For how long it has been waiting for an address, or None if it is not waiting."""
    warning: ClusterProblem | None = None
    node: str = ""
    """The node of a pod."""
    static: frozenset[str] = frozenset()
    """The addresses that a pod's annotations request."""


class WorkloadReader:
    """Reads Services and pods with the RBAC permissions of the daemon's pod."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def search(self, kind: str, name: str) -> list[User]:
        """Returns the Services or pods with a name, in all namespaces unless it is `NAMESPACE/NAME`."""
        listed = await self._list(_KINDS[kind], name, names_only=True)
        return [User(kind, f"{it['metadata']['namespace']}/{it['metadata']['name']}") for it in listed]

    async def read_service(self, name: str) -> Workload | None:
        """Returns the state of the Service `NAMESPACE/NAME`, or None if it does not exist."""
        namespace = self._client.access.namespace
        listed, settings = await asyncio.gather(
            self._list(SERVICES, name), get_or_none(self._client, CONFIG_MAPS, SETTINGS, namespace)
        )
        if not listed:
            return None
        item = listed[0]
        ingress = ((item.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        service = Workload(tuple(parse_addresses(entry.get("ip") for entry in ingress)))
        if not services.is_ours(item, settings):
            return _with_foreign_reason(service, item["spec"], is_enabled=settings is not None)
        problem = services.problem_of(item, settings)
        if not isinstance(problem, services.Pending):
            return service._replace(warning=problem)
        service = Workload(waiting_s=age_s(item), reason="The controller has not assigned an address yet.")
        for finding in services.findings(await read_controller(self._client), [problem], namespace):
            reason = finding.summary.removeprefix(f"Service {name} has no address: ")
            return service._replace(reason=reason[0].upper() + reason[1:], fix=finding.advice or "")
        return service

    async def read_pod(self, name: str) -> Workload | None:
        """Returns the state of the pod `NAMESPACE/NAME`, or None if it does not exist."""
        if not (listed := await self._list(PODS, name)):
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
        if not pod.node:
            namespace, _, short_name = name.partition("/")
            fix = f"See why: `kubectl -n {namespace} describe pod {short_name}`."
            return pod._replace(reason="It is not scheduled to a node.", fix=fix)
        if failure := await read_failure(self._client, item):
            return pod._replace(reason=f"The kubelet says: {failure[0]}.", fix=failure[1])
        return pod._replace(reason="Its kubelet has reported neither an address nor an error.")

    async def _list(self, kind: Kind, name: str, *, names_only: bool = False) -> list[Object]:
        """Returns the objects with a name. It lists them, because the daemon may not `get` Services."""
        if not (match := _NAME.fullmatch(name)):
            return []
        namespace, fields = match["namespace"], f"metadata.name={match['name']}"
        if not names_only:
            return (await self._client.listing(kind, namespace, fields=fields)).items if namespace else []
        # Only the API server's cache can search all namespaces cheaply.
        since = "" if namespace else ANY_VERSION
        return (
            await self._client.listing(kind, namespace, fields=fields, keep=only_identity, since=since)
        ).items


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
