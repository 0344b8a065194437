"""
Parses and evaluates Kubernetes label selectors, in the syntax of `kubectl -l`.

Each selector has one canonical form. For example, `a==b`, `a=b` and `a in (b)` all become `a=b`.

The rules follow pkg/labels and pkg/util/validation in k8s.io/apimachinery, and "Labels and Selectors" in the
Kubernetes documentation. There is one difference: here a missing entry in a set, between two commas or after
the last one, is always the empty value, whereas the Kubernetes parser sometimes rejects it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple

NAME_CHARACTERS_MAX = 63
"""The maximum length of a label value, and of a label key without its prefix."""

PREFIX_CHARACTERS_MAX = 253
"""The maximum length of a label key's prefix, which is a DNS subdomain."""

_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?")
_SUBDOMAIN = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
_INTEGER = re.compile(r"[+-]?[0-9]{1,63}")
_INTEGER_MAX = (1 << 63) - 1
_EXPECTED_NAME = (
    f"expected 1 to {NAME_CHARACTERS_MAX} letters, digits, '-', '_' and '.',"
    " beginning and ending with a letter or digit"
)

_TOKEN = re.compile(r"[ \t\r\n]*(==|!=|[=!<>(),]|[^ \t\r\n=!<>(),]+|\Z)")
_SYMBOLS = frozenset(("", "==", "!=", *"=!<>(),"))


class Operator(IntEnum):
    """How a requirement compares a label's value."""

    IN = 1
    """The label exists and has one of the values."""
    NOT_IN = 2
    """The label does not exist, or has none of the values."""
    EXISTS = 3
    ABSENT = 4
    GREATER = 5
    """The label exists and is a 64-bit integer greater than the value."""
    LESS = 6


KUBERNETES_OPERATORS = {
    "In": Operator.IN,
    "NotIn": Operator.NOT_IN,
    "Exists": Operator.EXISTS,
    "DoesNotExist": Operator.ABSENT,
}
"""The operators of `matchExpressions`, by name."""
_BINARY = {
    "=": Operator.IN,
    "==": Operator.IN,
    "in": Operator.IN,
    "!=": Operator.NOT_IN,
    "notin": Operator.NOT_IN,
    ">": Operator.GREATER,
    "<": Operator.LESS,
}
_NUMERIC_OPERATORS = (Operator.GREATER, Operator.LESS)


class Requirement(NamedTuple):
    """A condition on one label."""

    key: str
    operator: Operator
    values: tuple[str, ...] = ()
    """
    The operands, sorted and without duplicates.

    `IN` and `NOT_IN` have one or more, and `GREATER` and `LESS` have a single integer.
    """

    def __str__(self) -> str:
        if self.operator is Operator.EXISTS:
            return self.key
        if self.operator is Operator.ABSENT:
            return f"!{self.key}"
        if self.operator in _NUMERIC_OPERATORS:
            return f"{self.key}{'>' if self.operator is Operator.GREATER else '<'}{self.values[0]}"
        inside = self.operator is Operator.IN
        if len(self.values) == 1:
            return f"{self.key}{'=' if inside else '!='}{self.values[0]}"
        return f"{self.key} {'in' if inside else 'notin'} ({','.join(self.values)})"

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Returns whether the labels satisfy this requirement."""
        value = labels.get(self.key)
        if self.operator is Operator.EXISTS:
            return value is not None
        if self.operator is Operator.ABSENT:
            return value is None
        if self.operator is Operator.IN:
            return value in self.values
        if self.operator is Operator.NOT_IN:
            return value not in self.values
        number, bound = _parse_integer(value or ""), int(self.values[0])
        if number is None:
            return False
        return number > bound if self.operator is Operator.GREATER else number < bound


@dataclass(frozen=True, slots=True)
class Selector:
    """
    A set of requirements that labels must all satisfy. An empty selector matches everything.

    `str()` returns the canonical form, which `parse_selector` can read.
    """

    requirements: tuple[Requirement, ...] = ()
    """Sorted, without duplicates."""

    def __str__(self) -> str:
        return ",".join(str(requirement) for requirement in self.requirements)

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Returns whether the labels satisfy all requirements."""
        return all(requirement.matches(labels) for requirement in self.requirements)


def key_problem(key: str) -> str | None:
    """Returns why `key` is not a valid label key (`[PREFIX/]NAME`), or None if it is valid."""
    prefix, slash, name = key.rpartition("/")
    if len(name) > NAME_CHARACTERS_MAX or not _NAME.fullmatch(name):
        where = f" after the slash of {key!r}" if slash else ""
        return f"{name!r}{where} is not a valid label name: {_EXPECTED_NAME}"
    if slash and (len(prefix) > PREFIX_CHARACTERS_MAX or not _SUBDOMAIN.fullmatch(prefix)):
        return (
            f"{prefix!r} before the slash of {key!r} is not a DNS subdomain: expected at most "
            f"{PREFIX_CHARACTERS_MAX} lower-case letters, digits, '-' and '.', such as example.com"
        )
    return None


