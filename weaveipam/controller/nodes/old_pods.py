"""
Finds the pods that still use the addresses of a daemon that has lost its disk.

A daemon can lose its data while the host and its pods keep running. It then restarts with a new identity and
knows nothing about those pods, so removing the old identity would let other pods get their addresses. The
controller therefore first checks the pod addresses in the API server.
"""

from __future__ import annotations

from collections.abc import Collection

from ring.address import parse_range
from weaveipam.client.responses import Run
from weaveipam.kube.client import Object
from weaveipam.kube.pod_addresses import addresses_of


def pods_of(identity: str, pods: Collection[Object], ring: Collection[Run]) -> list[str]:
    """
    Returns the pods that use an address which an identity owns in any network, as sorted `NAMESPACE/NAME`.

    Args:
        identity: The daemon's old identity, as `NAME#INCARNATION`.
        pods: The pods on the daemon's node.
        ring: The ring from the HTTP API, as a list of address ranges with their owners.
    """
    owned = [
        parse_range(run["range"]) for run in ring if f"{run['owner']}#{run['owner_incarnation']}" == identity
    ]
    return sorted(
        {
            pod_address.pod
            for pod in pods
            for pod_address in addresses_of(pod)
            if any(
                pod_address.family is family and pod_address.address in addresses
                for family, addresses in owned
            )
        }
    )
