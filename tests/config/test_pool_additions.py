"""Appending ranges, exclusions and reservations to a pool."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.freed_addresses import freed_addresses
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool

DNS = {"nameservers": ["10.0.0.53"]}
DEFAULT_ROUTE, ROUTE_VIA = {"dst": "0.0.0.0/0"}, {"dst": "10.8.0.0/16", "gw": "10.1.0.9"}
LINK = {"ranges": ["10.1.0.10-10.1.0.90"], "prefix_length": 24, "gateway": "10.1.0.1"}


@pytest.mark.parametrize(
    ("settings", "patch", "added"),
    [
        ({"ranges": ["10.1.0.0/24"]}, {"add_ranges": ["10.2.0.0/24"]}, "10.2.0.0/24"),
        ({"ranges": ["10.1.0.0/24"], "services": "local"}, {"add_ranges": "10.2.0.0/24"}, "10.2.0.0/24"),
        (
            {"ranges": ["10.1.0.0/24"]},
            {"add_ranges": ["10.2.0.0/24"], "gateway": ["none"]},
            {"range": "10.2.0.0/24", "gateway": []},
        ),
        (
            {"ranges": ["10.1.0.0/24"], "gateway": "10.1.0.254", "exclude": ["10.1.0.7"], "vlan": 3},
            {"add_ranges": ["10.2.0.0/24"], "gateway": ["10.2.0.9"], "exclude": ["10.2.0.7"], "vlan": 4},
            {"range": "10.2.0.0/24", "gateway": "10.2.0.9", "exclude": ["10.2.0.7"], "vlan": 4},
        ),
        (
            {**LINK, "routes": [ROUTE_VIA]},
            {"add_ranges": ["10.1.0.100-10.1.0.150"]},
            {
                "range": "10.1.0.100-10.1.0.150",
                "prefix_length": 24,
                "gateway": "10.1.0.1",
                "routes": [ROUTE_VIA],
            },
        ),
        (
            {"ranges": ["10.1.0.10-10.1.0.90"], "gateway": "10.1.0.1"},
            {"add_ranges": ["10.5.0.1-10.5.0.9"]},
            {"range": "10.5.0.1-10.5.0.9", "gateway": "10.1.0.1"},
        ),
        (
            {"ranges": ["10.1.0.0/24"], "dns": DNS, "routes": [DEFAULT_ROUTE, ROUTE_VIA], "vlan": 3},
            {"add_ranges": ["10.2.0.0/24"], "vlan": None},
            {"range": "10.2.0.0/24", "dns": DNS, "routes": [DEFAULT_ROUTE]},
        ),
        (
            {"ranges": ["10.1.0.0/24"], "dns": DNS, "routes": [DEFAULT_ROUTE]},
            {"add_ranges": ["fd00::/64"], "add_reserve": ["fd00::9"]},
            {"range": "fd00::/64", "reserve": ["fd00::9"], "dns": DNS},
        ),
    ],
)
def test_a_new_range_leaves_the_others_unchanged(
    settings: dict[str, Any], patch: dict[str, Any], added: object
) -> None:
    """Options describe only the new range, which inherits what applies to it. Repeating changes nothing."""
    before = parse_pool({"name": "p", **settings})
    after = apply_patch(before, patch)

    assert after.ranges[:-1] == before.ranges
    assert pool_table(after)["ranges"][-1] == added
    assert apply_patch(after, patch) == after
    assert not freed_addresses(before, after)


def test_adding_a_range_again_applies_its_options() -> None:
    """An operator who forgot an option can repeat the command with it."""
    before = apply_patch(
        parse_pool({"name": "p", "ranges": ["10.1.0.0/24"]}), {"add_ranges": ["10.2.0.0/24"]}
    )
    after = apply_patch(before, {"add_ranges": ["10.2.0.0/24"], "gateway": ["10.2.0.254"]})

    assert pool_table(after)["ranges"] == ["10.1.0.0/24", {"range": "10.2.0.0/24", "gateway": "10.2.0.254"}]


def test_exclusions_and_reservations_are_appended() -> None:
    """Each new value goes to the range that contains it, and the earlier values stay."""
    ranges = ["10.1.0.0/24", "10.2.0.0/24"]
    before = parse_pool({"name": "p", "ranges": ranges, "exclude": ["10.1.0.7"], "reserve": ["10.2.0.8"]})
    after = apply_patch(before, {"add_exclude": ["10.2.0.7"], "add_reserve": ["10.2.0.9"], "vlan": 3})

    assert pool_table(after)["ranges"] == [
        {"range": "10.1.0.0/24", "exclude": ["10.1.0.7"], "vlan": 3},
        {"range": "10.2.0.0/24", "exclude": ["10.2.0.7"], "reserve": ["10.2.0.8/31"], "vlan": 3},
    ]


@pytest.mark.parametrize(
    ("patch", "problem"),
    [
        ({"add_ranges": ["10.2.0.0/24"], "ranges": ["10.1.0.0/24"]}, "do not combine it with ranges"),
        ({"add_exclude": ["10.1.0.7"], "exclude": None}, "do not combine it with exclude"),
        ({"add_exclude": ["10.3.0.7"]}, "10.3.0.7 is not in a range of the pool"),
        ({"add_ranges": ["10.2.0.0/33"]}, "add_ranges: "),
        ({"add_ranges": ["10.2.0.10-10.2.0.20"]}, "Specify that of 10.2.0.10-10.2.0.20 with --gateway"),
        ({"add_ranges": ["10.1.0.0/25"], "vlan": 7}, "is part of a larger range"),
        ({"add_reserve": 7}, "add_reserve: "),
        ({"add_ranges": ["10.1.0.0/23"]}, "--add-range 10.1.1.0/24"),
    ],
)
def test_an_invalid_addition_is_explained(patch: dict[str, Any], problem: str) -> None:
    """The error names the value and the cause."""
    with pytest.raises(ValueError, match=problem):
        apply_patch(parse_pool({"name": "p", "ranges": ["10.1.0.0/24"]}), patch)
