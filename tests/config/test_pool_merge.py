"""Reloading files with settings of existing pools."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.config.pool_merge import merge_pool
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Pool

P = {"name": "p", "ranges": ["10.0.0.0/24"]}
BY_HAND: dict[str, Any] = {
    "gateway": "10.0.0.254",
    "exclude": ["10.0.0.9-10.0.0.20"],
    "reserve": ["10.0.0.30"],
    "dns": {"nameservers": ["10.0.0.53"]},
    "routes": [{"dst": "10.0.0.0/8"}],
    "vlan": 7,
    "labels": {"zone": "a"},
    "order": "sequential",
    "manual": True,
    "disabled": True,
    "node_selector": "zone=a",
    "cooldown": 0,
    "limit": 100,
    "node_limit": 9,
    "preallocate": {"vm": "10.0.0.40"},
}


@pytest.mark.parametrize(
    "by_hand",
    [
        *({key: value} for key, value in BY_HAND.items()),
        {"set_aside": False},
        {"prefix_length": 20, "gateway": "10.0.0.1"},
        {"gateway": "none"},
        BY_HAND,
    ],
    ids=lambda keys: ",".join(keys)[:40],
)
def test_keys_that_were_never_in_the_file_stay(by_hand: dict[str, Any]) -> None:
    """Settings that were never in the file survive a reload, because a command set them for the cluster."""
    held = apply_patch(parse_pool(P), by_hand)

    assert held == merge_pool(held, P, [P]) == merge_pool(held, P, [])
    assert apply_patch(held, {"vlan": 9}) == merge_pool(held, {**P, "vlan": 9}, [P])


@pytest.mark.parametrize("key", BY_HAND)
def test_keys_removed_from_the_file_return_to_their_default(key: str) -> None:
    """Settings that are removed from the file return to their default, and those set by commands stay."""
    before = {**P, key: BY_HAND[key]}
    others = {name: value for name, value in BY_HAND.items() if name != key}
    held = apply_patch(parse_pool(before), others)

    assert apply_patch(held, {key: None}) == merge_pool(held, P, [before])
    assert held == merge_pool(held, P, [])


def test_keys_in_the_file_override_commands() -> None:
    """Settings in the file override commands, but an address that a command has excluded stays excluded."""
    said = {**P, "limit": 5, "exclude": ["10.0.0.9"]}
    held = apply_patch(parse_pool(said), {"limit": 7, "exclude": ["10.0.0.10"], "vlan": 9})

    assert parse_pool({**said, "vlan": 9, "exclude": ["10.0.0.9-10.0.0.10"]}) == merge_pool(
        held, said, [said]
    )


def test_labels_and_preallocations_are_merged() -> None:
    """Entries that a command has added stay, and entries removed from the file are removed."""
    before = {**P, "labels": {"a": "1", "b": "1"}, "preallocate": {"x": "10.0.0.7"}}
    held = apply_patch(parse_pool(before), {"labels": {"c": "1"}, "preallocate": {"y": "10.0.0.8"}})
    found = merge_pool(held, {**P, "labels": {"a": "2"}}, [before])

    assert ({"a": "2", "c": "1"}, ["y"]) == (
        dict(found.labels),
        [entry.name for entry in found.preallocations],
    )


def test_a_larger_range_keeps_its_settings() -> None:
    """New ranges get the same name servers, but no other setting of another link."""
    by_hand = {"gateway": "10.0.0.254", "exclude": ["10.0.0.9"], "dns": {"domain": "x"}, "vlan": 7}
    held = apply_patch(parse_pool(P), by_hand)
    found = merge_pool(held, {"name": "p", "ranges": ["10.0.0.0/23", "10.9.0.0/24"]}, [P])

    assert [
        {
            "range": "10.0.0.0/23",
            "gateway": "10.0.0.254",
            "exclude": ["10.0.0.9"],
            "dns": {"domain": "x"},
            "vlan": 7,
        },
        {"range": "10.9.0.0/24", "dns": {"domain": "x"}},
    ] == pool_table(found)["ranges"]


@pytest.mark.parametrize("second", ["10.0.0.128/25", "10.0.0.130-10.0.0.140"])
def test_ranges_of_one_link_keep_its_default_gateway(second: str) -> None:
    """The gateway stays reserved in the range that contains it."""
    said = {"name": "p", "ranges": ["10.0.0.0/25", second], "prefix_length": 24}
    held = parse_pool(said)

    assert held == merge_pool(held, said, []) == merge_pool(held, said, [said])
    assert apply_patch(held, {"vlan": 7}) == merge_pool(held, {**said, "vlan": 7}, [])


def test_a_key_removed_from_one_range_ends_only_there() -> None:
    """Other ranges keep the value that a command has set."""
    before = {"name": "p", "ranges": [{"range": "10.0.0.0/24", "vlan": 7}, "10.1.0.0/24"]}
    held = apply_patch(parse_pool(before), {"vlan": 9})
    found = merge_pool(held, {"name": "p", "ranges": ["10.0.0.0/24", "10.1.0.0/24"]}, [before])

    assert [None, 9] == [part.attributes.vlan for part in found.ranges]


def test_contradictions_are_refused() -> None:
    """Contradictory settings are rejected with a message that names the key and the value."""
    held = apply_patch(parse_pool(P), {"gateway": "10.0.0.1"})

    with pytest.raises(ValueError, match=r"gateway: 10\.0\.0\.1 is not on the link of 10\.0\.0\.128/25"):
        merge_pool(held, {"name": "p", "ranges": ["10.0.0.128/25"]}, [P])


KEYS = st.sets(st.sampled_from(sorted(BY_HAND)))


@given(KEYS, KEYS, st.booleans())
def test_a_reload_of_the_same_file_changes_no_other_key(
    of_file: set[str], by_hand: set[str], is_table: bool
) -> None:
    """Reloading the same file changes no other setting, for any file and any changes made by commands."""
    said: dict[str, Any] = {**P, **{key: BY_HAND[key] for key in of_file}}
    if is_table:
        said["ranges"] = [{"range": "10.0.0.0-10.0.0.255", "prefix_length": 24}]
    first = parse_pool(said)
    held: Pool = apply_patch(first, {key: BY_HAND[key] for key in by_hand - of_file})

    assert first == merge_pool(first, said, [])
    assert held == merge_pool(held, said, [said])


@st.composite
def shared_links(draw: st.DrawFn) -> dict[str, Any]:
    """A pool with several ranges on each of two links, and any gateways."""
    ranges: list[dict[str, Any]] = []
    for link, first, last in (
        ("10.0.0.", "0", "7"),
        ("10.0.0.", "16", "23"),
        ("10.0.0.", "48", "55"),
        ("fd00::", "0", "7"),
        ("fd00::", "8", "f"),
    ):
        is_v6 = ":" in link
        cidr = f"{link}{first}/{125 if is_v6 else 29}"
        entry: dict[str, Any] = {"range": draw(st.sampled_from((cidr, f"{link}{first}-{link}{last}")))}
        if draw(st.booleans()):
            gateway = draw(st.sampled_from(({}, {}, {"gateway": "none"}, {"gateway": f"{link}6"})))
            entry |= {"prefix_length": 122 if is_v6 else 26, **gateway}
        if not ranges or draw(st.booleans()):
            ranges.append(entry)
    more: list[dict[str, Any]] = [{}, {"gateway": "none"}, {"exclude": "10.0.0.1"}, {"limit": 9}]
    return {"name": "p", "ranges": ranges, **draw(st.sampled_from(more))}


@pytest.mark.slow
@given(shared_links())
def test_gateways_survive_printing_and_merging(said: dict[str, Any]) -> None:
    """Shared, explicit and default gateways all survive printing and merging."""
    held = parse_pool(said)

    assert held == parse_pool(pool_table(held)) == apply_patch(held, {})
    assert held == merge_pool(held, said, []) == merge_pool(held, said, [said])
