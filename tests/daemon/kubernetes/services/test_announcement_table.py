"""The versions of the announcements, and the changes between them."""

from __future__ import annotations

import json

from weaveipam.daemon.kubernetes.services.announcement_table import VERSIONS_MAX, AnnouncementTable, Summary
from weaveipam.daemon.kubernetes.services.model import NodeChoice
from weaveipam.routing.services.choice import parse_response
from weaveipam.routing.services.session import Session

KNOWN = Summary("a", known=True)


def put(table: AnnouncementTable, number: int, why: str = "") -> None:
    """Adds or replaces the address 10.0.0.NUMBER."""
    choice = NodeChoice(
        f"10.0.0.{number}", [f"a/{number}"], "local", None, skips_dad=False, ports=None, why=why
    )
    table.update(KNOWN, {choice.address: ((choice.services[0], 0), choice.document())})


def test_the_history_does_not_show() -> None:
    """Equal content has an equal version and order, however it came about."""
    direct, winding = AnnouncementTable(KNOWN), AnnouncementTable(KNOWN._replace(known=False))
    for number in (1, 2):
        put(direct, number)
    for number, why in ((2, "x"), (3, ""), (1, ""), (2, "")):
        put(winding, number, why)
    assert direct.version != winding.version

    winding.update(KNOWN, {"10.0.0.3": None})

    assert direct.encode() == winding.encode()


def test_a_client_that_is_far_behind_gets_everything() -> None:
    """The changes are served for a limited number of versions."""
    table = AnnouncementTable(KNOWN)
    put(table, 1)
    version, counts = table.version, []
    for number in range(VERSIONS_MAX + 1):
        put(table, 2, str(number))
        counts.append(len(json.loads(table.encode(version))["addresses"]))

    assert [1] * VERSIONS_MAX + [2] == counts


def test_a_client_follows_through_unknown_addresses() -> None:
    """A client loses all addresses while they are unknown, and then gets them all again."""
    table, client, counts = AnnouncementTable(KNOWN), Session(), []
    put(table, 1)
    for is_known in (True, False, True):
        table.update(KNOWN._replace(known=is_known), {})
        client.receive(parse_response(json.loads(table.encode(client.response.version))))
        counts.append(len(client.choices))

    assert [1, 0, 1] == counts


def test_a_client_finds_the_changes_in_a_complete_response() -> None:
    """A client that gets all addresses, as after the daemon's restart, reports only those that differ."""
    table, client = AnnouncementTable(KNOWN), Session()
    for number in (1, 2, 3):
        put(table, number)
    client.receive(parse_response(json.loads(table.encode())))
    put(table, 2, "moved")
    table.update(KNOWN, {"10.0.0.3": None})

    assert {"10.0.0.2", "10.0.0.3"} == set(
        map(str, client.receive(parse_response(json.loads(table.encode()))))
    )
