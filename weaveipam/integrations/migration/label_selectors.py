"""
Parses the label selectors in Kubernetes objects, and merges alternative selectors into one.

MetalLB's resources have lists of selectors, any of which may match, whereas each setting of a weaveipam pool
takes a single selector.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from weaveipam.core.protocol.selectors import (
    KUBERNETES_OPERATORS,
    Operator,
    Requirement,
    Selector,
    key_problem,
    value_problem,
)
from weaveipam.integrations.migration.cluster import Object, list_field, mapping_field
from weaveipam.integrations.migration.entries import FormatError, quote_short


class LabelIndex:
    """An index of objects by label, which finds a selector's matches without testing every object."""

    def __init__(self, labels: Mapping[str, Mapping[str, str]]) -> None:
        """Builds the index. `labels` maps each object's name to its labels."""
        self._labels = labels
        self._names: dict[tuple[str, str | None], list[str]] = {}
        """Maps a label's key and value to the names of the objects that have it. None matches any value."""
        for name, object_labels in labels.items():
            for key, value in object_labels.items():
                self._names.setdefault((key, value), []).append(name)
                self._names.setdefault((key, None), []).append(name)

    def matching(self, selector: Selector) -> list[str]:
        """Returns the names of the objects that the selector matches, in no particular order."""
        # Every match must have the labels that the selector requires, so test only the smallest set of
        # candidates.
        choices: list[list[Collection[str]]] = [
            [self._names.get((key, value), ()) for value in values or (None,)]
            for key, operator, values in selector.requirements
            if operator in {Operator.IN, Operator.EXISTS}
        ]
        choices.append([self._labels])
        fewest = min(choices, key=lambda groups: sum(map(len, groups)))
        return [name for names in fewest for name in names if selector.matches(self._labels[name])]


def read_selectors(spec: Object, key: str) -> list[Selector]:
    """Parses the list of label selectors under a key. Raises FormatError."""
    try:
        return [_parse_selector(entry) for entry in list_field(spec, key)]
    except FormatError as error:
        raise FormatError(f"{key}: {error}") from None


def one_of(key: str, values: Sequence[object]) -> Selector:
    """Returns a selector that matches if label `key` has any of the values. Raises FormatError."""
    return Selector((_requirement(key, Operator.IN, values),))


def label_text(value: object) -> str:
    """Returns a label value as a string, even if YAML has parsed it as a number, a boolean or null."""
    if value is None:
        return ""
    return str(value).lower() if isinstance(value, bool) else str(value)


def merge_alternatives(selectors: Sequence[Selector]) -> tuple[Selector, list[Selector]]:
    """
    Merges the first selector with as many alternatives as possible. Returns the result and the rest.

    The merged selector matches only objects that at least one of the given selectors matches. If there are no
    selectors, it matches everything.
    """
    merged, *others = selectors or [Selector()]
    while True:
        unmerged = []
        for other in others:
            if (both := _merge_pair(merged, other)) is None:
                unmerged.append(other)
            else:
                merged = both
        if len(unmerged) == len(others):
            return merged, unmerged
        others = unmerged


def intersect(first: Selector, second: Selector) -> Selector | None:
    """Returns the selector for `first AND second`, or None if they require different values of a label."""
    requirements = {*first.requirements, *second.requirements}
    allowed: dict[str, set[str]] = {}
    for key, operator, values in requirements:
        if operator is Operator.IN:
            allowed.setdefault(key, set(values)).intersection_update(values)
    return Selector(tuple(sorted(requirements))) if all(allowed.values()) else None


def format_selector(selector: Selector) -> Object:
    """Returns a selector in the format of Kubernetes objects."""
    names = {operator: name for name, operator in KUBERNETES_OPERATORS.items()}
    labels: dict[str, str] = {}
    expressions = []
    for key, operator, values in selector.requirements:
        if operator is Operator.IN and len(values) == 1 and key not in labels:
            labels[key] = values[0]
        else:
            expressions.append({"key": key, "operator": names[operator], "values": list(values)})
    return {key: it for key, it in (("matchLabels", labels), ("matchExpressions", expressions)) if it}


def _merge_pair(first: Selector, second: Selector) -> Selector | None:
    """Returns a selector that is equivalent to `first OR second`, or None if they cannot be merged."""
    first_set, second_set = set(first.requirements), set(second.requirements)
    if first_set <= second_set or second_set <= first_set:
        return first if first_set <= second_set else second
    if len(first_set - second_set) == len(second_set - first_set) == 1:
        (left,), (right,) = first_set - second_set, second_set - first_set
        if left[:2] == right[:2] and left.operator is Operator.IN:
            both = left._replace(values=tuple(sorted({*left.values, *right.values})))
            return Selector(tuple(sorted({*(first_set & second_set), both})))
    return None


def _parse_selector(entry: object) -> Selector:
    if not isinstance(entry, Mapping) or entry.keys() - {"matchLabels", "matchExpressions"}:
        raise FormatError(f"expected matchLabels or matchExpressions, not {quote_short(str(entry))}")
    requirements = {
        _requirement(key, Operator.IN, [value]) for key, value in mapping_field(entry, "matchLabels").items()
    }
    for expression in list_field(entry, "matchExpressions"):
        if not isinstance(expression, Mapping) or str(expression.get("operator")) not in KUBERNETES_OPERATORS:
            raise FormatError(
                f"expected an operator of {', '.join(KUBERNETES_OPERATORS)} in {quote_short(str(expression))}"
            )
        operator = KUBERNETES_OPERATORS[expression["operator"]]
        requirements.add(
            _requirement(str(expression.get("key", "")), operator, list_field(expression, "values"))
        )
    return Selector(tuple(sorted(requirements)))


def _requirement(key: str, operator: Operator, values: Sequence[object]) -> Requirement:
    texts = tuple(sorted(set(map(label_text, values))))
    if problem := next(filter(None, (key_problem(key), *map(value_problem, texts))), None):
        raise FormatError(problem)
    if bool(texts) is not (operator in {Operator.IN, Operator.NOT_IN}):
        raise FormatError(f"the condition for {key} needs values with In and NotIn, and only with these")
    return Requirement(key, operator, texts)
