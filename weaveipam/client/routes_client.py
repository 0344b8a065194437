"""The client of `weaveipam routes`: `Client`, with the requests that are not public."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from weaveipam.client.documents import Document
from weaveipam.client.operations import release_at
from weaveipam.client.sync_client import Client, method_of
from weaveipam.client.sync_transport import Transport, target_of

if TYPE_CHECKING:  # so that the client starts sooner
    from weaveipam.client import responses


class RoutesClient(Client):
    """It repeats no request, because the loops of the process do."""

    def __init__(self, socket: str) -> None:
        super().__init__(socket, retry_for=0)
        self._transport = Transport(socket)  # its messages name flags

    release = method_of(release_at)  # its keys are at no other daemon

    def status(self) -> responses.Status:
        """The state of the daemon."""
        return cast("responses.Status", self._transport.ask("GET", target_of("status")))

    def config(self) -> responses.Configuration:
        """The daemon's configuration."""
        return cast("responses.Configuration", self._transport.ask("GET", target_of("config")))

    def routes(self, pools: str | None, after: str | None, wait_s: float) -> responses.RoutingView:
        """The routing view of some pools, or of all. With `after`, it first waits for another version."""
        target = target_of("routes", pools=pools, after=after, wait_s=wait_s if after else None)
        return cast("responses.RoutingView", self._transport.ask("GET", target, waits_s=wait_s))

    def announcements(self, after: str | None, wait_s: float) -> responses.Announcements:
        """The nodes that announce the addresses of Services. `after` is as in `routes`."""
        target = target_of("announcements", after=after, wait_s=wait_s)
        return cast("responses.Announcements", self._transport.ask("GET", target, waits_s=wait_s))

    def report_profile(self, report: Document) -> responses.Announcements:
        """Tells the daemon which addresses this host can announce, and returns `announcements`."""
        return cast(
            "responses.Announcements", self._transport.ask("POST", target_of("announcements"), report)
        )
