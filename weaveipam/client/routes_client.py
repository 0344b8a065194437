"""The blocking client that `weaveipam routes` uses to call the local daemon."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from weaveipam.client import api
from weaveipam.client.documents import Document
from weaveipam.client.operations import release_at
from weaveipam.client.sync_client import Client, method_of
from weaveipam.client.sync_transport import Transport, target_of

if TYPE_CHECKING:  # not imported at run time, so that the client loads faster
    from weaveipam.client import responses


class RoutesClient(Client):
    """
    A `Client` with the non-public requests that the routes process needs.

    It does not retry requests, because the loops in that process already do.
    """

    def __init__(self, socket: str) -> None:
        super().__init__(socket, retry_for=0)
        self._transport = Transport(socket)  # so that error messages refer to CLI flags

    release = method_of(release_at)  # this process only has keys on the local daemon

    def status(self) -> responses.Status:
        """Returns the daemon's status."""
        return self._run(api.STATUS)

    def config(self) -> responses.Configuration:
        """Returns the daemon's effective configuration."""
        return self._run(api.CONFIG)

    def members(self) -> list[responses.Member]:
        """Returns the members of the cluster."""
        return self._run(api.MEMBERS)

    def policy_rules(self, after: str | None, wait_s: float) -> responses.PolicyUpdate:
        """Confirms that the kernel has the rules of the version `after`, and waits for the next update."""
        target = target_of("policies", "updates", after=after, wait_s=wait_s)
        return cast("responses.PolicyUpdate", self._transport.ask("POST", target, waits_s=wait_s))

    def route_changes(self, pools: str | None, after: str | None, wait_s: float) -> responses.RoutingChanges:
        """
        Returns how the routing view has changed since the response whose `last` was `after`.

        The daemon waits up to `wait_s` seconds for a change. If `pools` is None, the view has all pools.
        """
        target = target_of("routes", "changes", pools=pools, after=after, wait_s=wait_s if after else None)
        return cast("responses.RoutingChanges", self._transport.ask("GET", target, waits_s=wait_s))

    def announcements(
        self, after: str | None, wait_s: float, since: str | None = None
    ) -> responses.Announcements:
        """
        Returns which node announces each Service address.

        If `after` is the current version, the daemon first waits up to `wait_s` seconds for a change.
        If `since` is the version of an earlier response, the daemon may return only the changes since then.
        """
        target = target_of("announcements", after=after, since=since, wait_s=wait_s)
        return cast("responses.Announcements", self._transport.ask("GET", target, waits_s=wait_s))

    def report_profile(self, report: Document, since: str | None = None) -> responses.Announcements:
        """Reports which addresses this node can announce, and returns what `announcements` would."""
        target = target_of("announcements", since=since)
        return cast("responses.Announcements", self._transport.ask("POST", target, report))
