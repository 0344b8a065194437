"""Small helpers to read objects for a check."""

from __future__ import annotations

import math
import time
from datetime import datetime

from weaveipam.kube.client import Client, Kind, NotFoundError, Object


async def get_or_none(client: Client, kind: Kind, name: str, namespace: str | None = None) -> Object | None:
    """An object; None if it does not exist. Raises the other errors of the client."""
    try:
        return await client.get(kind, name, namespace)
    except NotFoundError:
        return None


def seconds_since(timestamp: str | None) -> float:
    """Seconds since a time in an object, by this host's clock. Infinite without a time."""
    return time.time() - datetime.fromisoformat(timestamp).timestamp() if timestamp else math.inf


def age_s(item: Object | None) -> float:
    """Seconds since an object was created. Infinite without an object."""
    return seconds_since(item["metadata"].get("creationTimestamp") if item else None)
