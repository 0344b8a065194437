"""The difference between two configurations, applied to one pool."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import address_set
from weaveipam.controller.pools.config_plan import Drain, plan
from weaveipam.controller.pools.spec import ranges_of, reserved_in

FIRST, WIDE, SECOND, IPV6 = "10.32.0.0/24", "10.32.0.0/23", "10.33.0.0/24", "fd00::/64"


def pool(*ranges: str, **settings: Any) -> PoolDefinition:
    """The table of a new pool."""
    return pool_table(parse_pool({"name": "pods", "ranges": [*ranges], **settings}))


def stored(current: PoolDefinition, table: PoolDefinition) -> PoolDefinition:
    """The pool after a daemon has replaced it."""
    return pool_table(parse_pool(table, parse_pool(current)))


def changed(current: PoolDefinition, *configs: PoolDefinition) -> PoolDefinition:
    """The pool after some configurations, of which the first was applied. Ranges drain until the end."""
    drain = Drain()
    for applied, wanted in zip(configs, (*configs[1:], configs[-1]), strict=True):
        step = plan(current, applied, wanted, drain)
        assert address_set(ranges_of(current)) <= address_set(ranges_of(step.now))
        current, drain = stored(current, step.now), step.drain
        assert step.leaving <= reserved_in(current)
    return stored(current, step.final) if step.final else {}


CONFIGS = (
    pool(FIRST),
    pool(WIDE),
    pool(SECOND, dns={"domain": "example.org"}),
    pool(FIRST, SECOND, exclude=["10.33.0.9"], cooldown=3),
    pool(FIRST, IPV6, block_size=["/26", "/122"]),
    pool(FIRST, block_size=["/27"], reserve=["10.32.0.8/29"]),
)
SERVICES = tuple(
    pool(text, services="local")
    for text in ("192.0.2.10-192.0.2.20", "192.0.2.15-192.0.2.40", "192.0.2.0/27", "192.0.2.16")
)


@given(st.one_of(*(st.lists(st.sampled_from(some), min_size=1, max_size=5) for some in (CONFIGS, SERVICES))))
def test_without_other_edits_the_last_configuration_counts(configs: list[PoolDefinition]) -> None:
    """Without other edits, a pool matches the last configuration, whichever ranges drained in between."""
    assert configs[-1] == changed(configs[0], *configs)


def test_edits_stay_unless_the_configuration_changes_the_same_setting() -> None:
    """Users' edits survive unless the configuration changes the same setting, even if it widens the range."""
    edits: dict[str, Any] = {"exclude": ["10.32.0.7"], "vlan": 7, "node_limit": 9}
    current = pool(FIRST, SECOND, cooldown=1, labels={"a": "b"}, **edits)
    configs = pool(FIRST, node_limit=5), pool(WIDE, node_limit=5, cooldown=2, labels={"c": "d"})

    assert pool(WIDE, SECOND, cooldown=2, labels={"a": "b", "c": "d"}, **edits) == changed(current, *configs)


def test_a_range_that_is_put_back_keeps_what_users_have_reserved() -> None:
    """Restoring a draining range frees only the addresses reserved for the drain, not users' reservations."""
    current = pool(FIRST, reserve=["10.32.0.8/29"])

    assert current == changed(current, pool(FIRST), {}, pool(FIRST))


def test_a_pool_that_is_taken_out_stays_for_ranges_of_users() -> None:
    """A pool that is removed from the configuration is deleted, unless users have added ranges to it."""
    assert pool(SECOND, manual=True) == changed(
        pool(FIRST, SECOND, manual=True), pool(FIRST, manual=True), {}
    )
    assert {} == changed(pool(FIRST), pool(FIRST), {})


def test_a_range_that_is_taken_out_goes_in_any_size() -> None:
    """
    A range that is removed from the configuration goes even if users resized it.

    Their other ranges stay.
    """
    upper, own = "10.32.1.0/24", "10.34.0.0/24"

    assert pool(SECOND, own) == changed(pool(WIDE, own), pool(FIRST), pool(SECOND))
    assert pool(SECOND, own) == changed(pool(FIRST, own), pool(WIDE), pool(SECOND))
    assert pool(FIRST) == changed(pool(WIDE), pool(FIRST, upper), pool(FIRST))
    assert pool(FIRST) == changed(pool(WIDE), pool(FIRST), pool(SECOND), pool(FIRST))
    assert {} == changed(pool(WIDE), pool(FIRST), {})


def test_a_widened_range_stays_while_no_address_is_taken_out() -> None:
    """A range that users have widened stays if the configuration adds a range or widens it by less."""
    widest = "10.32.0.0/22"

    assert pool(widest, SECOND) == changed(pool(widest), pool(FIRST), pool(FIRST, SECOND))
    assert pool(widest) == changed(pool(widest), pool(FIRST), pool(WIDE))


def test_a_deleted_pool_is_created_only_if_its_configuration_changes() -> None:
    """A deleted pool is recreated only if its configuration changes, not by an upgrade that keeps it."""
    before, after = pool(FIRST), pool(FIRST, cooldown=3)

    assert {} == plan({}, before, before, Drain()).now
    assert after == pool_table(parse_pool(plan({}, before, after, Drain()).now))


def test_blocks_of_nodes_are_not_reserved() -> None:
    """
    Per-node blocks are not reserved for a drain, because a node has only one and could start no pods.

    The daemons refuse to remove blocks that are in use.
    """
    before, after = pool(FIRST, per_node="/26"), pool(SECOND, per_node="/26")

    assert after == stored(before, plan(before, before, after, Drain()).now)


def test_a_pool_that_is_put_back_has_its_new_settings() -> None:
    """A pool that returns to the configuration gets its new settings. The old ones are not users' edits."""
    before = pool(FIRST, manual=True, vlan=7, exclude=["10.32.0.9"])

    assert pool(FIRST) == changed(before, before, {}, pool(FIRST))
