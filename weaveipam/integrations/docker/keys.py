"""The keys and labels of the allocations that the Docker driver creates for containers."""

from __future__ import annotations

import secrets
from collections.abc import Iterable

from weaveipam.client.results import Allocation
from weaveipam.core.protocol.durable_default import DOCKER_KEY
from weaveipam.core.protocol.keys import DOCKER
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL, DOCKER_DYNAMIC, MAC_LABEL
from weaveipam.integrations.docker.engine import Endpoint

PREFIX = DOCKER
UNKNOWN_MAC = "unknown"
"""The value of the `mac` label until dockerd lists the container with its MAC address."""


def new_key(mac: str, *, static: bool = False) -> str:
    """
    Returns a new, unique key for one address.

    The key has a random suffix, because users can assign the same MAC address to two containers.
    """
    suffix = secrets.token_hex(4)
    if mac != UNKNOWN_MAC:
        return f"{PREFIX}{mac}/{suffix}"
    return f"{PREFIX}static/{suffix}" if static else f"{DOCKER_DYNAMIC}/{suffix}"


def labels_of(mac: str, name: str) -> dict[str, str]:
    """Returns the labels for a container's allocation. `name` is empty if dockerd has not sent it."""
    return {MAC_LABEL: mac, CONTAINER_LABEL: name} if name else {MAC_LABEL: mac}


def endpoint_of(allocation: Allocation) -> Endpoint | None:
    """Returns the container endpoint of an allocation, or None if the driver did not create it."""
    mac = allocation.labels.get(MAC_LABEL)
    if mac is None or allocation.durable or not DOCKER_KEY.fullmatch(allocation.key):
        return None
    return Endpoint(allocation.addresses[0].address, mac)


def endpoint_variants(endpoints: Iterable[Endpoint]) -> set[Endpoint]:
    """
    Returns the values that `endpoint_of` can have for the allocations of these endpoints.

    An allocation may not be labelled with its MAC address yet, so the result contains each endpoint twice:
    with its real MAC address, and with `UNKNOWN_MAC`.
    """
    return {variant for endpoint in endpoints for variant in (endpoint, endpoint._replace(mac=UNKNOWN_MAC))}
