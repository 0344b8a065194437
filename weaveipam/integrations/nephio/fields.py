"""Reads the fields of a document, and refuses wrong ones with their path."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_interface
from typing import Any

from weaveipam.core.protocol.selectors import (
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
"""The beginning of the labels in which the planner stores what it needs."""
SYSTEM_LABELS = frozenset(
    f"nephio.org/{name}"
    for name in (
        *("gvk", "nsn-name", "nsn-namespace", "owner-gvk", "owner-nsn-name", "owner-nsn-namespace"),
        *("prefix-kind", "address-family", "subnet", "network-instance"),
    )
)
"""Labels that the planner sets. Clients of k8s-ipam send some of them, and they are dropped."""
LABELS_MAX = 32
"""Most labels of a user. An allocation can have twice as many, and the others name its owner."""
TEXT_CHARACTERS_MAX = 253
FREE_TEXTS_CHARACTERS_MAX = 500
"""Most characters of `free_texts`. They are stored in up to 13 labels."""
_OPERATORS = {
    "In": Operator.IN,
    "NotIn": Operator.NOT_IN,
    "Exists": Operator.EXISTS,
    "DoesNotExist": Operator.ABSENT,
}


def invalid(detail: str) -> PlanError:
    """The refusal of a wrong document."""
    return PlanError(Reason.INVALID, detail)


def free_texts(labels: Mapping[str, str]) -> str:
    """The labels whose values Kubernetes would refuse in `metadata`, as JSON. Empty if there are none."""
    texts = {name: value for name, value in labels.items() if value_problem(value)}
    return json.dumps(texts, sort_keys=True, separators=(",", ":")) if texts else ""


class DocumentFields:
    """A mapping in a document. Missing fields and `null` are empty. All methods raise PlanError."""

    def __init__(self, values: object, path: str = "") -> None:
        if values is not None and not isinstance(values, Mapping):
            what = f"The field {path}" if path else "The document"
            raise invalid(f"{what} is {values!r:.60}. Write a mapping of names to values.")
        self.values: Mapping[str, Any] = values or {}
        self._path = f"{path}." if path else ""

    def wrong(self, key: str, problem: str) -> PlanError:
        """The refusal of a field. `problem` continues a sentence that begins with the field's name."""
        return invalid(f"The field {self._path}{key} {problem}.")

    def only(self, *known: str) -> DocumentFields:
        """Refuses other keys than these, and returns the mapping."""
        for key in self.values:
            if key not in known:
                shown = str(key)[:60]
                advice = did_you_mean(shown, known) or f" Use one of {', '.join(known)}."
                raise invalid(f"The field {self._path}{shown} is unknown.{advice}")
        return self

    def get(self, key: str) -> Any:
        """The value, unchecked."""
        return self.values.get(key)

    def part(self, key: str) -> DocumentFields:
        """A mapping."""
        return DocumentFields(self.get(key), self._path + key)

    def parts(self, key: str) -> list[DocumentFields]:
        """A list of mappings."""
        return [DocumentFields(entry, f"{self._path}{key}[{at}]") for at, entry in enumerate(self._list(key))]

    def text(self, key: str) -> str:
        """A text, without spaces around it."""
        value = self.get(key)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise self.wrong(key, f"is {value!r:.60}. Write a text, in quotes")
        if len(value) > TEXT_CHARACTERS_MAX or not (value.isascii() and value.strip().isprintable()):
            raise self.wrong(key, f"is {value!r:.60}. Write up to {TEXT_CHARACTERS_MAX} characters of ASCII")
        return value.strip()

    def choice(self, key: str, choices: Sequence[str]) -> str:
        """One of some words in lower case, or nothing."""
        value = self.text(key).lower()
        if value and value not in choices:
            raise self.wrong(key, f"is {value!r}. Write one of {', '.join(choices)}")
        return value

    def number(self, key: str, highest: int) -> int | None:
        """A whole number from 0."""
        value = self.get(key)
        if value is None:
            return None
        if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value <= highest:
            raise self.wrong(key, f"is {value!r:.60}. Write a whole number from 0 to {highest}")
        return int(value)

    def switch(self, key: str) -> bool:
        """True or false."""
        if self.get(key) not in (None, True, False):
            raise self.wrong(key, f"is {self.get(key)!r:.60}. Write true or false")
        return bool(self.get(key))

    def prefix(self, key: str) -> Interface | None:
        """An address with a prefix length."""
        text = self.text(key)
        if not text:
            return None
        if text.partition("/")[2].isdecimal() and "%" not in text:
            with suppress(ValueError):
                return ip_interface(text)
        raise self.wrong(
            key, f"is {text!r}. Write an address with a length, such as 10.0.1.1/24 or fd00::/48"
        )

    def labels(self, key: str) -> dict[str, str]:
        """The labels of a user."""
        labels = self.pairs(key, SYSTEM_LABELS)
        if own := next((name for name in labels if name.startswith(OWN_LABELS)), None):
            raise self.wrong(key, f"has the label {own}. Use a name that does not begin with {OWN_LABELS}")
        if len(labels) > LABELS_MAX:
            raise self.wrong(key, f"has {len(labels)} labels. Use at most {LABELS_MAX}")
        if len(free_texts(labels)) > FREE_TEXTS_CHARACTERS_MAX:
            raise self.wrong(
                key,
                f"has over {FREE_TEXTS_CHARACTERS_MAX} characters in labels whose values are long, or have "
                "spaces or other signs. Shorten them",
            )
        return labels

    def selector(self, key: str) -> Selector:
        """A label selector of Kubernetes."""
        selector = self.part(key).only("matchLabels", "matchExpressions")
        pairs = selector.pairs("matchLabels")
        found = {Requirement(name, Operator.IN, (value,)) for name, value in pairs.items()}
        found.update(entry.requirement() for entry in selector.parts("matchExpressions"))
        return Selector(tuple(sorted(found)))

    def requirement(self) -> Requirement:
        """This mapping as an entry of `matchExpressions`."""
        self.only("key", "operator", "values")
        operator, values = _OPERATORS.get(self.text("operator")), self._list("values")
        if operator is None:
            raise self.wrong(
                "operator", f"is {self.text('operator')!r}. Write one of {', '.join(_OPERATORS)}"
            )
        if problem := key_problem(self.text("key")):
            raise self.wrong("key", f"is wrong: {problem}")
        if bool(values) != (operator in {Operator.IN, Operator.NOT_IN}):
            raise self.wrong("values", "does not fit the operator. Give values with In and NotIn only")
        if not all(isinstance(value, str) for value in values):
            raise self.wrong("values", f"is {values!r:.60}. Write each value in quotes")
        return Requirement(self.text("key"), operator, tuple(sorted(set(values))))

    def pairs(self, key: str, dropped: frozenset[str] = frozenset()) -> dict[str, str]:
        """Labels, without those in `dropped`. A value can be any text: Nephio writes `link prefix`."""
        pairs = {name: value for name, value in self.part(key).values.items() if name not in dropped}
        checked = {
            name: "" if isinstance(value, str) and value.isprintable() else value
            for name, value in pairs.items()
        }
        if problems := labels_problems(checked):
            raise self.wrong(key, f"has a wrong label: {problems[0]}. Correct it, and write values in quotes")
        return {str(name): str(value) for name, value in pairs.items()}

    def _list(self, key: str) -> Sequence[Any]:
        value = self.get(key)
        if value is not None and not isinstance(value, list):
            raise self.wrong(key, f"is {value!r:.60}. Write a list")
        return value or ()
