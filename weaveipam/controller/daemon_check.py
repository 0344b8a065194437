"""
Gives up leadership if the local daemon has not been ready for a long time.

This check only runs with `--only-claims`. In that mode each controller has a standalone daemon, so another
controller may be able to serve while this one cannot.
"""

from __future__ import annotations

from weaveipam.client.errors import DaemonError
from weaveipam.controller.manager import Controller, Manager

CHECK_S = 10.0
"""Seconds between two readiness checks."""
RESIGN_S = 30.0
"""Seconds for which the daemon may be unready before the leader resigns."""


def register(manager: Manager) -> None:
    """Registers the readiness check with the manager."""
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
