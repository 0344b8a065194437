"""A pool keeps what the operator wrote: a change of one setting changes no other."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from random import Random
from typing import Any

import pytest

from ring.address import Range, format_address, format_range, meeting, parse_range, subtract
from weaveipam.config.pool_merge import merge_pool
from weaveipam.config.pool_patch import apply_patch, apply_replacement
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.codec import decode_record, encode_record
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.records import ConfigRecord
from weaveipam.core.protocol.values import Pool, is_default, is_identical

RANGES = (
    ["10.0.0.0/29"],
    ["10.0.0.0/30", "10.0.0.4/30"],
    ["10.0.0.1-10.0.0.7"],
    ["10.0.0.4/30"],
    ["10.0.0.0/29", "fd00::/125"],
)
KEYS = ("gateway", "set_aside", "exclude", "reserve", "limit", "prefix_length", "services", "vlan")


def pool(**table: Any) -> Pool:
    """A new pool, by default of 10.0.0.0/29."""
    return parse_pool({"name": "p", "ranges": ["10.0.0.0/29"], **table})


def stored(made: Pool) -> Pool:
    """The pool after it was written to disk and read again."""
    record = decode_record(encode_record(ConfigRecord(ClusterConfig(1, (), (made,)))))
    assert isinstance(record, ConfigRecord)
    return record.config.pools[0]


def free(made: Pool) -> list[str]:
    """The addresses that a request for any address can get."""
    return [
        format_range(part.family, addresses)
        for part in made.ranges
        for addresses in subtract([part.range], (*part.excluded, *part.reserved))
    ]


def gateways(made: Pool) -> list[str | None]:
    """The gateway of each range."""
    return [(part.gateway and format_address(part.family, part.gateway)) or None for part in made.ranges]


def drawn(key: str, rng: Random) -> Any:
    """Returns a random value for a setting, from so few addresses that settings often overlap."""
    first = rng.choice((0, 1, 1, 4, 5, 6, 7))
    addresses = f"10.0.0.{first}-10.0.0.{min(7, first + rng.choice((0, 0, 1, 3)))}"
    values: dict[str, list[Any]] = {
        "gateway": ["none", "10.0.0.1", "10.0.0.5", "10.0.0.6"],
        "set_aside": [True, False],
        "exclude": [None, [addresses], [addresses]],
        "reserve": [None, [addresses], [addresses]],
        "limit": [None, 1, 3],
        "prefix_length": [24, 29, 30],
        "services": [None, "local"],
        "vlan": [None, 7],
    }
    return rng.choice(values[key])


def settings(made: Pool) -> dict[str, Any]:
    """The value of each key, as the pool shows it."""
    written = [written_of(part) for part in made.ranges]
    return {
        "gateway": [(part.gateway, is_default(part)) for part in made.ranges],
        "exclude": [entry.exclude for entry in written],
        "reserve": [entry.reserve for entry in written],
        "prefix_length": [part.prefix_length for part in made.ranges],
        "vlan": [part.attributes.vlan for part in made.ranges],
        "limit": made.limit,
        "services": made.services,
    }


def check_kept_out(made: Pool, table: dict[str, Any]) -> None:
    """Checks a pool against the last value that each key was given."""
    for part in made.ranges:
        allowed = subtract([part.range], part.excluded)
        for_all = subtract(allowed, part.reserved)
        for key, left in (("exclude", allowed), ("reserve", for_all)):
            assert not any(meeting(left, parse_range(text)[1]) for text in table.get(key) or ()), key
        assert part.gateway is None or not meeting(for_all, Range(part.gateway, part.gateway + 1))


def check_others(before: Pool, after: Pool, key: str) -> None:
    """Checks that two pools differ in no other setting than one."""
    others: list[dict[str, Any]] = [{**settings(each), key: None} for each in (before, after)]
    if key == "prefix_length":  # another range may show that the gateway is the default
        others = [{**each, "gateway": [gateway for gateway, _ in each["gateway"]]} for each in others]
    assert others[0] == others[1], (pool_table(before), pool_table(after))
    if key != "set_aside":  # None: the range has no address to set aside
        aside = [[written_of(part).set_aside for part in each.ranges] for each in (before, after)]
        assert all(old == new or None in (old, new) for old, new in zip(*aside, strict=True))


def changes(rng: Random) -> Iterator[tuple[Pool, str, Pool, dict[str, Any]]]:
    """Random changes without end: the pool, the key, the result, and the last value of each key."""
    while True:
        table = {key: value for key in rng.sample(KEYS, 3) if (value := drawn(key, rng)) is not None}
        try:
            made = pool(ranges=rng.choice(RANGES), **table)
        except ValueError:  # the settings contradict each other
            continue
        for key in rng.choices(KEYS, k=8):
            value = drawn(key, rng)
            try:
                changed = apply_patch(made, {key: value})
            except ValueError:
                continue
            before, made, table[key] = made, stored(changed), value
            yield before, key, made, table


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.computes
def test_a_change_of_one_setting_changes_no_other(seed: int) -> None:
    """After any sequence of changes, what the operator kept out stays out, and the table shows it."""
    for before, key, made, table in islice(changes(Random(seed)), 500):
        shown = json.loads(json.dumps(pool_table(made)))

        check_others(before, made, key)
        check_kept_out(made, table)
        assert is_identical([made, made], [apply_patch(made, {}), apply_replacement(made, shown)]), shown
        assert not free(made) or free(made) == free(parse_pool(shown)), shown


@pytest.mark.parametrize(
    ("table", "change", "left"),
    [
        ({"exclude": "10.0.0.1"}, {"gateway": "10.0.0.6"}, ["10.0.0.2-10.0.0.5"]),
        ({"exclude": "10.0.0.1", "gateway": "10.0.0.1"}, {"gateway": "none"}, ["10.0.0.2-10.0.0.6"]),
        ({"reserve": "10.0.0.1-10.0.0.2"}, {"gateway": "none"}, ["10.0.0.3-10.0.0.6"]),
        ({"exclude": "10.0.0.7"}, {"set_aside": False}, ["10.0.0.0", "10.0.0.2-10.0.0.6"]),
        ({"exclude": "10.0.0.6", "reserve": "10.0.0.6"}, {"exclude": None}, ["10.0.0.2-10.0.0.5"]),
        ({"limit": 1, "reserve": "10.0.0.6"}, {"limit": None}, ["10.0.0.2-10.0.0.5"]),
        ({"gateway": "none"}, {"services": "local"}, ["10.0.0.1-10.0.0.6"]),
    ],
    ids=repr,
)
def test_a_setting_that_another_one_hides_is_kept(
    table: dict[str, Any], change: dict[str, Any], left: list[str]
) -> None:
    """A setting that another one hides takes effect again when a command or a file changes the other one."""
    made = stored(pool(**table))
    in_file = {"name": "p", "ranges": ["10.0.0.0/29"], **change}

    assert left == free(apply_patch(made, change))
    if None not in change.values():
        assert left == free(merge_pool(made, in_file, ()))


def test_most_pools_are_stored_as_in_earlier_releases() -> None:
    """
    Settings as written are stored only if some overlap, so most pools are stored as in earlier releases.

    Without them, a pool is equal but not identical.
    """
    plain, hiding = pool(exclude="10.0.0.5", reserve="10.0.0.6"), pool(exclude="10.0.0.1")
    dropped = replace(hiding, ranges=tuple(replace(part, written=None) for part in hiding.ranges))

    assert [None] == [part.written for part in plain.ranges]
    assert hiding == dropped
    assert not is_identical([hiding], [dropped])


def test_a_pool_that_sets_nothing_aside_has_no_default_gateway() -> None:
    """
    A new pool with `set_aside` off has no default gateway, but can specify a gateway.

    An existing pool keeps its default gateway, which its table then lists explicitly.
    """
    changed = apply_patch(pool(), {"set_aside": False})

    assert ["10.0.0.0/29"] == free(pool(set_aside=False))
    assert [None] == gateways(pool(set_aside=False))
    assert ["10.0.0.6"] == gateways(pool(set_aside=False, gateway="10.0.0.6"))
    assert ["10.0.0.1"] == gateways(changed) == gateways(parse_pool(pool_table(changed)))
    assert changed == apply_replacement(changed, {"ranges": ["10.0.0.0/29"], "set_aside": False})
