"""
The `leave` and `join` commands, which take a daemon out of its cluster and add it again.

A leaving daemon first transfers its addresses to other members, which the output calls its *heirs*.
Allocations that cannot be moved, such as those of running pods, are *obstacles* that block the leave.

Each command starts the operation and then polls its progress. The daemon does the work, so it continues if
the command is interrupted.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from weaveipam.cli.allocations import allocation_table
from weaveipam.cli.common import Failure, Refused, Unreachable, ask, common
from weaveipam.cli.health import show_status
from weaveipam.cli.output import Table, emit, print_progress
from weaveipam.client import api
from weaveipam.core.protocol.wording import same_reason

if TYPE_CHECKING:
    from weaveipam.client import responses

POLL_S = 0.25
"""
Seconds between progress polls.

This must be well below the two seconds for which a daemon still responds after it has left.
"""
TRANSFER_COLUMNS = "heir network range size leases"


@common(
    "weaveipam leave --dry-run",
    "weaveipam leave",
    "weaveipam leave --cancel",
)
@click.command()
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show which members would receive the addresses, or what blocks the leave.",
)
@click.option(
    "--cancel",
    is_flag=True,
    help="Cancel a leave in progress. Addresses that were already transferred are not returned.",
)
def leave(*, dry_run: bool, cancel: bool) -> None:
    """
    Leave the cluster permanently, and stop the daemon.

    The daemon transfers all its addresses to other members. Durable allocations move with their addresses and
    keep their keys. Other allocations, such as those of pods, block the leave: the command lists them and
    fails, so drain the node first.

    The command shows the progress until the daemon has left. You can safely interrupt and repeat it, because
    the daemon continues to leave, even after a restart.
    """
    if dry_run and cancel:
        raise click.UsageError("use either --dry-run or --cancel")
    if dry_run:
        document = ask(api.DEPARTURE)
        _show(document)
        if document["state"] == "staying" and document["why"]:
            raise Failure(f"the daemon cannot leave: {document['why']}")
    elif cancel:
        _show(ask(api.CANCEL_LEAVE))
    else:
        _leave()


def _leave() -> None:
    """Starts the leave, and prints its progress until the daemon has left."""
    try:
        document = ask(api.LEAVE)
    except Refused:
        with suppress(Failure):  # a failure to list the obstacles must not hide the refusal
            if obstacles := ask(api.DEPARTURE)["obstacles"]:
                emit(obstacles, allocation_table(obstacles))
        raise
    # A daemon that has left takes a new identity, so a different incarnation also means that it is done.
    incarnation, last = document["incarnation"], ""
    try:
        while document["state"] == "leaving" and document["incarnation"] == incarnation:
            last = print_progress(_progress(document), last)
            time.sleep(POLL_S)
            document = ask(api.DEPARTURE)
    except Unreachable:
        why = "the daemon exited before it had left the cluster. Check its log, and restart it to continue"
        raise Unreachable(why) from None
    except KeyboardInterrupt:
        why = "interrupted. The daemon is still leaving. To cancel, run weaveipam leave --cancel"
        raise Failure(why) from None
    if document["state"] == "staying" and document["incarnation"] == incarnation:
        raise Failure("the leave was cancelled")
    print(f"{document['name']} has left the cluster", file=sys.stderr)
    _show(document)


def _show(document: responses.Departure) -> None:
    facts = {
        "name": document["name"],
        "state": document["state"],
        "addresses left": document["addresses"],
        "ranges left": document["ranges"],
    }
    if document["why"]:
        facts["why"] = document["why"]
    tables = []
    if document["gifts"]:
        tables.append(Table(TRANSFER_COLUMNS, document["gifts"]))
    if document["obstacles"]:
        tables.append(allocation_table(document["obstacles"]))
    emit(document, *tables, facts=facts)


def _progress(document: responses.Departure) -> str:
    """Returns a progress line with the remaining addresses and what the daemon is waiting for."""
    receivers = ", ".join(f"{name} ({count})" for name, count in sorted(document["unacknowledged"].items()))
    transfers = f"; transfers in progress to {receivers}" if receivers else ""
    return (
        f"{document['addresses']} addresses in {document['ranges']} ranges left{transfers}: {document['why']}"
    )


@common("weaveipam join")
@click.command()
def join() -> None:
    """
    Rejoin the cluster after a leave.

    On Kubernetes, a daemon that has left stays out of the cluster until you run this command, even if its
    container restarts. The command has no effect if the daemon is already a member.

    The command shows the progress until the daemon is ready to allocate. If you interrupt it, the daemon
    continues to join.
    """
    last = ""
    try:
        document = ask(api.JOIN)
        if document["state"] == "leaving":
            raise Failure("the daemon is leaving. Run weaveipam leave --cancel, or wait until it has left")
        while not document["ready"]:
            why = f"{document['state']}: {document['why_not_ready']}"
            if not same_reason(why, last):
                print(why, file=sys.stderr, flush=True)
                last = why
            time.sleep(POLL_S)
            document = ask(api.STATUS)
    except KeyboardInterrupt:
        raise Failure("interrupted. The daemon is still joining; see weaveipam status") from None
    show_status(document)
