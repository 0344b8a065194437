"""The `weaveipam events` command, which lists or follows a daemon's recent events."""

from __future__ import annotations

import contextlib
import json
import time
from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import Refused, Unreachable, ask, common, output_format
from weaveipam.cli.output import Table, emit, print_progress, printable
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.client import responses

COLUMNS = "at level+ event+ text"
WAIT_S = 60.0
"""How many seconds each long-polling request waits for a new event."""
PAUSE_S = 1.0
"""Seconds between attempts to reconnect to the daemon."""


@common(
    "weaveipam events",
    "weaveipam events --follow",
    "weaveipam events --follow -o json | jq 'select(.level == \"error\")'",
)
@click.command()
@click.option("--follow", "-f", is_flag=True, help="Keep running, and print new events as they occur.")
def events(*, follow: bool) -> None:
    """
    Show this daemon's recent events about members, pools and addresses.

    The daemon keeps up to 1,000 events since its last start. Transfer and expiry events never displace the
    last 500 events of other kinds. With --follow, the command reconnects if the daemon restarts, and JSON
    output has one event per line.
    """
    if follow:
        with contextlib.suppress(KeyboardInterrupt):
            _follow()
    else:
        document = ask(api.events())
        emit(document, Table(COLUMNS, document["events"]))


def _follow() -> None:
    """Prints events as they occur, until the user interrupts the command."""
    document = ask(api.events())
    last_error = ""
    while True:
        for event in document["events"]:
            _show(event)
        try:
            document = ask(api.events(document["last"], WAIT_S))
            last_error = ""
        except (Refused, Unreachable) as error:
            last_error = print_progress(f"weaveipam: {error.message}. Retrying", last_error)
            document = {**document, "events": []}
            time.sleep(PAUSE_S)


def _show(event: responses.Event) -> None:
    """Prints one event, as a table row without a header or as a single line of JSON."""
    match output_format():
        case "table":
            print(f"{event['at']}  {printable(event['text'])}", flush=True)
        case "wide":
            more = f"{event['level']:7}  {event['event']:20}"
            print(f"{event['at']}  {more}  {printable(event['text'])}", flush=True)
        case "json" | "yaml":  # a JSON document is also valid YAML
            print(json.dumps(event, sort_keys=True), flush=True)
        case _:
            emit(event, Table(COLUMNS, [event]))
