"""Writes Kubernetes Events, which `kubectl describe` shows for an object."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime
from typing import NamedTuple

from weaveipam.kube.client import EVENTS, Client, ExistsError, Kind, Object

MESSAGE_MAX = 1000
"""The length in characters to which messages are truncated. The API server accepts at most 1,024."""

REPEAT_S = 1800.0
"""Seconds between repeats of an event about an ongoing state. The API server deletes events after an hour."""

CLUSTER_NAMESPACE = "default"
"""The namespace that the API server requires for events about cluster-scoped objects."""


class Event(NamedTuple):
    """The reason, message and severity of a Kubernetes Event."""

    reason: str
    """A machine-readable reason in CamelCase."""
    message: str
    is_warning: bool = True


async def write_event(
    client: Client, kind: Kind, metadata: Object, event: Event, *, component: str, host: str
) -> None:
    """
    Writes an Event about an object. Repeating an event updates its timestamp and increments its count.

    `metadata` is the object's metadata. `component` and `host` identify the process that reports the event.

    Raises:
        ApiError: a request failed.
        ConfigError: the client's credentials are unavailable.
    """
    timestamp = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    digest = hashlib.sha256("\0".join((metadata["uid"], event.reason, event.message)).encode()).hexdigest()
    name = f"{metadata['name'][:230]}.{digest[:16]}"  # names have at most 253 characters
    namespace, message = metadata.get("namespace") or CLUSTER_NAMESPACE, event.message[:MESSAGE_MAX]
    new = {
        "metadata": {"name": name, "namespace": namespace},
        "involvedObject": {
            "apiVersion": kind.api_version,
            "kind": kind.name,
            **{key: metadata[key] for key in ("name", "uid", "namespace") if metadata.get(key)},
        },
        "type": "Warning" if event.is_warning else "Normal",
        "reason": event.reason,
        "message": message,
        "source": {"component": component, "host": host},
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": 1,
    }
    try:
        await client.create(EVENTS, new, namespace)
    except ExistsError:
        # The count must increase, because `kubectl describe` shows only the first timestamp while it is 1.
        # None of our roles may `get` events, so the count is read from the response to the first patch.
        stored = await client.patch(EVENTS, name, {"lastTimestamp": timestamp, "message": message}, namespace)
        await client.patch(EVENTS, name, {"count": stored.get("count", 1) + 1}, namespace)
