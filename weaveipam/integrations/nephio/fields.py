"""Typed access to the fields of a k8s-ipam document, with errors that give the invalid field's path."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_interface
from typing import Any

from weaveipam.core.protocol.selectors import (
    KUBERNETES_OPERATORS,
    Operator,
    Requirement,
    Selector,
    key_problem,
    labels_problems,
    value_problem,
)
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.values import Interface

OWN_LABELS = "weaveipam.io/"
"""The prefix of the labels in which the planner stores its own data."""
SYSTEM_LABELS = frozenset(
    f"nephio.org/{name}"
    for name in (
        *("gvk", "nsn-name", "nsn-namespace", "owner-gvk", "owner-nsn-name", "owner-nsn-namespace"),
        *("prefix-kind", "address-family", "subnet", "network-instance"),
    )
)
"""The labels that the planner sets. k8s-ipam clients send some of them, and those values are dropped."""
LABELS_MAX = 32
"""The most user labels on a claim. An allocation allows twice as many, and the rest identify the owner."""
TEXT_CHARACTERS_MAX = 253
FREE_TEXTS_CHARACTERS_MAX = 500
"""The maximum length of the result of `encode_free_text_labels`, which is stored in up to 13 labels."""


def invalid(detail: str) -> PlanError:
    """Returns the error for an invalid document."""
    return PlanError(Reason.INVALID, detail)


def encode_free_text_labels(labels: Mapping[str, str]) -> str:
    """Returns as JSON the labels whose values Kubernetes would reject, or "" if there are none."""
    texts = {name: value for name, value in labels.items() if value_problem(value)}
    return json.dumps(texts, sort_keys=True, separators=(",", ":")) if texts else ""


class DocumentFields:
    """
    A mapping within a document, with an accessor for each type of field.

    A missing field and `null` both count as empty. The accessors raise PlanError for invalid values.
    """

    def __init__(self, values: object, path: str = "") -> None:
        if values is not None and not isinstance(values, Mapping):
            what = f"The field {path}" if path else "The document"
            raise invalid(f"{what} is {values!r:.60}. Write a mapping of names to values.")
        self.values: Mapping[str, Any] = values or {}
        self._path = f"{path}." if path else ""

    def field_error(self, key: str, problem: str) -> PlanError:
        """Returns the error for an invalid field. `problem` completes the sentence "The field PATH ..."."""
        return invalid(f"The field {self._path}{key} {problem}.")

    def allow_only(self, *known: str) -> DocumentFields:
        """Raises PlanError if the mapping has a key that is not in `known`, and otherwise returns `self`."""
        for key in self.values:
            if key not in known:
                shown = str(key)[:60]
                advice = did_you_mean(shown, known) or f" Use one of {', '.join(known)}."
                raise invalid(f"The field {self._path}{shown} is unknown.{advice}")
        return self

    def get(self, key: str) -> Any:
        """Returns a field's value without validating it."""
        return self.values.get(key)

    def mapping(self, key: str) -> DocumentFields:
        """Returns a field that contains a mapping."""
        return DocumentFields(self.get(key), self._path + key)

    def mappings(self, key: str) -> list[DocumentFields]:
        """Returns a field that contains a list of mappings."""
        return [
            DocumentFields(entry, f"{self._path}{key}[{index}]")
            for index, entry in enumerate(self._list(key))
        ]

    def text(self, key: str) -> str:
        """Returns a string field, without surrounding whitespace."""
        value = self.get(key)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise self.field_error(key, f"is {value!r:.60}. Write a string, in quotes")
        if len(value) > TEXT_CHARACTERS_MAX or not (value.isascii() and value.strip().isprintable()):
            raise self.field_error(
                key, f"is {value!r:.60}. Write up to {TEXT_CHARACTERS_MAX} characters of ASCII"
            )
        return value.strip()

    def choice(self, key: str, choices: Sequence[str]) -> str:
        """Returns a field that must be one of `choices`, converted to lower case, or "" if it is unset."""
        value = self.text(key).lower()
        if value and value not in choices:
            raise self.field_error(key, f"is {value!r}. Write one of {', '.join(choices)}")
        return value

    def number(self, key: str, highest: int) -> int | None:
        """Returns an integer field in the range 0 to `highest`, or None if it is unset."""
        value = self.get(key)
        if value is None:
            return None
        if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value <= highest:
            raise self.field_error(key, f"is {value!r:.60}. Write a whole number from 0 to {highest}")
        return int(value)

    def boolean(self, key: str) -> bool:
        """Returns a boolean field, which defaults to False."""
        if self.get(key) not in (None, True, False):
            raise self.field_error(key, f"is {self.get(key)!r:.60}. Write true or false")
        return bool(self.get(key))

    def prefix(self, key: str) -> Interface | None:
        """Returns a field that contains an address with a prefix length, or None if it is unset."""
        text = self.text(key)
        if not text:
            return None
        if text.partition("/")[2].isdecimal() and "%" not in text:
            with suppress(ValueError):
                return ip_interface(text)
        raise self.field_error(
            key, f"is {text!r}. Write an address with a length, such as 10.0.1.1/24 or fd00::/48"
        )

    def labels(self, key: str) -> dict[str, str]:
        """Returns a field that contains user labels, without those in `SYSTEM_LABELS`."""
        labels = self.pairs(key, SYSTEM_LABELS)
        if reserved := next((name for name in labels if name.startswith(OWN_LABELS)), None):
            raise self.field_error(
                key, f"has the label {reserved}. Use a name that does not begin with {OWN_LABELS}"
            )
        if len(labels) > LABELS_MAX:
            raise self.field_error(key, f"has {len(labels)} labels. Use at most {LABELS_MAX}")
        if len(encode_free_text_labels(labels)) > FREE_TEXTS_CHARACTERS_MAX:
            raise self.field_error(
                key,
                f"has over {FREE_TEXTS_CHARACTERS_MAX} characters in labels whose values are long, or have "
                "spaces or special characters. Shorten them",
            )
        return labels

    def selector(self, key: str) -> Selector:
        """Returns a field that contains a Kubernetes label selector."""
        selector = self.mapping(key).allow_only("matchLabels", "matchExpressions")
        pairs = selector.pairs("matchLabels")
        requirements = {Requirement(name, Operator.IN, (value,)) for name, value in pairs.items()}
        requirements.update(entry.requirement() for entry in selector.mappings("matchExpressions"))
        return Selector(tuple(sorted(requirements)))

    def requirement(self) -> Requirement:
        """Parses this mapping as an entry of `matchExpressions`."""
        self.allow_only("key", "operator", "values")
        operator, values = KUBERNETES_OPERATORS.get(self.text("operator")), self._list("values")
        if operator is None:
            raise self.field_error(
                "operator", f"is {self.text('operator')!r}. Write one of {', '.join(KUBERNETES_OPERATORS)}"
            )
        if problem := key_problem(self.text("key")):
            raise self.field_error("key", f"is wrong: {problem}")
        if bool(values) != (operator in {Operator.IN, Operator.NOT_IN}):
            raise self.field_error("values", "does not fit the operator. Give values with In and NotIn only")
        if not all(isinstance(value, str) for value in values):
            raise self.field_error("values", f"is {values!r:.60}. Write each value in quotes")
        return Requirement(self.text("key"), operator, tuple(sorted(set(values))))

    def pairs(self, key: str, dropped: frozenset[str] = frozenset()) -> dict[str, str]:
        """
        Returns a field that contains labels, without the keys in `dropped`.

        A value can be any printable string, because Nephio uses values such as `link prefix`.
        """
        pairs = {name: value for name, value in self.mapping(key).values.items() if name not in dropped}
        checked = {
            name: "" if isinstance(value, str) and value.isprintable() else value
            for name, value in pairs.items()
        }
        if problems := labels_problems(checked):
            raise self.field_error(
                key, f"has a wrong label: {problems[0]}. Correct it, and write values in quotes"
            )
        return {str(name): str(value) for name, value in pairs.items()}

    def _list(self, key: str) -> Sequence[Any]:
        value = self.get(key)
        if value is not None and not isinstance(value, list):
            raise self.field_error(key, f"is {value!r:.60}. Write a list")
        return value or ()
