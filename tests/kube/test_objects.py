"""Conditions and merge patches."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.kube.objects import Condition, condition_of, difference, with_conditions

VALUES = st.recursive(
    st.integers() | st.text(max_size=3) | st.lists(st.integers(), max_size=2),
    lambda inner: st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
    max_leaves=8,
)
DOCUMENTS = st.dictionaries(st.sampled_from("abc"), VALUES, max_size=3)


def merged(target: Any, change: Any) -> Any:
    """Applies a merge patch according to RFC 7396."""
    if not isinstance(change, dict):
        return change
    result = dict(target) if isinstance(target, dict) else {}
    for key, value in change.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value)
    return result


@pytest.mark.slow
@given(DOCUMENTS, DOCUMENTS)
def test_a_difference_leads_from_one_to_the_other(before: dict[str, Any], after: dict[str, Any]) -> None:
    """The computed merge patch produces exactly the desired document, and is empty if nothing differs."""
    change = difference(before, after)

    assert merged(before, change) == after
    assert bool(change) is (before != after)


def test_a_condition_shows_since_when_it_holds() -> None:
    """A condition's transition time stays if only its message changes, and other conditions are kept."""
    other = {"type": "Other", "status": "True"}
    since = "2026-01-01T00:00:00Z"
    ready = {"type": "Ready", "status": "False", "lastTransitionTime": since}
    item: dict[str, Any] = {"metadata": {"generation": 3}, "status": {"conditions": [other, ready]}}

    still = with_conditions(item, Condition("Ready", is_true=False, reason="InUse", message="by n1"))
    now = with_conditions(item, Condition("Ready", is_true=True, reason="Applied", message=""))

    assert still == [
        other,
        {**ready, "reason": "InUse", "message": "by n1", "observedGeneration": 3},
    ]
    assert now[1]["lastTransitionTime"] > since
    assert condition_of(item, "Ready") == ready
    assert condition_of({"metadata": {}}, "Ready") == {}
