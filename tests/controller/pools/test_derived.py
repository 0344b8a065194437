"""Editing the ranges of a derived pool."""

from __future__ import annotations

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from ring.address import Family
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.controller.address_set import AddressSet, address_set
from weaveipam.controller.pools.derived import extend_ranges, restrict_ranges
from weaveipam.controller.pools.spec import addresses_in
from weaveipam.core.protocol.values import Pool

TABLES = st.sampled_from(
    [
        {"ranges": "10.0.0.0/27", "gateway": "none", "exclude": ["10.0.0.8/30"], "reserve": ["10.0.0.20"]},
        {"ranges": "10.0.0.0/27", "vlan": 7},
        {"ranges": "10.0.0.4-10.0.0.20", "prefix_length": 24, "gateway": "10.0.0.9"},
        {"ranges": ["10.0.0.3-10.0.0.9", "10.0.0.12-10.0.0.25"], "gateway": "none"},
    ]
)
NUMBERS = st.sets(st.integers(0, 40), min_size=1)


def settings_by_address(pool: Pool) -> dict[int, tuple[Any, ...]]:
    """Whether each address is given to any pod, and with which gateway and attributes."""
    return {
        address % 256: (
            any(address in it for it in (*part.excluded, *part.reserved)),
            part.gateway,
            part.attributes,
        )
        for part in pool.ranges
        if part.family is Family.V4
        for address in range(part.range.start, part.range.stop)
    }


@settings(derandomize=True, max_examples=40)
@given(TABLES, NUMBERS, NUMBERS)
def test_remaining_addresses_keep_their_settings(table: Any, kept: set[int], added: set[int]) -> None:
    """Any subset of a pool's addresses keeps its settings, although CIDRs have different defaults."""
    pool = parse_pool({"name": "p", "manual": True, **table})
    before, kept = settings_by_address(pool), kept | {5}

    def change(ranges: list[Any]) -> Pool:
        return apply_patch(pool, {**dict.fromkeys(RANGE_SETTING_KEYS), "ranges": ranges})

    pool = change(restrict_ranges(pool_table(pool), address_set(f"10.0.0.{number}" for number in kept)))
    narrowed = settings_by_address(pool)
    new = address_set(f"10.0.0.{number}" for number in added) - addresses_in([pool_table(pool)])
    after = settings_by_address(change(extend_ranges(pool_table(pool), new, AddressSet())))

    assert {number: before[number] for number in kept & before.keys()} == narrowed
    assert narrowed.items() <= after.items()
    assert narrowed.keys() | added == after.keys()
    gateways = {gateway % 256 for _, gateway, _ in before.values() if gateway}
    assert all(after[number][0] for number in gateways & after.keys()), "no pod gets a gateway"
