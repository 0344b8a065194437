"""The keys under which containers have their addresses."""

from __future__ import annotations

import secrets

from weaveipam.client.results import Allocation
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL, MAC_LABEL
from weaveipam.integrations.docker.engine import Endpoint

PREFIX = "docker/"


def new_key(mac: str) -> str:
    """A key for one address. The MAC address is not enough, because users can give it to two containers."""
    return f"{PREFIX}{mac}/{secrets.token_hex(4)}"


def labels_of(mac: str, name: str) -> dict[str, str]:
    """The labels of a container's allocation. The name is empty if dockerd has not sent it."""
    return {MAC_LABEL: mac, CONTAINER_LABEL: name} if name else {MAC_LABEL: mac}


def endpoint_of(allocation: Allocation) -> Endpoint | None:
    """The interface for which the driver has made an allocation. None: another client has made it."""
    mac = allocation.labels.get(MAC_LABEL)
    if mac is None or allocation.durable or not allocation.key.startswith(f"{PREFIX}{mac}/"):
        return None
    return Endpoint(allocation.addresses[0].address, mac)
