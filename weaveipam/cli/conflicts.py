"""
The `weaveipam conflicts` command, which lists duplicate IPs and misplaced addresses.

Each address is owned by one daemon, and is normally in use only on that daemon's host. If it is in use on
another host, it is called *foreign* on that host, and *lent* on its owner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import ask, common
from weaveipam.cli.output import Row, Table, emit
from weaveipam.client import api
from weaveipam.core.protocol.name_pools import are_name_addresses

if TYPE_CHECKING:
    from weaveipam.client import responses

TWICE_COLUMNS = "in_use_twice network by and_by"
FOREIGN_COLUMNS = "foreign network key owner adopted owner_incarnation+"
LENT_COLUMNS = "lent network key holder holder_incarnation+"


@common(
    "weaveipam conflicts",
    "weaveipam conflicts -o json | jq -r '.twice[].range'",
)
@click.command()
def conflicts() -> None:
    """
    List duplicate IPs, and addresses in use on a node that does not own them.

    If two keys have the same address, recreate one of the two pods, or give one of the machines another
    address. Release a key only after its holder has stopped using the address.

    FOREIGN addresses are in use on this host but are owned by another daemon. LENT addresses are owned by
    this daemon but are in use on another host. Neither kind requires any action.
    """
    document = ask(api.CONFLICTS)
    tables = [
        Table(TWICE_COLUMNS, [_duplicate_row(used) for used in document["twice"]]),
        Table(
            FOREIGN_COLUMNS,
            [{**foreign, "foreign": _display_range(foreign)} for foreign in document["foreign"]],
        ),
        Table(LENT_COLUMNS, [{**lent, "lent": _display_range(lent)} for lent in document["lent"]]),
    ]
    nonempty = [table for table in tables if table.rows]
    emit(document, *nonempty, facts={} if nonempty else {"conflicts": "none"})


def _display_range(conflict: responses.Place) -> str:
    """Returns the range of a conflict for display. An internal address is shown as "a name"."""
    # Sticky names and cluster-wide keys are hashed to hidden addresses (see `weaveipam.client.names`).
    return "a name" if are_name_addresses([conflict["range"]]) else conflict["range"]


def _duplicate_row(entry: responses.AddressesUsedTwice) -> Row:
    """Returns the table row for a duplicate IP."""
    by, and_by = (f"{holder['key']} at {holder['holder']}" for holder in entry["holders"])
    return {**entry, "in_use_twice": _display_range(entry), "by": by, "and_by": and_by}