def value_problem(value: str) -> str | None:
    """Returns why `value` is not a valid label value, or None if it is valid."""
    if not value or (len(value) <= NAME_CHARACTERS_MAX and _NAME.fullmatch(value)):
        return None
    return f"{value!r} is not a valid label value: {_EXPECTED_NAME}, or nothing"


def labels_problems(labels: Mapping[Any, Any]) -> list[str]:
    """Returns an error message for each invalid key or value in `labels`."""
    problems: list[str] = []
    for key, value in labels.items():
        key_error = key_problem(key) if isinstance(key, str) else _not_a_string(key)
        value_error = value_problem(value) if isinstance(value, str) else _not_a_string(value)
        if key_error:
            problems.append(key_error)
        if value_error:
            problems.append(f"{key}: {value_error}")
    return problems


def parse_selector(text: str) -> Selector:
    """
    Parses a label selector in the same way as `kubectl -l`.

    >>> str(parse_selector("tier notin (cache, db), env == prod, !old"))
    'env=prod,!old,tier notin (cache,db)'

    Raises:
        ValueError: The selector is invalid. The message gives the position (from 1) and what was expected
            there.
    """
    return Selector(tuple(sorted(set(_Parser(text).requirements()))))


class _Parser:
    """A recursive descent parser. Each token is an offset and a text, and an empty text marks the end."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens = [(match.start(1), match[1]) for match in _TOKEN.finditer(text)]
        self.index = 0

    def requirements(self) -> list[Requirement]:
        requirements: list[Requirement] = []
        if not self.peek():
            return requirements
        while True:
            requirements.append(self.requirement())
            if not self.peek():
                return requirements
            self.expect(",", "',' before the next requirement, or the end")

    def requirement(self) -> Requirement:
        absent = self.peek() == "!"
        if absent:
            self.take()
        key = self.word("a label key" if absent else "a label key, optionally preceded by '!'", key_problem)
        if absent or self.peek() in ("", ","):
            return Requirement(key, Operator.ABSENT if absent else Operator.EXISTS)
        return self.comparison(key)

    def comparison(self, key: str) -> Requirement:
        """Parses the operator and the values that follow a requirement's key."""
        sign = self.peek()
        if sign not in _BINARY:
            raise self.unexpected(
                "'=', '==', '!=', '>', '<', 'in' or 'notin', or ',' before the next requirement"
            )
        self.take()
        at = self.index
        values = self.value_set() if sign in ("in", "notin") else [self.value(sign)]
        operator = _BINARY[sign]
        if operator in _NUMERIC_OPERATORS:
            number = _parse_integer(values[0])
            if number is None:
                raise self.error(f"{values[0]!r} is not a 64-bit integer", at)
            values = [str(number)]
        return Requirement(key, operator, tuple(sorted(set(values))))

    def value(self, sign: str) -> str:
        """Parses the value after an operator. It may be empty, except after `<` and `>`."""
        if sign in ("<", ">"):
            return self.word(f"an integer after {sign!r}")
        return "" if self.peek() in ("", ",") else self.word(f"a value after {sign!r}")

    def value_set(self) -> list[str]:
        """Parses a set of values in parentheses. A missing entry is the empty value."""
        self.expect("(", "'(' and values")
        values: list[str] = []
        while True:
            values.append("" if self.peek() in (",", ")") else self.word("a value or ')'"))
            if self.peek() == ")":
                self.take()
                return values
            self.expect(",", "',' or ')'")

    def word(self, expected: str, problem_of: Callable[[str], str | None] = value_problem) -> str:
        if self.peek() in _SYMBOLS:
            raise self.unexpected(expected)
        if problem := problem_of(self.peek()):
            raise self.error(problem)
        return self.take()

    def expect(self, token: str, expected: str) -> None:
        if self.peek() != token:
            raise self.unexpected(expected)
        self.take()

    def peek(self) -> str:
        return self.tokens[self.index][1]

    def take(self) -> str:
        self.index += 1
        return self.tokens[self.index - 1][1]

    def unexpected(self, expected: str) -> ValueError:
        """Returns the error for an unexpected next token."""
        return self.error(f"found {repr(self.peek()) if self.peek() else 'the end'}, expected {expected}")

    def error(self, problem: str, index: int | None = None) -> ValueError:
        """Returns an error that points to the token at `index`, which defaults to the next token."""
        at = self.tokens[self.index if index is None else index][0]
        return ValueError(f"character {at + 1} of selector {self.text!r}: {problem}")


def _not_a_string(value: object) -> str:
    return f"expected a text, not {value!r}"


def _parse_integer(text: str) -> int | None:
    """Parses a 64-bit integer like Go's `strconv.ParseInt`. Returns None if the text is not one."""
    if not _INTEGER.fullmatch(text):
        return None
    number = int(text)
    return number if -_INTEGER_MAX - 1 <= number <= _INTEGER_MAX else None
