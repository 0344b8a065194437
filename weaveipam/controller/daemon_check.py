"""With `--only-claims`, lets another controller lead if the daemon of this one is not ready for long."""

from __future__ import annotations

from weaveipam.client.errors import DaemonError
from weaveipam.controller.manager import Controller, Manager

CHECK_S = 10.0
"""Seconds between two checks."""
RESIGN_S = 30.0
"""Seconds for which the daemon is not ready until another process leads."""


def register(manager: Manager) -> None:
    """Adds the controller."""
    manager.add("daemon", _setup)


async def _setup(controller: Controller) -> None:
    manager = controller.manager
    ready_at = manager.clock.now()

    async def check() -> None:
        nonlocal ready_at
        try:
            await manager.daemon.require_ready()
        except DaemonError as error:
            manager.log.daemon_failed(error)
            if manager.clock.now() >= ready_at + RESIGN_S:
                manager.resign()
        else:
            ready_at = manager.clock.now()

    controller.every(CHECK_S, check, at_start=True)
