"""
Finds the IPAMClaim of a pod's interface. A virtual machine keeps its addresses while its claim exists.

IPAMClaim is a custom resource that the Network Plumbing Working Group defines. A pod annotation refers to the
claim, as described in section 4.1.2.1.11 of the multi-network specification 1.3. Multus does not pass this
reference to plugins, so it is read from the pod.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from cni.add_request import AddRequest
from cni.annotations import PRIMARY_INTERFACE, QUOTED_CHARACTERS_MAX
from cni.codes import manifest_error
from cni.ipam import exact_want
from cni.virtual_machines import VM_ANNOTATION
from ring.address import Family
from weaveipam.core.protocol.keys import claim_name, claim_of_name
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.kube.pod_addresses import NETWORKS

DEFAULT_NETWORK_ANNOTATION = "v1.multus-cni.io/default-network"
"""The annotation that selects the network of a pod's primary interface."""


class IpamClaim(NamedTuple):
    """The IPAMClaim of an interface."""

    namespace: str
    name: str
    shared: bool = False
    """Whether two pods can use the claim's addresses at the same time, as during a VM's live migration."""


def claim_of(pod: Pod, interface: str) -> IpamClaim | None:
    """
    Returns the claim for one of a pod's interfaces, or None if the interface has none.

    Raises:
        CniError: code 7; the annotation contains an invalid claim name.
    """
    is_primary = interface == PRIMARY_INTERFACE
    key = DEFAULT_NETWORK_ANNOTATION if is_primary else NETWORKS
    try:
        elements = json.loads(pod.annotations.get(key, ""))
    except (ValueError, RecursionError):
        return None  # the annotation is missing, or is a comma-separated list of networks
    if not isinstance(elements, list):
        return None
    # Multus names an interface `net1`, `net2` and so on, unless its element specifies a name.
    for number, element in enumerate(elements, 1):
        if not isinstance(element, dict):
            continue
        if is_primary or (element.get("interface") or f"net{number}") == interface:
            name = element.get("ipam-claim-reference")
            if not name or not isinstance(name, str):
                return None
            if claim_of_name(claim_name(pod.namespace, name)) is None:
                where = f"annotation {key} of pod {pod.namespace}/{pod.name}"
                problem = (
                    f"{where} specifies the IPAMClaim {name[:QUOTED_CHARACTERS_MAX]!r}, "
                    "which is not a valid object name"
                )
                raise manifest_error(problem, "correct the annotation")
            return IpamClaim(pod.namespace, name, shared=VM_ANNOTATION in pod.annotations)
    return None


def wants_to_restore(
    request: AddRequest, allocation: Allocation, in_status: Iterable[tuple[Family, int]]
) -> tuple[Want, ...]:
    """
    Returns the requests that restore a claim's earlier addresses, if its pod has received others.

    Args:
        request: The pod's original request.
        allocation: The allocation that the pod has received.
        in_status: The addresses in the claim's status.

    Returns:
        One request for each family. The result is empty if the addresses already match, or if the pod has
        requested specific addresses or ranges.
    """
    previous = dict(in_status)
    assigned_by_family = {assigned.family: assigned for assigned in allocation.client_addresses}
    asks_for_addresses = any(want.within for want in request.wants)
    if asks_for_addresses or all(
        previous.get(family, assigned.range.start) == assigned.range.start
        for family, assigned in assigned_by_family.items()
    ):
        return ()
    pools = {want.family: want.pools for want in request.wants if want.pools}
    return tuple(
        exact_want(
            (family, previous.get(family, assigned.range.start)),
            pools.get(family) or pools.get(None) or (assigned.pool,),
        )
        for family, assigned in assigned_by_family.items()
    )
