"""The command that shows who had an address."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Any

import click

from weaveipam.cli.allocations import allocation_rows
from weaveipam.cli.cluster_requests import ask_cluster
from weaveipam.cli.common import common, filled, note
from weaveipam.cli.output import Table, emit
from weaveipam.client.blocking import path_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

_TIME = re.compile(r"(\d{4}-\d\d-\d\d)(?:[ T](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)?)? ?(Z|UTC|GMT|[+-][\d:]+)?")
_WITH_SUFFIX = re.compile(r"([\d.]+):\d+|\[(.+)\](?::\d+)?|(.+)/\d+")
_POD_NAME = re.compile(r"(?![\d.]+$)[a-z0-9.-]+")


def period(text: str) -> tuple[str, str]:
    """
    The first and the last second of a day, minute or second, in UTC.

    >>> period("2026-12-22 14:03 +01:00")
    ('2026-12-22T13:03:00Z', '2026-12-22T13:03:59Z')
    """
    found = _TIME.fullmatch(text.strip().upper())
    if found is None:
        raise ValueError(
            f"expected a time such as '2026-12-22 14:03' or '2026-12-22 14:03:10 UTC', not {text!r}"
        )
    day, minute, second, zone = found.groups("")
    first = datetime.fromisoformat(f"{day}T{minute or '00:00':0>5}{second}{'Z' if zone.isalpha() else zone}")
    last = first + timedelta(seconds=0 if second else 59 if minute else 86_399)
    # At the end of summer time, a local time has two meanings. The period has both.
    moments = [moment.replace(fold=fold).astimezone(UTC) for moment in (first, last) for fold in (0, 1)]
    return f"{min(moments):%Y-%m-%dT%H:%M:%SZ}", f"{max(moments):%Y-%m-%dT%H:%M:%SZ}"


@common('weaveipam history 10.32.0.9 --at "2026-12-22 14:03"', "weaveipam history shop/web-7d4b9")
@click.command()
@click.argument("subject", metavar="ADDRESS-or-KEY-or-POD", callback=filled)
@click.option(
    "--at",
    type=period,
    metavar="TIME",
    help="Only in this day, minute or second. It is local time, unless it ends with UTC or such as +01:00.",
)
def history(subject: str, at: tuple[str, str] | None) -> None:
    """
    Show who had an address, or which addresses a key, pod or container had.

    It asks all daemons, and lists the newest first. Name a pod as NAMESPACE/POD.
    """
    first, last = at or (None, None)
    document = ask_cluster("GET", path_of("v1", "cluster", "history", subject), at=first, until=last)
    rows = list(allocation_rows({**entry, **entry["allocation"]} for entry in document["entries"]))
    network = "network" if any(row["network"] != DEFAULT_NETWORK for row in rows) else "network+"
    facts = {"time": " to ".join(dict.fromkeys(at))} if at else {}
    table = Table(f"range pod_or_key node since until ended {network} key+ pool+ labels+", rows)
    emit(document, table, facts={**facts, "known since": _known_since(document["members"])})
    if document["more"]:
        note("older entries are left out. To see them, name their time with --at")
    if rows:
        return
    note("nothing was found. A node that has left or was removed took its history with it")
    if address := _address_in(subject):
        note(f"{subject} was taken as a key. For the address, use: weaveipam history {address}")
    elif _POD_NAME.fullmatch(subject):
        note(f"{subject} was taken as a key or container. For a pod: weaveipam history NAMESPACE/{subject}")


def _address_in(subject: str) -> str | None:
    """The address before a port or a prefix length, as logs write it."""
    found = _WITH_SUFFIX.fullmatch(subject)
    try:
        return str(ip_address("".join(found.groups("")))) if found else None
    except ValueError:
        return None


def _known_since(members: Sequence[Mapping[str, Any]]) -> str:
    """How far back the members know, and the one that knows most if they differ."""
    if not members:
        return ""
    ordered = sorted(members, key=lambda member: member["since"])
    longest, shortest = (datetime.fromisoformat(ordered[index]["since"]) for index in (0, -1))
    if shortest - longest < timedelta(minutes=1):
        return str(ordered[-1]["since"])
    return f"{ordered[-1]['since']} at all members; {ordered[0]['since']} at {ordered[0]['name']}"
