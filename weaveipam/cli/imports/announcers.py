"""Shows which node takes over each Service address from another load balancer, and waits for it."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from weaveipam.cli.common import Failure, Refused, ask, note
from weaveipam.cli.output import Table
from weaveipam.client import api
from weaveipam.client.documents import Document
from weaveipam.client.responses import AnnouncementPreview
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.wording import listed

if TYPE_CHECKING:
    from weaveipam.controller.services.assignment import ServicePlan

COLUMNS = "address services speaker? node state why"
STALLED_S = 120.0
"""Seconds without progress after which the wait ends."""
POLL_S = 2.0
_ELECTION_KEYS = {"name", "ranges", "services", "node_selector", "announcer_selector", "announcer_interfaces"}
_KEEP_SPEAKERS = "Keep MetalLB's speakers running until this command succeeds"


class Announcers(NamedTuple):
    """The daemon's prediction for each address."""

    rows: list[AnnouncementPreview]
    error: str = ""
    """Why the daemon could not predict anything."""
    is_temporary: bool = False
    """Whether the daemon knows of Services, but could not read them."""

    def addresses(self, *states: str) -> list[str]:
        """Returns the addresses in any of these states."""
        return [row["address"] for row in self.rows if row["state"] in states]

    def tables(self) -> list[Table]:
        """Returns the table to print, unless it is empty."""
        return [Table(COLUMNS, self.rows)] if self.rows else []

    def require_announced(self, *, dry_run: bool, has_waited: bool) -> None:
        """Raises `Failure` if stopping the other load balancer would take down an address."""
        # Importing the pools first and enabling Services afterwards is a valid order.
        states = ("blocked", "disabled") if dry_run or has_waited else ("blocked",)
        if blocked := self.addresses(*states):
            raise Failure(
                f"no node will announce {listed(blocked)}. The column WHY has the reason", _KEEP_SPEAKERS
            )
        if self.error and (has_waited or (dry_run and self.is_temporary)):
            raise Failure(f"cannot check the announcements: {self.error}", _KEEP_SPEAKERS)
        if has_waited and (pending := self.addresses("expected")):
            message = f"weaveipam does not announce {listed(pending)} yet. To see why: weaveipam check --all"
            raise Failure(message, _KEEP_SPEAKERS)


def find_announcers(
    pools: Iterable[Mapping[str, Any]], speakers: Mapping[str, str], *, wait: bool
) -> Announcers:
    """Returns the prediction for these pool definitions. With `wait`, first waits until it has come true."""
    tables = list(pools)
    fewest, deadline = None, 0.0
    while True:
        try:
            found = Announcers(_ask_preview(tables, speakers=speakers))
        except Refused as refused:
            return Announcers([], refused.detail, refused.reason == Reason.NOT_READY)
        pending = len(found.addresses("expected"))
        if not (wait and pending):
            return found
        if fewest is None or pending < fewest:
            fewest, deadline = pending, time.monotonic() + STALLED_S
            note(f"waiting for the announcement of {pending} of {len(found.rows)} addresses")
        if time.monotonic() >= deadline:
            return found
        time.sleep(POLL_S)


def preview_take_over(request: Document) -> list[AnnouncementPreview] | None:
    """
    Returns the prediction for `kubectl weaveipam take-over`, or None if the daemon knows of no Services.

    `addresses` in the request has the addresses of some Services, by name. The optional `renumbered` lists
    Services whose addresses are predicted first. A Service that would get none has a row without an address.
    The plugin can be of another release, so the request and the rows must stay compatible.
    """
    pools = [pool["definition"] for pool in ask(api.POOLS)]
    pools = [pool for pool in pools if pool.get("services")]
    addresses = dict(request["addresses"])
    unassigned: list[AnnouncementPreview] = []
    for name, plan in _predict_renumbering(request, pools):
        if plan.wait is None:
            addresses[name] = [ip.address for ip in plan.addresses]
            continue
        why = plan.wait.message
        unassigned.append(
            {"address": "", "services": [name], "speaker": None, "node": None, "state": "blocked", "why": why}
        )
    try:
        return [*unassigned, *_ask_preview(pools, speakers={}, addresses=addresses)]
    except Refused as refused:
        if refused.reason != Reason.NOT_FOUND:
            raise
        return None


def _predict_renumbering(request: Document, pools: Iterable[Document]) -> Iterable[tuple[str, ServicePlan]]:
    if not request.get("renumbered"):
        return ()
    from weaveipam.config.pools import parse_pool  # noqa: PLC0415 - slow to import
    from weaveipam.controller.services.prediction import predict_plans  # noqa: PLC0415 - slow to import

    on_interfaces = (text for member in ask(api.MEMBERS) for text in member["interface_addresses"])
    return predict_plans(
        request["renumbered"],
        request["services"],
        map(parse_pool, pools),
        request["namespaces"],
        [*request["node_addresses"], *on_interfaces],
        ask(api.ANNOUNCEMENTS)["in_use"],
        request.get("releases", ""),
    )


def _ask_preview(pools: Iterable[Document], **fields: object) -> list[AnnouncementPreview]:
    tables = [{key: value for key, value in table.items() if key in _ELECTION_KEYS} for table in pools]
    return ask(api.preview_announcements({"pools": tables, **fields}))
