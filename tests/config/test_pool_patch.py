"""Changing some settings of a pool, or all of them."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from ring.address import format_range, subtract
from weaveipam.config.pool_patch import apply_patch, apply_replacement
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Pool

HELD = parse_pool(
    {
        "name": "p",
        "network": "red",
        "ranges": ["10.0.0.0/24", {"range": "10.0.1.0-10.0.1.99", "prefix_length": 24, "vlan": 7}],
        "gateway": ["10.0.0.1", "10.0.1.254"],
        "exclude": ["10.0.0.5"],
        "labels": {"zone": "a", "tier": "x"},
        "preallocate": {"vm-1": "10.0.0.7"},
        "disabled": True,
        "limit": 20,
    }
)


def assignable(pool: Pool) -> list[str]:
    """The addresses that can be allocated, as text."""
    return [
        format_range(part.family, piece)
        for part in pool.ranges
        for piece in subtract((part.range,), part.excluded)
    ]


@pytest.mark.parametrize(
    ("said", "table"),
    [
        ({"node_limit": 5}, {"node_limit": 5}),
        ({"limit": None}, {"limit": None}),
        ({"labels": {"zone": "b", "tier": None, "new": ""}}, {"labels": {"zone": "b", "new": ""}}),
        ({"labels": None}, {"labels": None}),
        ({"preallocate": {"vm-1": None, "vm-2": "10.0.0.8"}}, {"preallocate": {"vm-2": ["10.0.0.8"]}}),
        ({"disabled": False, "manual": True}, {"disabled": None, "manual": True}),
        ({}, {}),
    ],
)
def test_other_settings_of_a_pool_stay(said: dict[str, Any], table: dict[str, Any]) -> None:
    """Labels and preallocations change one by one, and None removes a setting."""
    expected = {**pool_table(HELD), **table}

    assert {key: value for key, value in expected.items() if value is not None} == pool_table(
        apply_patch(HELD, said)
    )


def test_a_setting_of_the_pool_replaces_those_of_its_ranges() -> None:
    """A pool-level setting replaces those of its ranges, and addresses that are set aside stay set aside."""
    dns = {"nameservers": ["10.0.0.53"]}
    found = apply_patch(HELD, {"gateway": "10.0.0.9", "exclude": None, "vlan": 8, "dns": dns})

    assert [
        {"range": "10.0.0.0/24", "gateway": "10.0.0.9", "dns": dns, "vlan": 8},
        {"range": "10.0.1.0-10.0.1.99", "prefix_length": 24, "dns": dns, "vlan": 8},
    ] == pool_table(found)["ranges"]
    assert ["10.0.0.1-10.0.0.8", "10.0.0.10-10.0.0.21"] == assignable(found)


def test_dns_settings_change_one_by_one() -> None:
    """Each range keeps its other DNS settings, and None removes one setting or all."""
    held = parse_pool(
        {
            "name": "blue",
            "ranges": ["10.0.0.0/24", {"range": "10.0.1.0/24", "dns": {"domain": "b.example"}}],
            "dns": {"nameservers": ["10.0.0.53"], "domain": "a.example"},
        }
    )

    found = apply_patch(held, {"dns": {"search": ["c.example"], "domain": None}})

    assert [("10.0.0.53",), ()] == [part.attributes.nameservers for part in found.ranges]
    assert {("", ("c.example",))} == {
        (item.attributes.domain, item.attributes.search) for item in found.ranges
    }
    assert all(not part.attributes.nameservers for part in apply_patch(held, {"dns": None}).ranges)


def test_raising_a_limit_frees_addresses_beyond_the_old_one() -> None:
    """Excluded addresses stay excluded."""
    assert "10.0.0.2-10.0.0.4" == assignable(HELD)[0]
    assert ["10.0.0.2-10.0.0.4", "10.0.0.6-10.0.0.22"] == assignable(HELD)
    assert ["10.0.0.2-10.0.0.4", "10.0.0.6-10.0.0.122"] == assignable(apply_patch(HELD, {"limit": 120}))
    assert ["10.0.0.2-10.0.0.4", "10.0.0.6-10.0.0.254", "10.0.1.0-10.0.1.99"] == assignable(
        apply_patch(HELD, {"limit": None})
    )


def test_new_ranges_need_the_settings_of_the_old_ones() -> None:
    """New ranges must specify the settings that the old ones had, and the error lists the missing keys."""
    with pytest.raises(ValueError, match="add gateway, prefix_length, exclude, vlan too"):
        apply_patch(HELD, {"ranges": ["10.0.0.0/23"]})

    said = {"ranges": [{"range": "10.0.0.0/23", "vlan": 9}], "gateway": "10.0.0.1", "exclude": None}
    found = apply_patch(HELD, {**said, "prefix_length": None, "preallocate": None})
    assert [{"range": "10.0.0.0/23", "gateway": "10.0.0.1", "vlan": 9}] == pool_table(found)["ranges"]
    assert ("red", True, HELD.labels, 20) == (found.network, found.disabled, found.labels, found.limit)


def test_a_replaced_pool_keeps_its_network_and_state() -> None:
    """A replaced pool keeps its network and state, and takes all other settings from the new table."""
    found = apply_replacement(HELD, {"ranges": ["10.0.0.0/24"]})
    assert parse_pool({"name": "p", "network": "red", "ranges": ["10.0.0.0/24"], "disabled": True}) == found
    assert not apply_replacement(HELD, {"ranges": ["10.0.0.0/24"], "disabled": False, "name": None}).disabled


def test_each_problem_of_the_new_pool_is_a_line() -> None:
    """A change that produces an invalid pool is rejected, with one line per problem."""
    with pytest.raises(ValueError, match=r"limit: expected .*\ngateway: 10\.9\.0\.1"):
        apply_patch(HELD, {"gateway": "10.9.0.1", "limit": 0})


@st.composite
def entries(draw: st.DrawFn, third: int) -> dict[str, Any]:
    """A range in 10.0.THIRD.0/24 with any settings."""
    length = draw(st.sampled_from((24, 25, 30, 31, 32)))
    start = draw(st.integers(0, 255)) >> (32 - length) << (32 - length)
    first, last = (f"10.0.{third}.{at}" for at in (start, draw(st.integers(start, 255))))
    keys: dict[str, st.SearchStrategy[Any]] = {
        "prefix_length": st.just(24),
        "set_aside": st.booleans(),
        "exclude": st.just([first]),
        "reserve": st.just([f"{first}-{last}"]),
        "vlan": st.integers(1, 9),
    }
    entry = {"range": draw(st.sampled_from((f"{first}/{length}", f"{first}-{last}")))}
    entry |= {key: draw(values) for key, values in keys.items() if draw(st.booleans())}
    gateways = (first, last, "none") if "prefix_length" in entry else ("none",)
    return entry | ({"gateway": draw(st.sampled_from(gateways))} if draw(st.booleans()) else {})


@pytest.mark.slow
@given(
    st.tuples(*(entries(third) for third in range(3))),
    st.none() | st.integers(1, 300),
    st.sampled_from(({}, {"gateway": "none"})),
)
def test_a_change_without_settings_changes_nothing(
    ranges: tuple[dict[str, Any], ...], limit: int | None, gateway: dict[str, str]
) -> None:
    """An empty patch changes no pool, and any pool's limit can be removed."""
    table = {"name": "p", "ranges": list(ranges), **gateway}
    try:
        free = parse_pool(table)
        held = free if limit is None else parse_pool({**table, "limit": limit})
    except ValueError as error:
        assume("no address can be allocated" not in str(error))
        raise

    assert (
        held
        == apply_patch(held, {})
        == apply_replacement(held, pool_table(held))
        == parse_pool(pool_table(held))
    )
    without = apply_patch(held, {"limit": None})
    assert assignable(free) == assignable(without)


@pytest.mark.parametrize("masquerade", [True, False])
def test_masquerade_stays_until_it_is_removed(*, masquerade: bool) -> None:
    """The masquerade setting is stored as a label, but label changes leave it alone."""
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.0/24"], "masquerade": masquerade})

    assert apply_patch(pool, {"labels": None}).masquerade is masquerade
    assert apply_patch(pool, {"masquerade": not masquerade}).masquerade is not masquerade
    assert apply_patch(pool, {"masquerade": None}).labels == ()
