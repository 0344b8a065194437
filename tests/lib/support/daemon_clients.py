"""A client of a real daemon that counts what it reads."""

from __future__ import annotations

import json
from typing import Any

from weaveipam.client.internal_client import InternalClient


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
