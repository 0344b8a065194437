"""Reads the label selectors in Kubernetes objects, and joins several of which any may match."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from weaveipam.core.protocol.selectors import Operator, Requirement, Selector, key_problem, value_problem
from weaveipam.integrations.migration.cluster import Object, items, table
from weaveipam.integrations.migration.entries import FormatError, short

_OPERATORS = {
    "In": Operator.IN,
    "NotIn": Operator.NOT_IN,
    "Exists": Operator.EXISTS,
    "DoesNotExist": Operator.ABSENT,
}


class LabelIndex:
    """Finds the objects that a selector matches. It tries only those with a label that the selector needs."""

    def __init__(self, labels: Mapping[str, Mapping[str, str]]) -> None:
        """`labels` has those of each object, by its name."""
        self._labels = labels
        self._names: dict[tuple[str, str | None], list[str]] = {}
        """By key and value. None stands for any value."""
        for name, own in labels.items():
            for key, value in own.items():
                self._names.setdefault((key, value), []).append(name)
                self._names.setdefault((key, None), []).append(name)

    def matching(self, selector: Selector) -> list[str]:
        """The names of these objects, in any order."""
        choices: list[list[Collection[str]]] = [
            [self._names.get((key, value), ()) for value in values or (None,)]
            for key, operator, values in selector.requirements
            if operator in {Operator.IN, Operator.EXISTS}
        ]
        choices.append([self._labels])
        fewest = min(choices, key=lambda groups: sum(map(len, groups)))
        return [name for names in fewest for name in names if selector.matches(self._labels[name])]


def read_selectors(spec: Object, key: str) -> list[Selector]:
    """The selectors in the list at a key. Raises FormatError."""
    try:
        return [_selector(entry) for entry in items(spec, key)]
    except FormatError as error:
        raise FormatError(f"{key}: {error}") from None


def one_of(key: str, values: Sequence[object]) -> Selector:
    """The selector for a label with any of these values. Raises FormatError."""
    return Selector((_requirement(key, Operator.IN, values),))


def label_text(value: object) -> str:
    """The value of a label, also if YAML has read it as a number or as true."""
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def joined(selectors: Sequence[Selector]) -> tuple[Selector, list[Selector]]:
    """
    One selector for the first and as many others as possible, and those that are left out.

    It never matches more than any of them does. Without selectors it matches everything.
    """
    found, *others = selectors or [Selector()]
    while True:
        left = []
        for other in others:
            if (both := _either(found, other)) is None:
                left.append(other)
            else:
                found = both
        if len(left) == len(others):
            return found, left
        others = left


def _either(first: Selector, second: Selector) -> Selector | None:
    """The selector that matches if one of two does. None: there is none."""
    ours, theirs = set(first.requirements), set(second.requirements)
    if ours <= theirs or theirs <= ours:
        return first if ours <= theirs else second
    if len(ours - theirs) == len(theirs - ours) == 1:
        (left,), (right,) = ours - theirs, theirs - ours
        if left[:2] == right[:2] and left.operator is Operator.IN:
            both = left._replace(values=tuple(sorted({*left.values, *right.values})))
            return Selector(tuple(sorted({*(ours & theirs), both})))
    return None


def _selector(entry: object) -> Selector:
    if not isinstance(entry, Mapping) or entry.keys() - {"matchLabels", "matchExpressions"}:
        raise FormatError(f"expected matchLabels or matchExpressions, not {short(str(entry))}")
    found = {_requirement(key, Operator.IN, [value]) for key, value in table(entry, "matchLabels").items()}
    for expression in items(entry, "matchExpressions"):
        if not isinstance(expression, Mapping) or str(expression.get("operator")) not in _OPERATORS:
            raise FormatError(f"expected an operator of {', '.join(_OPERATORS)} in {short(str(expression))}")
        operator = _OPERATORS[expression["operator"]]
        found.add(_requirement(str(expression.get("key", "")), operator, items(expression, "values")))
    return Selector(tuple(sorted(found)))


def _requirement(key: str, operator: Operator, values: Sequence[object]) -> Requirement:
    texts = tuple(sorted(set(map(label_text, values))))
    if problem := next(filter(None, (key_problem(key), *map(value_problem, texts))), None):
        raise FormatError(problem)
    if bool(texts) is not (operator in {Operator.IN, Operator.NOT_IN}):
        raise FormatError(f"the condition for {key} needs values with In and NotIn, and only with these")
    return Requirement(key, operator, texts)
