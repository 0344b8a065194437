"""Default gateways of pools, and how tables change them."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest
import tomlkit
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, format_address, format_range
from weaveipam.config.pool_patch import apply_patch, apply_replacement
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.config.range_drafts import cidr_length
from weaveipam.core.protocol.values import Pool, is_default


def pool(*ranges: str | dict[str, Any], **more: Any) -> Pool:
    """The new pool `p` with these ranges."""
    return parse_pool({"name": "p", "ranges": list(ranges), **more})


def without_gateways(made: Pool) -> Pool:
    """The same pool as created by a release without default gateways."""
    ranges = [replace(part, gateway=None, reserved=()) for part in made.ranges]
    return replace(made, ranges=tuple(ranges))


def gateways(made: Pool) -> list[str | None]:
    """The gateway of each range, as text."""
    return [
        None if part.gateway is None else format_address(part.family, part.gateway) for part in made.ranges
    ]


def reserved(made: Pool) -> list[str]:
    """The reserved addresses, as text."""
    return [format_range(part.family, item) for part in made.ranges for item in part.reserved]


@pytest.mark.parametrize(
    ("ranges", "more", "told", "kept"),
    [
        (["10.22.0.0/24"], {}, ["10.22.0.1"], ["10.22.0.1"]),
        (["10.22.0.0/24", "fd00:22::/64"], {}, ["10.22.0.1", "fd00:22::1"], ["10.22.0.1", "fd00:22::1"]),
        (["10.22.0.0/30", "fd00::/126"], {}, ["10.22.0.1", "fd00::1"], ["10.22.0.1", "fd00::1"]),
        (["10.22.0.0/31", "10.22.0.8/32", "fd00::/127", "fd00::8/128"], {}, [None] * 4, []),
        (["10.22.0.10-10.22.0.99", "10.22.1.0-10.22.1.255", "10.22.2.7"], {}, [None] * 3, []),
        (["10.22.0.0-10.22.0.255"], {"prefix_length": 24}, [None], []),
        (["10.22.0.0/25", "10.22.0.128/25"], {"prefix_length": 24}, ["10.22.0.1"] * 2, ["10.22.0.1"]),
        (
            ["10.22.0.0/25", "10.22.0.130-10.22.0.140"],
            {"prefix_length": 24},
            ["10.22.0.1"] * 2,
            ["10.22.0.1"],
        ),
        (["10.22.0.128/25"], {"prefix_length": 24}, ["10.22.0.1"], []),
        (["10.22.0.0/24"], {"prefix_length": 32}, [None], []),
        (["10.22.0.1/32", "10.22.0.9/32"], {"prefix_length": 24}, [None] * 2, []),
        (["10.22.0.0/24"], {"kind": "network"}, ["10.22.0.1"], ["10.22.0.1"]),
        (["10.22.0.0/24"], {"kind": "aggregate"}, [None], []),
        (["10.22.0.0/24"], {"kind": "pool"}, [None], []),
        (["10.22.0.0/24"], {"kind": "loopback"}, [None], []),
        (["100::/64"], {}, [None], []),
        (["10.22.0.0/24"], {"gateway": "none"}, [None], []),
        (["10.22.0.0/24"], {"gateway": None}, [None], []),
        (["10.22.0.0/24"], {"gateway": ["none"]}, [None], []),
        (["10.22.0.0/24"], {"gateway": "10.22.0.254"}, ["10.22.0.254"], []),
        (["10.22.0.0/24", "fd00::/64"], {"gateway": "10.22.0.9"}, ["10.22.0.9", "fd00::1"], ["fd00::1"]),
        ([{"range": "10.1.0.0/24", "gateway": "none"}, "10.2.0.0/24"], {}, [None, "10.2.0.1"], ["10.2.0.1"]),
        (
            [{"range": "10.1.0.0/25", "gateway": "10.1.0.126"}, "10.1.0.128/25"],
            {"prefix_length": 24},
            ["10.1.0.126"] * 2,
            [],
        ),
        (["10.22.0.0/24"], {"exclude": "10.22.0.1"}, ["10.22.0.1"], []),
        (["10.22.0.0/24"], {"reserve": "10.22.0.1-10.22.0.9"}, ["10.22.0.1"], ["10.22.0.1-10.22.0.9"]),
        (["10.22.0.0/24"], {"preallocate": {"router": "10.22.0.1"}}, [None], []),
        (
            ["10.22.0.0/24", "10.23.0.0/24"],
            {"limit": 1},
            ["10.22.0.1", "10.23.0.1"],
            ["10.22.0.1", "10.23.0.1"],
        ),
    ],
    ids=lambda value: repr(value)[:60],
)
def test_a_new_pool_has_the_first_usable_address_of_each_cidr_as_gateway(
    ranges: list[Any], more: dict[str, Any], told: list[str | None], kept: list[str]
) -> None:
    """A default gateway is reserved, and a named one is excluded. The printed table gives the same pool."""
    made = pool(*ranges, **more)

    assert (told, kept) == (gateways(made), reserved(made))
    assert made == parse_pool(json.loads(json.dumps(pool_table(made))))
    assert made == apply_replacement(made, pool_table(made)) == apply_patch(made, {})


def test_a_default_gateway_does_not_count_towards_the_limit() -> None:
    """A pool with a limit of 1 allocates one address besides its default gateway."""
    (part,) = pool("10.22.0.0/24", limit=1).ranges

    assert ["10.22.0.0", "10.22.0.3-10.22.0.255"] == [
        format_range(part.family, addresses) for addresses in part.excluded
    ]


OLD = without_gateways(pool("10.22.0.0/24", "10.23.0.0/24"))


@pytest.mark.parametrize(
    "said",
    [
        {},
        {"labels": {"zone": "a"}},
        {"ranges": ["10.22.0.0/24", "10.23.0.0/24"]},
        {"ranges": ["10.22.0.0/23", "10.9.0.0/24"]},
        {"gateway": None},
        {"gateway": "none", "exclude": "10.22.0.9"},
    ],
    ids=repr,
)
def test_an_existing_pool_gets_no_default_gateway(said: dict[str, Any]) -> None:
    """An existing pool gets no default gateway, because pods may be using its first addresses."""
    whole = {"ranges": ["10.22.0.0/24", "10.23.0.0/24"], **said}

    assert {None} == {*gateways(apply_patch(OLD, said))} == {*gateways(apply_replacement(OLD, whole))}
    assert [] == reserved(apply_patch(OLD, said)) + reserved(apply_replacement(OLD, whole))


def test_an_existing_pool_gets_named_gateways() -> None:
    """An existing pool can get explicit gateways, and ranges without one stay without a gateway."""
    assert ["10.22.0.1", None] == gateways(apply_patch(OLD, {"gateway": "10.22.0.1"}))


def test_no_gateway_is_printed_as_an_empty_list() -> None:
    """
    A pool without a gateway prints an empty list, which every format and release can read.

    Its ranges stay plain strings.
    """
    assert {"name": "p", "ranges": ["10.22.0.0/24", "10.23.0.0/24"], "gateway": []} == pool_table(OLD)
    assert "gateway = []" in tomlkit.dumps(pool_table(OLD))  # so the release before prints it
    assert OLD == parse_pool(pool_table(OLD))
    assert {"name": "p", "ranges": ["10.22.0.0/24"]} == pool_table(pool("10.22.0.0/24"))


def test_default_gateways_stay() -> None:
    """Default gateways stay, and new ranges get one too. Only a table with `gateway` removes them."""
    made = pool("10.22.0.0/24")

    grown = apply_patch(made, {"ranges": ["10.22.0.0/23", "10.30.0.0/24"]})
    assert ["10.22.0.1", "10.30.0.1"] == gateways(grown) == reserved(grown)
    assert ["10.22.0.1"] == gateways(apply_replacement(made, {"ranges": "10.22.0.0/24", "vlan": 7}))
    assert [None] == gateways(apply_patch(made, {"gateway": None}))
    assert ["10.22.0.7"] == gateways(apply_patch(made, {"gateway": "10.22.0.7"}))


@pytest.mark.parametrize(
    ("said", "sentence"),
    [
        (
            {"ranges": "10.22.0.0-10.22.0.99"},
            "gateway: 10.22.0.1 is the gateway of this pool. Specify the gateway",
        ),
        ({"prefix_length": 32}, "gateway: 10.22.0.1 is the gateway of this pool. Specify the gateway"),
        ({"preallocate": {"vm": "10.22.0.1"}}, "preallocate.vm: 10.22.0.1 is the gateway of 10.22.0.0/24"),
    ],
    ids=repr,
)
def test_a_default_gateway_is_never_lost_by_accident(said: dict[str, Any], sentence: str) -> None:
    """A change that would make a default gateway an ordinary address is rejected unless it sets `gateway`."""
    made = pool("10.22.0.0/24")

    with pytest.raises(ValueError, match=sentence):
        apply_patch(made, said)
    assert [None] == gateways(apply_patch(made, {**said, "gateway": "none"}))


@given(st.sampled_from(Family), st.integers(0, 2**31), st.integers(1, 64))
def test_cidr_length(family: Family, start: int, size: int) -> None:
    """Exactly the ranges that are printed as CIDRs have a prefix length."""
    what = Range(start, start + size)
    text = format_range(family, what)

    length = cidr_length(family, what)
    assert (None if "/" not in text else int(text.partition("/")[2])) == length


def test_a_named_gateway_is_not_the_default() -> None:
    """An explicit gateway is not treated as the default gateway, even if it is the first address."""
    assert [False, True] == [
        is_default(part)
        for made in (pool("10.22.0.0/24", gateway="10.22.0.1"), pool("10.22.0.0/24"))
        for part in made.ranges
    ]
