"""Label selectors of Kubernetes objects."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.integrations.migration.entries import FormatError
from weaveipam.integrations.migration.label_selectors import LabelIndex, merge_alternatives, read_selectors

CONDITIONS = ("a=1", "a=2", "a!=1", "a!=2", "a", "!a", "b=1", "b in (1,2)")


def test_all_forms_are_read() -> None:
    """All selector forms are read, and values that YAML parsed as numbers or booleans become strings."""
    expressions = [
        {"key": "c", "operator": "NotIn", "values": ["y", "x"]},
        {"key": "d", "operator": "Exists"},
    ]
    spec = {"of": [{}, {"matchLabels": {"a": True, "b": 1, "e": None}, "matchExpressions": expressions}]}
    assert list(map(str, read_selectors(spec, "of"))) == ["", "a=true,b=1,c notin (x,y),d,e="]


@pytest.mark.parametrize(
    ("entry", "said"),
    [
        ({"zone": "a"}, "expected matchLabels or matchExpressions"),
        ({"matchLabels": {"a b": "c"}}, "not a valid label name"),
        ({"matchExpressions": [{"key": "a", "operator": "in"}]}, "expected an operator"),
        ({"matchExpressions": [{"key": "a", "operator": "In"}]}, "needs values"),
    ],
)
def test_wrong_selectors_are_refused(entry: object, said: str) -> None:
    """Invalid selectors are rejected, because they would otherwise select everything."""
    with pytest.raises(FormatError, match=f"of: .*{said}"):
        read_selectors({"of": [entry]}, "of")


@given(st.lists(st.lists(st.sampled_from(CONDITIONS), max_size=2), min_size=1, max_size=4))
def test_joining_loses_only_what_it_returns(texts: list[list[str]]) -> None:
    """The result and the selectors that are left out match exactly the same labels as before."""
    selectors = [parse_selector(",".join(conditions)) for conditions in texts]
    found, left_out = merge_alternatives(selectors)
    for values in itertools.product(("", "1", "2", "3"), repeat=2):
        labels = {key: value for key, value in zip("ab", values, strict=True) if value}
        matches = any(each.matches(labels) for each in selectors)
        assert matches is any(each.matches(labels) for each in (found, *left_out))


@given(
    st.lists(st.sampled_from(CONDITIONS), max_size=3),
    st.lists(st.dictionaries(st.sampled_from("ab"), st.sampled_from("123"))),
)
def test_the_index_finds_what_a_scan_finds(conditions: list[str], objects: list[dict[str, str]]) -> None:
    """Each object that a selector matches is found once."""
    selector = parse_selector(",".join(conditions))
    labels = {str(number): own for number, own in enumerate(objects)}
    expected = [name for name, own in labels.items() if selector.matches(own)]
    assert sorted(LabelIndex(labels).matching(selector)) == sorted(expected)
