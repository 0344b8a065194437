"""What the controller gives to the part that serves Services."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from weaveipam.client.blocking import Client as Daemon
from weaveipam.controller.events import Announcer
from weaveipam.controller.log import Diary
from weaveipam.kube.client import Client


class Access(NamedTuple):
    """The API server, the daemon on this host, and the controller's namespace, events and log."""

    client: Client
    daemon: Daemon
    namespace: str
    announcer: Announcer
    diary: Diary
    still_leads: Callable[[], Awaitable[bool]]
    """Asks whether no other controller has led since this one began."""
