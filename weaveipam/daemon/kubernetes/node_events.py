"""
Writes Kubernetes events that explain why a Node's daemon is not ready.

A new Node stays NotReady until its daemon is ready. The daemon writes these events itself, because the
controller knows only the daemons that have joined the cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time

from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.wording import same_reason
from weaveipam.errors import ConfigError
from weaveipam.kube.client import NODES, ApiError, Client
from weaveipam.kube.events import REPEAT_S, Event, write_event

POLL_S = 15.0
"""Seconds between two polls of the daemon's status. After a normal start, the first poll finds it ready."""


async def report_wait_reason(client: Client, name: str, ask: Ask, poll_s: float = POLL_S) -> None:
    """
    Writes a warning event whenever the daemon's wait reason changes, and returns once it is ready.

    If a warning was written, a final event reports that the daemon is ready.

    Args:
        client: The API client. If it lacks permission to write events, the reason appears only in the log.
        name: The name of the Node.
        ask: Sends a request to the daemon's node.
        poll_s: Seconds between two polls of the daemon's status.
    """
    last_message, repeat_at = "", -math.inf
    while True:
        await asyncio.sleep(poll_s)
        status = await ask(GetStatus(only_pools=()))
        if not isinstance(status, Status):
            continue
        if status.ready:
            if last_message:
                await _write_node_event(client, name, "AddressesAvailable", "weaveipam allocates addresses")
            return
        why = f"weaveipam cannot assign addresses on this node: {status.why_not_ready or status.state}"
        is_due = not same_reason(why, last_message) or time.monotonic() >= repeat_at
        if is_due and await _write_node_event(client, name, "AddressesUnavailable", why, is_warning=True):
            last_message, repeat_at = why, time.monotonic() + REPEAT_S


async def _write_node_event(
    client: Client, name: str, reason: str, message: str, *, is_warning: bool = False
) -> bool:
    """Writes an event for the Node, and returns whether the API server accepted it."""
    reference = {"name": name, "uid": name}  # the kubelet's events also use the name as the UID
    with contextlib.suppress(ApiError, ConfigError):
        await write_event(
            client, NODES, reference, Event(reason, message, is_warning), component="weaveipam", host=name
        )
        return True
    return False
