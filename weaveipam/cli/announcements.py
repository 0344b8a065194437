"""The `weaveipam announcements` command, which shows the node that announces each Service address."""

from __future__ import annotations

import click

from weaveipam.cli.common import ask, common
from weaveipam.cli.output import Table, emit

COLUMNS = "address services mode node here+ why"


@common("weaveipam announcements", "weaveipam announcements -o json")
@click.command()
def announcements() -> None:
    """
    Show which node announces each Service address, or why no node does.

    All daemons on an address's network report the same node.
    """
    document = ask("GET", "/v1/announcements")
    facts = {"note": document["why"]} if document["why"] else None
    emit(document, Table(COLUMNS, document["addresses"]), facts=facts)
