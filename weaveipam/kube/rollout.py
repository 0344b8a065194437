"""Tells a container that is being stopped whether its DaemonSet will replace it."""

from __future__ import annotations

from weaveipam.kube.access import Access
from weaveipam.kube.client import (
    DAEMON_SETS,
    ApiError,
    Client,
    ForbiddenError,
    NotFoundError,
    UnauthorizedError,
)
from weaveipam.kube.discovery import DAEMON_SET

_TIMEOUT_S = 3.0


async def will_be_replaced(access: Access, container: str) -> bool:
    """Returns False if the DaemonSet, its permissions or the container are gone, and True if in doubt."""
    try:
        async with Client(access, _TIMEOUT_S) as client:
            daemon_set = await client.get(DAEMON_SETS, DAEMON_SET, access.namespace)
    except (NotFoundError, ForbiddenError, UnauthorizedError):
        return False
    except ApiError:
        return True
    names = [entry["name"] for entry in daemon_set["spec"]["template"]["spec"]["containers"]]
    return container in names and "deletionTimestamp" not in daemon_set["metadata"]
