"""What the controller gives to the part that serves Services."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from weaveipam.client.blocking import Client as Daemon
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.kube.client import Client


class Access(NamedTuple):
    """The API server, the daemon on this host, and the controller's namespace, events and log."""

    client: Client
    daemon: Daemon
    namespace: str
    recorder: EventRecorder
    log: Log
    still_leads: Callable[[], Awaitable[bool]]
    """Asks whether no other controller has led since this one began."""
