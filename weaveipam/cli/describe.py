"""The `weaveipam describe` command, which lays out the description that the daemon has built."""

from __future__ import annotations

import re
import shlex
import sys
import time
from collections.abc import Sequence
from datetime import datetime
from shutil import get_terminal_size
from textwrap import wrap
from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import ask, common, output_format, require_daemon
from weaveipam.cli.output import Row, Table, emit, printable
from weaveipam.client import api
from weaveipam.client.documents import KIND_SPELLINGS, SUBJECT_KINDS
from weaveipam.client.silent_members import short_time

if TYPE_CHECKING:
    from weaveipam.client import responses

_ADDRESS = re.compile(r"\d+(\.\d+){3}|.*:")
"""Matches the start of an IP address, which has no namespace."""
POOL_COLUMNS = "address used_by node? announced_by? state? age"
NODE_COLUMNS = "address used_by pool standby? state?"
SERVICE_COLUMNS = "address pool standby? state age"
POD_COLUMNS = "interface address pool node assignment? state? age"
OTHER_COLUMNS = "address pool used_by node? interface? assignment? standby? state? age"


@common(
    "weaveipam describe pool lan",
    "weaveipam describe service shop/web",
    "weaveipam describe pod db-0 -n shop",
    "weaveipam describe node node-2",
    "weaveipam describe 192.0.2.201",
    "weaveipam describe vm-1 -o json",
)
@click.command()
@click.argument("words", metavar="[KIND] NAME", nargs=-1, required=True)
@click.option("-n", "--namespace", metavar="NAME", help="The namespace of a Service, pod or claim.")
@click.option("--all", "in_full", is_flag=True, help="Print up to 10,000 entries of each list.")
def describe(*, words: Sequence[str], namespace: str | None, in_full: bool) -> None:
    """
    Show all about a pool, Service, pod, node, address, claim, container or key.

    KIND is one of those words, and is needed only if several things have the name. Without a namespace, all
    namespaces are searched. If nothing has exactly that name, the names that contain it are listed.
    """
    *kinds, name = words
    if namespace and not kinds and name.rpartition("/")[0] in KIND_SPELLINGS:
        *kinds, name = name.split("/")
    if kinds[1:] or not name or (kinds and kinds[0].lower() not in KIND_SPELLINGS):
        raise click.UsageError(f"expected NAME, or one of {', '.join(SUBJECT_KINDS)} and then NAME")
    kind = KIND_SPELLINGS[kinds[0].lower()] if kinds else None
    if (
        namespace
        and "/" not in name
        and not _ADDRESS.match(name)
        and kind in (None, "service", "pod", "claim")
    ):
        name = f"{namespace}/{name}"
    require_daemon()
    document = ask(api.describe(name, kind, in_full=in_full))
    subject = document["subject"]
    if output_format() not in ("table", "wide"):
        emit(document, Table("name", [subject] if subject else document["matches"]))
        return
    if subject is None:
        _print_matches(document, name)
    else:
        _print_description(document, subject)
    notes = [("Incomplete", text) for text in document["missing"]]
    if document["more"]:
        arguments = [subject["kind"], subject["name"]] if subject else [*kinds, name]
        notes.append(
            ("Shortened", f"To see all: {shlex.join(['weaveipam', 'describe', *arguments, '--all'])}")
        )
    findings = [line for finding in document["findings"] for line in _finding_lines(finding)]
    _print_lines([*notes, *findings], after_blank=True)


def _print_matches(document: responses.Description, name: str) -> None:
    _print_lines([("Matches for", name), ("To see one", "weaveipam describe KIND NAME")])
    print()
    emit(document, Table("kind name", document["matches"]))


def _print_description(document: responses.Description, subject: responses.Thing) -> None:
    kind, uses = subject["kind"], document["addresses"]
    lines = [(kind.capitalize(), subject["name"]), *((it["label"], it["text"]) for it in document["facts"])]
    if kind not in ("pool", "node"):
        explained = (use for use in uses if use["why"] and use["state"] != "unannounced")
        lines += [_announcement(use, len(uses)) for use in explained]
    for use in document["earlier"]:
        what = _users(use["users"]) if kind == "address" else use["address"]
        where = f" (network {use['network']})" if use["network"] else ""
        lines.append(("Earlier", f"{what}{where}, until {use['until']}"))
    _print_lines(lines)
    if uses:
        print()
        emit(document, _table(kind, [_row(use, kind) for use in uses]))


def _table(kind: str, rows: Sequence[Row]) -> Table:
    tables = {
        "pool": Table(POOL_COLUMNS, rows),
        "node": Table(NODE_COLUMNS, rows),
        "service": Table(SERVICE_COLUMNS, rows),
        "pod": Table(POD_COLUMNS, rows),
    }
    return tables.get(kind, Table(OTHER_COLUMNS, rows))


def _row(use: responses.AddressUse, kind: str) -> Row:
    """Returns the cells for an address. A state that needs no attention is shown only for a Service."""
    is_service = use["users"][0]["kind"] == "service"
    is_ordinary = use["state"] in ("in-use", "announced") and kind != "service"
    since = use["since"] and datetime.fromisoformat(use["since"]).timestamp()
    return {
        **use,
        "used_by": _users(use["users"], with_kind=kind != "pool"),
        "node": "" if is_service else _nodes(use["nodes"], use["node_count"]),
        "announced_by": _nodes(use["nodes"], use["node_count"]) if is_service else "",
        "standby": _nodes(use["standby"], use["standby_count"]),
        "interface": "" if is_service else use["interface"],
        "state": "" if is_ordinary else use["state"],
        "age": short_time(max(0, time.time() - since)) if since else "",
    }


def _announcement(use: responses.AddressUse, address_count: int) -> tuple[str, str]:
    """Returns the line that says which nodes announce a Service's address, and why."""
    nodes = "unknown" if use["state"] == "unknown" else _nodes(use["nodes"], use["node_count"]) or "no node"
    interface = f" on {use['interface']}" if use["interface"] else ""
    address = f" ({use['address']})" if address_count > 1 else ""
    return "Announced by", f"{nodes}{interface}{address}, because {use['why']}"


def _users(users: Sequence[responses.Thing], *, with_kind: bool = True) -> str:
    names = ", ".join(user["name"] for user in users)
    return f"{users[0]['kind']} {names}" if with_kind else names


def _nodes(names: Sequence[str], count: int) -> str:
    return ", ".join(names) + (f" and {count - len(names)} more" if count > len(names) else "")


def _finding_lines(finding: responses.ClusterProblem) -> list[tuple[str, str]]:
    nodes = f" on {_nodes(finding['nodes'][:3], len(finding['nodes']))}" if finding["nodes"] else ""
    summary = finding["severity"].capitalize(), f"{finding['kind']}{nodes}: {finding['summary']}"
    return [summary, *(("", f"- {step}") for step in finding["steps"])]


def _print_lines(lines: Sequence[tuple[str, str]], *, after_blank: bool = False) -> None:
    """Prints labels and their texts in two columns. The texts are wrapped on a terminal."""
    if after_blank and lines:
        print()
    indent = max((len(label) for label, _ in lines), default=0) + 3
    width = max(get_terminal_size().columns - indent, 20) if sys.stdout.isatty() else sys.maxsize
    for label, text in lines:
        parts = wrap(printable(text), width, break_long_words=False, break_on_hyphens=False)
        print(f"{label and label + ':':{indent}}" + f"\n{'':{indent}}".join(parts))
