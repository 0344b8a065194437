"""Helpers for reading Kubernetes objects and their timestamps, shared by the checks."""

from __future__ import annotations

import math
import time
from datetime import datetime

from weaveipam.kube.client import Client, Kind, NotFoundError, Object
from weaveipam.kube.migration import is_migrating


async def get_or_none(client: Client, kind: Kind, name: str, namespace: str | None = None) -> Object | None:
    """Returns an object, or None if it does not exist. Other API client errors propagate."""
    try:
        return await client.get(kind, name, namespace)
    except NotFoundError:
        return None


def is_pod_network(daemons: Object | None) -> bool:
    """Returns whether weaveipam, whose DaemonSet is `daemons`, is the cluster's only pod network."""
    spec = daemons["spec"]["template"]["spec"] if daemons else {"containers": ()}
    installs = any("--install-cni" in (container.get("args") or ()) for container in spec["containers"])
    return installs and not is_migrating(spec)


def seconds_since(timestamp: str | None) -> float:
    """Returns the seconds since an RFC 3339 timestamp by this host's clock, or infinity if there is none."""
    return time.time() - datetime.fromisoformat(timestamp).timestamp() if timestamp else math.inf


def age_s(item: Object | None) -> float:
    """Returns the seconds since an object was created, or infinity if `item` is None."""
    return seconds_since(item["metadata"].get("creationTimestamp") if item else None)
