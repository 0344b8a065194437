"""Helpers for reading Kubernetes objects and their timestamps, shared by the checks."""

from __future__ import annotations

import math
import re
import time
from datetime import datetime

from weaveipam.kube.client import ANY_VERSION, Client, Kind, NotFoundError, Object
from weaveipam.kube.migration import is_migrating
from weaveipam.kube.objects import only_identity

_NAME = re.compile(r"(?:(?P<namespace>[a-z0-9-]+)/)?(?P<name>[a-z0-9][a-z0-9.-]*)")
"""Matches the names that Kubernetes allows. Other text must not reach a URL or a field selector."""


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


async def list_named(client: Client, kind: Kind, name: str, *, names_only: bool = False) -> list[Object]:
    """
    Returns the objects with a name. It lists them, because the daemon may not `get` Services.

    The name is `NAMESPACE/NAME`. With `names_only`, the namespace is optional, and only the identity of each
    object is returned. API client errors propagate.
    """
    if not (match := _NAME.fullmatch(name)):
        return []
    namespace, fields = match["namespace"], f"metadata.name={match['name']}"
    if not names_only:
        return (await client.listing(kind, namespace, fields=fields)).items if namespace else []
    # Only the API server's cache can search all namespaces cheaply.
    since = "" if namespace else ANY_VERSION
    return (await client.listing(kind, namespace, fields=fields, keep=only_identity, since=since)).items
