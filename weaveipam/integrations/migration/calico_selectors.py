"""
Translates Calico selectors to Kubernetes label selectors.

A Calico selector is a boolean expression with `&&`, `||`, `!` and parentheses, whereas a Kubernetes selector
is a list of requirements that must all hold. So not every Calico selector can be translated.

Source: `libcalico-go/lib/selector` of projectcalico/calico, and "Selectors" in its documentation.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from weaveipam.core.protocol.selectors import Operator, Requirement, Selector, key_problem, value_problem

_TOKEN = re.compile(
    r"""\s*(?: (?P<sign>&&|\|\||==|!=|[!(){},]) | "(?P<double>[^"]*)" | '(?P<single>[^']*)'
             | (?P<word>[\w./-]+) | (?P<end>\Z) )""",
    re.ASCII | re.VERBOSE,
)
_SUBSTRING_OPERATORS = {
    "contains": "contains",
    **dict.fromkeys(("starts", "startswith"), "starts with"),
    **dict.fromkeys(("ends", "endswith"), "ends with"),
}
"""Maps the keywords of Calico's substring operators to their names in error messages."""
_UNSUPPORTED = "Kubernetes selectors do not support"
_OPPOSITE = {
    Operator.IN: Operator.NOT_IN,
    Operator.NOT_IN: Operator.IN,
    Operator.EXISTS: Operator.ABSENT,
    Operator.ABSENT: Operator.EXISTS,
}


@dataclass(frozen=True, slots=True)
class _Group:
    """
    A conjunction of expressions if `every` is true, and otherwise a disjunction.

    An empty conjunction is always true, and an empty disjunction is always false.
    """

    every: bool
    parts: tuple[_Expression, ...] = ()


_Expression = Requirement | _Group
_ALWAYS, _NEVER = _Group(True), _Group(False)


def translate(text: str) -> str | None:
    """
    Returns the equivalent of a Calico selector, in the syntax of `kubectl -l`.

    The result is empty if the selector matches everything, and None if it matches nothing.

    >>> translate("zone in {'a', 'b'} && !has(gpu)")
    '!gpu,zone in (a,b)'

    Raises:
        ValueError: the selector is invalid, or has no Kubernetes equivalent. The message gives the reason.
    """
    parser = _Parser(text)
    found = _to_requirements(parser.parse())
    if found is None:
        return None
    for condition in found:
        problems = [key_problem(condition.key), *map(value_problem, condition.values)]
        if problem := next(filter(None, problems), None):  # Calico allows arbitrary strings
            raise ValueError(problem)
    return str(Selector(tuple(sorted(set(found)))))


def _to_requirements(expression: _Expression) -> tuple[Requirement, ...] | None:
    """Converts an expression to requirements that must all hold. Returns None if it is never true."""
    if isinstance(expression, Requirement):
        if expression.operator in {Operator.IN, Operator.NOT_IN} and not expression.values:
            return None if expression.operator is Operator.IN else ()
        return (expression,)
    parts = [_to_requirements(part) for part in expression.parts]
    if expression.every:
        return None if None in parts else tuple(found for part in parts for found in part or ())
    possible = [part for part in parts if part is not None]
    if not possible or () in possible:
        return () if possible else None
    return possible[0] if len(set(possible)) == 1 else (_merge_alternatives(possible),)


def _merge_alternatives(parts: Sequence[tuple[Requirement, ...]]) -> Requirement:
    """Merges alternatives into one requirement, which is possible only for values of the same label."""
    single = [part[0] for part in parts if len(part) == 1 and part[0].operator is Operator.IN]
    if len(single) < len(parts) or len({found.key for found in single}) > 1:
        raise ValueError(f"{_UNSUPPORTED} || between different conditions")
    values = {value for found in single for value in found.values}
    return Requirement(single[0].key, Operator.IN, tuple(sorted(values)))


def _negate(expression: _Expression) -> _Expression:
    if isinstance(expression, Requirement):
        return expression._replace(operator=_OPPOSITE[expression.operator])
    return _Group(not expression.every, tuple(map(_negate, expression.parts)))


class _Parser:
    """A recursive descent parser for Calico selectors."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0

    def parse(self) -> _Expression:
        """Parses the entire selector. An empty selector matches everything."""
        if self.take("end") is not None:
            return _ALWAYS
        found = self.group("||")
        if self.take("end") is None:
            raise self.unexpected()
        return found

    def group(self, sign: str) -> _Expression:
        """Parses operands that are joined by `||`, or by `&&`, which binds more tightly."""
        parts = [self.part(sign)]
        while self.sign(sign):
            parts.append(self.part(sign))
        return parts[0] if len(parts) == 1 else _Group(sign == "&&", tuple(parts))

    def part(self, sign: str) -> _Expression:
        """Parses one operand of the operator `sign`."""
        return self.group("&&") if sign == "||" else self.single()

    def single(self) -> _Expression:
        """Parses a negation, a parenthesized expression, a function call or a comparison."""
        if self.sign("!"):
            return _negate(self.single())
        if self.sign("("):
            found = self.group("||")
            self.expect(")")
            return found
        word = self.take("word")
        if word is None:
            raise self.unexpected()
        if word in {"all", "has", "global"} and self.sign("("):
            return self.function(word)
        return self.comparison(word)

    def function(self, name: str) -> _Expression:
        if name == "global":
            raise ValueError(f"{_UNSUPPORTED} global()")
        found: _Expression = _ALWAYS
        if name == "has":
            label = self.take("word")
            if label is None:
                raise self.unexpected()
            found = Requirement(label, Operator.EXISTS)
        self.expect(")")
        return found

    def comparison(self, label: str) -> _Expression:
        """Parses the operator and the values that follow the label in a comparison."""
        for sign, operator in (("==", Operator.IN), ("!=", Operator.NOT_IN)):
            if self.sign(sign):
                return Requirement(label, operator, (self.string(),))
        word = self.take("word")
        if word in _SUBSTRING_OPERATORS:
            raise ValueError(f"{_UNSUPPORTED} {_SUBSTRING_OPERATORS[word]!r}")
        if word == "not" and self.take("word") == "in":
            word = "notin"
        if word not in {"in", "notin"}:
            raise self.unexpected()
        self.expect("{")
        values: set[str] = set()
        while not self.sign("}"):
            values.add(self.string())
            if not self.sign(","):
                self.expect("}")
                break
        return Requirement(label, Operator.IN if word == "in" else Operator.NOT_IN, tuple(sorted(values)))

    def string(self) -> str:
        for quotes in ("double", "single"):
            if (found := self.take(quotes)) is not None:
                return found
        raise self.unexpected()

    def sign(self, sign: str) -> bool:
        """Consumes the next token if it is this operator or punctuation mark, and returns whether it was."""
        found = _TOKEN.match(self.text, self.at)
        if found is None or found["sign"] != sign:
            return False
        self.at = found.end()
        return True

    def expect(self, sign: str) -> None:
        if not self.sign(sign):
            raise self.unexpected()

    def take(self, kind: str) -> str | None:
        """Consumes and returns the next token if it is of this kind, and otherwise returns None."""
        found = _TOKEN.match(self.text, self.at)
        if found is None or found[kind] is None:
            return None
        self.at = found.end()
        return found[kind]

    def unexpected(self) -> ValueError:
        return ValueError(f"character {self.at + 1} is not part of a Calico selector")
