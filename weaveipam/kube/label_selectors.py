"""Converts the `LabelSelector` of a Kubernetes object."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaveipam.core.protocol.selectors import KUBERNETES_OPERATORS, Operator, Requirement
from weaveipam.kube.client import Object


def requirements_of(selector: Object) -> Iterator[Requirement]:
    """Yields the requirements of a selector. An invalid selector matches nothing."""
    labels: Mapping[str, str] = selector.get("matchLabels") or {}
    yield from (Requirement(key, Operator.IN, (value,)) for key, value in labels.items())
    for entry in selector.get("matchExpressions") or ():
        if (operator := KUBERNETES_OPERATORS.get(entry["operator"])) is None:
            yield Requirement(entry["key"], Operator.IN, ())
        else:
            yield Requirement(entry["key"], operator, tuple(entry.get("values") or ()))
