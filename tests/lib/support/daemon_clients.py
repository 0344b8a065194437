"""Clients of a real daemon that count what they read, or lack a route."""

from __future__ import annotations

import json
from typing import Any

from weaveipam.client.asynchronous import Daemon


class Counting(Daemon):
    """Notes each answered request, except those for events."""

    def __init__(self, socket: str) -> None:
        super().__init__(socket)
        self.requests: list[str] = []
        self.pools_read = 0

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """As in `Daemon`."""
        answer = await super().ask(method, target, body, waits_s=waits_s)
        if not target.startswith("/v1/events"):
            self.requests.append(f"{method} {target}")
            self.pools_read += json.dumps(answer).count('"definition"')
        return answer


class WithoutPoolChanges(Counting):
    """It gets the refusal of a daemon of the release before, which has no route for changes of pools."""

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """As in `Daemon`."""
        return await super().ask(method, target.replace("/changes/pools", "/unknown"), body, waits_s=waits_s)
