"""Which edits of a WeavePool drain a range."""

from __future__ import annotations

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import texts_of
from weaveipam.controller.pools.edit_plan import after_drain, plan_edit

CURRENT: PoolDefinition = {
    "name": "lan",
    "ranges": [{"range": "10.1.0.0/24", "reserve": ["10.1.0.9"]}, "10.2.0.0/24"],
}


def test_a_range_with_a_reservation_drains() -> None:
    """A range that contains a reservation drains. The reservation does not make the edit invalid."""
    wanted: PoolDefinition = {"name": "lan", "ranges": ["10.2.0.0/24"]}
    step = plan_edit(CURRENT, {**wanted, "reserve": ["10.1.0.9"]})

    assert step is not None
    assert ["10.1.0.0/24"] == texts_of(step.leaving)
    assert wanted == after_drain(CURRENT, wanted, step.drain.ranges)


def test_wider_and_invalid_ranges_need_no_drain() -> None:
    """Wider and invalid ranges need no drain, because the daemon applies or rejects them in one step."""
    for ranges in (["10.1.0.0/23", "10.2.0.0/24"], ["nonsense"], []):
        assert plan_edit(CURRENT, {"name": "lan", "ranges": [*ranges]}) is None
