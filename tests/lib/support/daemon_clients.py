"""A client of a real daemon that counts what it reads."""

from __future__ import annotations

import json
from typing import Any

from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.manager import Manager
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client as KubernetesClient
from weaveipam.system.clock import Clock


class Counting(InternalClient):
    """A client that records each completed request, except requests for events."""

    def __init__(self, socket: str) -> None:
        super().__init__(socket)
        self.requests: list[str] = []
        self.pools_read = 0

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """Sends a request, records it, and counts the pools in the response."""
        answer = await super().ask(method, target, body, waits_s=waits_s)
        if not target.startswith("/v1/events"):
            self.requests.append(f"{method} {target}")
            self.pools_read += json.dumps(answer).count('"definition"')
        return answer


def manager_for(daemon: InternalClient) -> Manager:
    """Returns a manager that is not running, and has a daemon but no API server."""
    client, log = KubernetesClient(Access("")), Log(lambda _: None)
    recorder = EventRecorder(client, "", "test", log, Clock())
    return Manager(client=client, daemon=daemon, namespace="", recorder=recorder, log=log, clock=Clock())
