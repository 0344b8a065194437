"""The warning about an edit that frees addresses which an operator had kept out of use."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.freed_addresses import OPTIONS_MAX, freed_addresses
from weaveipam.config.pools import parse_pool

SETTINGS = {
    "name": "p",
    "ranges": ["10.1.0.0/24"],
    "gateway": "10.1.0.254",
    "exclude": ["10.1.0.200"],
    "reserve": ["10.1.0.8/30"],
}


@pytest.mark.parametrize(
    ("edit", "options"),
    [
        ({"exclude": ["10.1.0.9"]}, "--add-exclude 10.1.0.200"),
        ({"reserve": ["10.1.0.8"]}, "--add-reserve 10.1.0.9-10.1.0.11"),
        ({"gateway": "10.1.0.1"}, "--add-exclude 10.1.0.254"),
        ({"exclude": [], "limit": 20}, "--add-exclude 10.1.0.200"),
        ({"exclude": [], "reserve": []}, "--add-exclude 10.1.0.200 --add-reserve 10.1.0.8/30"),
        ({"exclude": ["10.1.0.8/30"], "reserve": ["10.1.0.200"]}, ""),
        ({"exclude": [], "preallocate": {"printer": ["10.1.0.200"]}}, ""),
        ({"ranges": ["10.1.0.0/23"]}, ""),
        ({"ranges": ["10.1.0.0/25"], "gateway": "none", "exclude": []}, ""),
    ],
)
def test_only_addresses_that_any_client_can_get_are_reported(edit: dict[str, Any], options: str) -> None:
    """An address that is still kept out in another way, or that has left the pool, causes no warning."""
    warning = freed_addresses(parse_pool(SETTINGS), parse_pool(SETTINGS | edit))

    assert warning.partition("weaveipam pool change p ")[2] == options
    assert bool(warning) == bool(options)


def test_a_cancelled_drain_frees_nothing() -> None:
    """The reservations that only served to remove a range are not the operator's."""
    assert not freed_addresses(parse_pool(SETTINGS), parse_pool(SETTINGS | {"reserve": []}), ["10.1.0.0/25"])


def test_a_long_list_is_abbreviated() -> None:
    """The warning stays short enough for an event, however many addresses are freed."""
    many = [f"10.1.0.{20 + 2 * number}" for number in range(OPTIONS_MAX + 1)]
    warning = freed_addresses(parse_pool(SETTINGS | {"exclude": many}), parse_pool(SETTINGS))

    assert "and 12 more" in warning
    assert warning.endswith("undo the change")
