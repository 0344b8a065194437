"""The `weaveipam announcements` command, which shows the node that announces each Service address."""

from __future__ import annotations

import json
import sys

import click

from weaveipam.cli.common import ask, common, failing_on
from weaveipam.cli.imports.announcers import preview_take_over
from weaveipam.cli.output import Table, emit
from weaveipam.client import api

COLUMNS = "address services mode node here+ why"


@common("weaveipam announcements", "weaveipam announcements -o json")
@click.command()
@click.option("--preview", is_flag=True, hidden=True, help="Respond to the request of the kubectl plugin.")
def announcements(*, preview: bool) -> None:
    """
    Show which node announces each Service address, or why no node does.

    All daemons on an address's network report the same node.
    """
    if preview:
        with failing_on(ValueError):
            print(json.dumps(preview_take_over(json.load(sys.stdin))))
        return
    document = ask(api.ANNOUNCEMENTS)
    facts = {"note": document["why"]} if document["why"] else {}
    if nodes := document.get("responding_in_process"):
        facts["fallback"] = (
            f"weaveipam routes, not the kernel, responds for layer2 addresses on {', '.join(nodes)}"
        )
    if unfit := document.get("unfit"):
        facts["unfit"] = ". ".join(dict.fromkeys(f"{it['node']} {it['why']}" for it in unfit))
    rows = [
        {**it, "why": f"unknown: {it['why']}"} if it.get("is_unknown") else it for it in document["addresses"]
    ]
    emit(document, Table(COLUMNS, rows), facts=facts or None)
