"""The `weaveipam history` command, which shows the past and current allocations of an address or client."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, TypeAlias

import click

from weaveipam.cli.allocations import user_rows
from weaveipam.cli.cluster_requests import ask_cluster
from weaveipam.cli.common import common, note, require_nonempty
from weaveipam.cli.output import Row, Table, emit
from weaveipam.cli.timestamps import parse_period
from weaveipam.client import api
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_SERVICES

if TYPE_CHECKING:
    from weaveipam.client import responses

_POD_NAME = re.compile(r"(?![\d.]+$)[a-z0-9.-]+")
"""Matches text that could be a pod name without its namespace, and is not an IPv4 address."""
_END_OF_TIME = "9999-12-31T23:59:59Z"

Period: TypeAlias = tuple[str, str]
"""The first and the last second of a period, as UTC timestamps."""


@common(
    'weaveipam history 10.32.0.9 --at "2026-12-22 14:03"',
    'weaveipam history 10.32.0.9:443 --since "Dec 22 14:00" --until "Dec 22 15:00"',
    "weaveipam history shop/web-7d4b9",
)
@click.command()
@click.argument("subject", metavar="ADDRESS-or-KEY-or-POD", callback=require_nonempty)
@click.option(
    "--at",
    type=parse_period,
    metavar="TIME",
    help="Show allocations during this day, minute or second. TIME is local, unless it ends with UTC or an "
    "offset such as +01:00.",
)
@click.option(
    "--since",
    type=parse_period,
    metavar="TIME",
    help="Show allocations from the start of this day, minute or second.",
)
@click.option(
    "--until",
    type=parse_period,
    metavar="TIME",
    help="Show allocations up to the end of this day, minute or second.",
)
def history(subject: str, at: Period | None, since: Period | None, until: Period | None) -> None:
    """
    Show the allocation history of an address, key, pod or container.

    The command queries all daemons, and lists the newest entries first. Specify a pod, Service or claim as
    NAMESPACE/NAME. An address can include a port. TIME is an ISO 8601, syslog, Apache, email or Unix epoch
    timestamp.
    """
    if at and (since or until):
        raise click.UsageError("use either --at, or --since and --until")
    since, until = at or since, at or until
    first = since[0] if since else None
    last = until[1] if until else None
    if first and last and first > last:
        raise click.UsageError(f"--since {first} is later than --until {last}")
    document = ask_cluster(api.history(subject, at=first, until=last or _END_OF_TIME))
    rows = [{**entry, **row} for entry in document["entries"] for row in _rows(entry["allocation"])]
    network = "network" if any(row["network"] != DEFAULT_NETWORK for row in rows) else "network+"
    facts: dict[str, str] = {}
    if first or last:
        # `dict.fromkeys` drops the duplicate if the period is a single second.
        facts["time"] = " to ".join(dict.fromkeys((first or "the start", last or "now")))
    table = Table(f"range pod_or_key node since until ended {network} key+ pool+ labels+", rows)
    emit(document, table, facts={**facts, "known since": _known_since(document["members"])})
    if document["more"]:
        note("older entries are omitted. To see them, use --at or --until")
    if not rows:
        note(str(document["why_empty"]))
    for gap in document["gaps"]:
        # A gap is a reason why entries may be missing. Gaps due to departed members are always reported, and
        # those due to unresponsive members never, because `ask_cluster` has listed them. Other gaps are
        # periods without a history. The "known since" line covers those, unless the user has specified a
        # start time or nothing was found.
        if gap["reason"] == "departed" or (gap["reason"] != "unanswered" and (first or not rows)):
            note(gap["detail"])
    if not rows and not document["address"] and _POD_NAME.fullmatch(subject):
        note(f"for a pod or Service, use: weaveipam history NAMESPACE/{subject}")


def _rows(allocation: responses.Allocation) -> list[Row]:
    """Returns an allocation's rows. The daemon that has a Service's allocation is not its announcing node."""
    is_service = MANAGED_BY_SERVICES in allocation["labels"].items()
    return [{**row, "node": "-"} if is_service else row for row in user_rows(allocation)]


def _known_since(members: Sequence[responses.MemberHistory]) -> str:
    """
    Returns the time from which the history is complete on all members, for display.

    If some member's history reaches back at least a minute further, the text also shows that member and the
    start of its history.
    """
    if not members:
        return ""
    ordered = sorted(members, key=lambda member: member["since"])
    longest, shortest = (datetime.fromisoformat(ordered[index]["since"]) for index in (0, -1))
    if shortest - longest < timedelta(minutes=1):
        return ordered[-1]["since"]
    return f"{ordered[-1]['since']} at all members; {ordered[0]['since']} at {ordered[0]['name']}"
