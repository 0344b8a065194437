"""Writes events, which `kubectl describe` prints."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime
from typing import NamedTuple

from weaveipam.kube.client import EVENTS, Client, ExistsError, Kind, Object

MESSAGE_MAX = 1000
"""Characters of a message. The API server accepts at most 1,024."""

REPEAT_S = 1800.0
"""Seconds after which a lasting event is repeated. The API server deletes events after an hour."""

CLUSTER_NAMESPACE = "default"
"""Where the API server wants the events of objects that have no namespace."""


class Event(NamedTuple):
    """A message for operators."""

    reason: str
    """One word in CamelCase."""
    message: str
    is_warning: bool = True


async def write_event(
    client: Client, kind: Kind, about: Object, event: Event, *, component: str, host: str
) -> None:
    """
    Writes an event of the object with the metadata `about`. A repeated one gets a new time and count.

    `component` and `host` name the program that reports it.

    Raises:
        ApiError, ConfigError: as `Client`.
    """
    timestamp = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    digest = hashlib.sha256("\0".join((about["uid"], event.reason, event.message)).encode()).hexdigest()
    name = f"{about['name'][:230]}.{digest[:16]}"  # names have at most 253 characters
    namespace, message = about.get("namespace") or CLUSTER_NAMESPACE, event.message[:MESSAGE_MAX]
    new = {
        "metadata": {"name": name, "namespace": namespace},
        "involvedObject": {
            "apiVersion": kind.api_version,
            "kind": kind.name,
            **{key: about[key] for key in ("name", "uid", "namespace") if about.get(key)},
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
        # With a count of 1, `kubectl describe` shows only the first time. No role may get events, so the
        # answer to the first patch has to tell the count.
        stored = await client.patch(EVENTS, name, {"lastTimestamp": timestamp, "message": message}, namespace)
        await client.patch(EVENTS, name, {"count": stored.get("count", 1) + 1}, namespace)
