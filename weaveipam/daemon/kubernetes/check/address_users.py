"""Reads which pods and Services use which addresses, as Kubernetes and Multus report them."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import NamedTuple

from ring.address import Family, parse_address
from weaveipam.kube.client import PODS, Client, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.pod_addresses import addresses_of, has_current_addresses
from weaveipam.kube.service_status import INHERITED, RECORD, SERVICES

PAGE = 100
"""
Objects per page of a list. Pods are large, and the daemon cannot serve requests while it decodes a page.
"""

_VM = "kubevirt.io/domain"
"""The annotation with the name of a pod's VM. During a live migration, two pods have the VM's addresses."""
_SHARING_SUFFIXES = ("/allow-shared-ip", "/sharing-key", "/lb-ipam-sharing-key")
"""The suffixes of the annotations that let Services share an address."""


class Use(NamedTuple):
    """The use of one address by a pod or a Service."""

    family: Family
    address: int
    name: str
    """The pod or Service, as `NAMESPACE/NAME`."""
    is_service: bool = False
    node: str = ""
    nad: str = ""
    """The network attachment of a secondary interface; empty for a pod's primary addresses."""
    shared_as: str = ""
    """The VM of a pod, or the sharing key of a Service. Uses with the same value may share an address."""
    is_inherited: bool = False
    """Whether a Service has the address from PureLB, under which it may have shared it without a key."""

    @property
    def user(self) -> tuple[bool, str]:
        """The identity of the address's user. It is equal for uses that may share an address."""
        return self.is_service, self.shared_as or self.name

    def __str__(self) -> str:
        if self.is_service:
            return f"Service {self.name}"
        return f"pod {self.name} on {self.node}" + (f" (network {self.nad})" if self.nad else "")


def uses_of_pod(pod: Object) -> list[Use]:
    """
    Returns one use for each distinct address of a pod.

    A pod that is starting or terminating has no uses, because its status may be out of date.
    """
    if not has_current_addresses(pod):
        return []
    metadata = pod["metadata"]
    node, domain = sys.intern(pod["spec"].get("nodeName", "")), (metadata.get("annotations") or {}).get(_VM)
    machine = f"VM {metadata['namespace']}/{domain}" if domain else ""
    uses: dict[tuple[Family, int], Use] = {}
    for name, family, address, nad in addresses_of(pod):
        uses.setdefault((family, address), Use(family, address, name, False, node, sys.intern(nad), machine))
    return list(uses.values())


def uses_of_service(service: Object) -> list[Use]:
    """Returns the load balancer addresses of a Service, unless it is being deleted."""
    metadata = service["metadata"]
    if service["spec"].get("type") != "LoadBalancer" or "deletionTimestamp" in metadata:
        return []
    annotations = sorted((metadata.get("annotations") or {}).items())
    key = next((f"key {text}" for name, text in annotations if text and name.endswith(_SHARING_SUFFIXES)), "")
    name, uses = f"{metadata['namespace']}/{metadata['name']}", []
    is_inherited = condition_of(service, RECORD).get("reason") == INHERITED
    for ingress in ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ():
        with suppress(ValueError):  # this ingress has only a host name
            address = parse_address(ingress.get("ip", ""))
            uses.append(Use(*address, name, is_service=True, shared_as=key, is_inherited=is_inherited))
    return uses


async def list_uses(client: Client) -> AsyncIterator[Use]:
    """Yields the uses of all pods and Services, reading them in pages. API client errors propagate."""
    for kind, uses_of in ((PODS, uses_of_pod), (SERVICES, uses_of_service)):
        async for page in client.pages(kind, PAGE):
            for item in page:
                for use in uses_of(item):
                    yield use


async def is_current(client: Client, use: Use) -> bool:
    """Returns whether the pod or Service still reports this use. API client errors propagate."""
    kind, uses_of = (SERVICES, uses_of_service) if use.is_service else (PODS, uses_of_pod)
    namespace, _, name = use.name.partition("/")
    # This uses `list` because the daemon's RBAC permissions do not include `get` for Services.
    listed = await client.listing(kind, namespace, fields=f"metadata.name={name}")
    return any(use in uses_of(item) for item in listed.items)
