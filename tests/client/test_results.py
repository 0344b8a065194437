"""Results that are built from the responses of other releases."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam import IncompleteError, RefusedError
from weaveipam.client.results import lookup_of, pool_of

SILENT = {
    "name": "n2",
    "incarnation": "1f",
    "state": "dead",
    "seconds_in_state": 3,
    "why": "it did not answer",
    "earlier": False,
    "advice": "",
}
"""As the release before sends it."""


def test_unknown_and_missing_fields_are_no_error() -> None:
    """
    Results tolerate unknown and missing fields.

    Later releases have more fields, and the previous release sends no advice.
    """
    given = {"range": "10.0.0.9", "prefix_length": 24, "pool": "p", "gateway": None, "dns": {"later": 1}}
    allocation = {"key": "k", "network": "default", "labels": {}, "durable": False, "cluster_key": False}
    more = {"addresses": [{**given, "later": 1}], "later": 1}
    found = [{**allocation, **more, **dict.fromkeys(("name", "ttl", "since", "expires_at"))}]

    answer: Any = {"found": found, "pool": "p", "owner": "n2", "unanswered": [SILENT], "later": 1}
    lookup = lookup_of(answer)

    assert "10.0.0.9/24" == str(lookup.allocations[0].addresses[0].interface)
    assert (
        "no response from n2; run weaveipam check on that node" in IncompleteError(lookup.unanswered).detail
    )


def test_an_unknown_reason_is_a_refusal() -> None:
    """An unknown reason raises the general rejection error, because it has no class of its own yet."""
    error = RefusedError.of({"type": "later", "detail": "why", "more": 1})

    assert (type(error), error.reason, error.detail) == (RefusedError, "later", "why")


@pytest.mark.parametrize("text", ["10.0.0.1", "10.0.0.0/30", "10.0.0.1-10.0.0.4", "fd00::/64", "::-::2"])
def test_a_range_is_written_as_the_daemon_writes_it(text: str) -> None:
    """A range is formatted as the daemon formats it, so that it can be passed back in a request."""
    empty: dict[str, object] = dict.fromkeys(("excluded", "reserved", "gateways"), ())
    pool: Any = {
        "name": "p",
        "network": "default",
        "disabled": False,
        "definition": {},
        "ranges": [text],
        **empty,
    }

    assert text == str(pool_of(pool).ranges[0])
