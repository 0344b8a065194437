"""
The `weaveipam idle-names` command, which lists and releases unused sticky names.

A *sticky name*, such as that of a StatefulSet pod, keeps its addresses when its key is released, so that the
next request with that name gets them again. While no key uses the name, it is *idle*, and its addresses are
allocated to a placeholder key that starts with `name/`.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING

import click

from weaveipam.cli.allocations import allocation_rows
from weaveipam.cli.cluster_requests import warn_if_incomplete
from weaveipam.cli.common import (
    Failure,
    ask,
    common,
    note,
    parse_duration,
    require_nonempty,
    stream_allocations,
)
from weaveipam.cli.output import Table, emit
from weaveipam.client import api
from weaveipam.client.names import NAMED_RANGE
from weaveipam.client.silent_members import names_of, short_time
from weaveipam.core.protocol.keys import CLAIM, IDLE_NAME_PREFIX
from weaveipam.core.protocol.values import IDLE_LABEL

if TYPE_CHECKING:
    from weaveipam.client import responses

    class IdleName(responses.Allocation):
        """The allocation of an idle name, and how long it has been idle if that is known."""

        age_seconds: int | None


COLUMNS = "name range node age pool network+ since+"
PROGRESS_EVERY = 100
"""How many names are released between progress messages."""


@common(
    "weaveipam idle-names",
    "weaveipam idle-names --namespace shop --release",
    "weaveipam idle-names --older-than 30d --release",
)
@click.command("idle-names")
@click.option(
    "--namespace",
    metavar="NAME",
    callback=require_nonempty,
    help="Select only the names of pods in this namespace.",
)
@click.option(
    "--older-than",
    type=parse_duration,
    metavar="TIME",
    help="Select only names that have been idle for this long (15m, 1h, 30d).",
)
@click.option(
    "--release",
    is_flag=True,
    help="Release the addresses of the selected names. Requires --namespace or --older-than.",
)
def idle_names(*, namespace: str | None, older_than: int | None, release: bool) -> None:
    """
    List or release unused sticky names.

    The command queries all daemons. AGE is the time since the last pod or key released the name, and is
    unknown if that happened under version 0.3.0 or earlier. The names of IPAMClaims are not listed, because
    they are released with their claim.
    """
    if release and namespace is None and older_than is None:
        raise click.UsageError("--release requires a filter: add --namespace or --older-than")
    unanswered: list[responses.SilentMember] = []
    names: list[IdleName] = [
        {**entry, "age_seconds": _age_s(entry)}
        for entry in stream_allocations(api.cluster_allocations(within=NAMED_RANGE), unanswered)
        if entry["key"].startswith(f"{IDLE_NAME_PREFIX}{namespace}/" if namespace else IDLE_NAME_PREFIX)
        # Skip the names of IPAMClaims, which are released together with their claim.
        if not entry["key"].startswith(IDLE_NAME_PREFIX + CLAIM)
    ]
    names.sort(key=lambda entry: entry["key"])
    warn_if_incomplete(unanswered)
    if older_than:
        names = _older_than(names, older_than)
    silent = {member["name"]: member for member in unanswered if not member.get("earlier")}
    if release:
        names = list(_release_names(names, silent))
    rows = [
        {**row, "age": None if entry["age_seconds"] is None else short_time(entry["age_seconds"])}
        for entry in names
        for row in allocation_rows([entry])
    ]
    emit(names, Table(COLUMNS, rows), facts={"released": len(names)} if release else None)
    if release and silent:
        raise Failure(
            f"the names on {names_of([*silent.values()])} were not released. Repeat the command later"
        )


def _older_than(names: Sequence[IdleName], age_s: int) -> list[IdleName]:
    """Returns the names that have been idle for at least `age_s`, and warns about names of unknown age."""
    if nodes := sorted({entry["node"] for entry in names if entry["age_seconds"] is None}):
        note(f"skipped names of unknown age on {', '.join(nodes)}. Upgrade the daemons on these nodes")
    return [entry for entry in names if (entry["age_seconds"] or 0) >= age_s]


def _release_names(
    names: Sequence[IdleName], silent: dict[str, responses.SilentMember]
) -> Iterator[IdleName]:
    """
    Releases the names that are still idle, and yields each one that was released.

    `silent` maps the name of each unresponsive member to its details. Names on those members are skipped. If
    another member fails to respond, this function adds it to `silent`.
    """
    for count, entry in enumerate(names, 1):
        if entry["node"] not in silent:
            response = ask(api.release_at(entry["node"], entry["key"], entry["network"]))
            silent.update((member["name"], member) for member in response["unanswered"])
            if response["released"]:
                yield entry
        if count % PROGRESS_EVERY == 0:
            note(f"{count} of {len(names)} names")


def _age_s(entry: responses.Allocation) -> int | None:
    """Returns how many seconds a name has been idle, or None if its timestamp may predate its last use."""
    # COMPAT(0.3.0, stored): names released by that version lack the label, and their `since` is still the
    # time of the allocation.
    since = entry["since"] if IDLE_LABEL in entry["labels"] else None
    return max(0, int(time.time() - datetime.fromisoformat(since).timestamp())) if since else None
