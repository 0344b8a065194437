"""
Translates Calico selectors to Kubernetes label selectors.

A Calico selector is a boolean expression with `&&`, `||`, `!` and parentheses, whereas a Kubernetes selector
is a list of requirements that must all hold. So not every Calico selector can be translated.

Source: `libcalico-go/lib/selector` of projectcalico/calico, and "Selectors" in its documentation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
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
_NESTING_MAX = 50
"""The most parentheses and negations that may enclose a term. The limit bounds the parser's recursion."""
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
    A conjunction of expressions if `is_conjunction` is true, and otherwise a disjunction.

    An empty conjunction is always true, and an empty disjunction is always false.
    """

    is_conjunction: bool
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
    requirements = _to_requirements(parser.parse())
    if requirements is None:
        return None
    for condition in requirements:
        problems = [key_problem(condition.key), *map(value_problem, condition.values)]
        if problem := next(filter(None, problems), None):  # Calico allows arbitrary strings
            raise ValueError(problem)
    return str(Selector(tuple(sorted(set(requirements)))))


def _to_requirements(expression: _Expression) -> tuple[Requirement, ...] | None:
    """Converts an expression to requirements that must all hold. Returns None if it is never true."""
    if isinstance(expression, Requirement):
        if expression.operator in {Operator.IN, Operator.NOT_IN} and not expression.values:
            return None if expression.operator is Operator.IN else ()
        return (expression,)
    parts = [_to_requirements(part) for part in expression.parts]
    if expression.is_conjunction:
        return None if None in parts else tuple(requirement for part in parts for requirement in part or ())
    possible = [part for part in parts if part is not None]
    if not possible or () in possible:
        return () if possible else None
    return possible[0] if len(set(possible)) == 1 else (_merge_alternatives(possible),)


def _merge_alternatives(parts: Sequence[tuple[Requirement, ...]]) -> Requirement:
    """Merges alternatives into one requirement, which is possible only for values of the same label."""
    single = [part[0] for part in parts if len(part) == 1 and part[0].operator is Operator.IN]
    if len(single) < len(parts) or len({requirement.key for requirement in single}) > 1:
        raise ValueError(f"{_UNSUPPORTED} || between different conditions")
    values = {value for requirement in single for value in requirement.values}
    return Requirement(single[0].key, Operator.IN, tuple(sorted(values)))


def _negate(expression: _Expression) -> _Expression:
    if isinstance(expression, Requirement):
        return expression._replace(operator=_OPPOSITE[expression.operator])
    return _Group(not expression.is_conjunction, tuple(map(_negate, expression.parts)))


class _Parser:
    """A recursive descent parser for Calico selectors."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.position = 0
        self.nesting = 0

    def parse(self) -> _Expression:
        """Parses the entire selector. An empty selector matches everything."""
        if self.take("end") is not None:
            return _ALWAYS
        expression = self.parse_group("||")
        if self.take("end") is None:
            raise self.unexpected()
        return expression

    def parse_group(self, sign: str) -> _Expression:
        """Parses operands that are joined by `||`, or by `&&`, which binds more tightly."""
        parts = [self.parse_operand(sign)]
        while self.accept(sign):
            parts.append(self.parse_operand(sign))
        return parts[0] if len(parts) == 1 else _Group(sign == "&&", tuple(parts))

    def parse_operand(self, sign: str) -> _Expression:
        """Parses one operand of the operator `sign`."""
        return self.parse_group("&&") if sign == "||" else self.parse_term()

    def parse_term(self) -> _Expression:
        """Parses a negation, a parenthesized expression, a function call or a comparison."""
        if self.accept("!"):
            with self.nested():
                return _negate(self.parse_term())
        if self.accept("("):
            with self.nested():
                expression = self.parse_group("||")
            self.expect(")")
            return expression
        word = self.take("word")
        if word is None:
            raise self.unexpected()
        if word in {"all", "has", "global"} and self.accept("("):
            return self.parse_function(word)
        return self.parse_comparison(word)

    def parse_function(self, name: str) -> _Expression:
        if name == "global":
            raise ValueError(f"{_UNSUPPORTED} global()")
        expression: _Expression = _ALWAYS
        if name == "has":
            label = self.take("word")
            if label is None:
                raise self.unexpected()
            expression = Requirement(label, Operator.EXISTS)
        self.expect(")")
        return expression

    def parse_comparison(self, label: str) -> _Expression:
        """Parses the operator and the values that follow the label in a comparison."""
        for sign, operator in (("==", Operator.IN), ("!=", Operator.NOT_IN)):
            if self.accept(sign):
                return Requirement(label, operator, (self.parse_string(),))
        word = self.take("word")
        if word in _SUBSTRING_OPERATORS:
            raise ValueError(f"{_UNSUPPORTED} {_SUBSTRING_OPERATORS[word]!r}")
        if word == "not" and self.take("word") == "in":
            word = "notin"
        if word not in {"in", "notin"}:
            raise self.unexpected()
        self.expect("{")
        values: set[str] = set()
        while not self.accept("}"):
            values.add(self.parse_string())
            if not self.accept(","):
                self.expect("}")
                break
        return Requirement(label, Operator.IN if word == "in" else Operator.NOT_IN, tuple(sorted(values)))

    def parse_string(self) -> str:
        for quotes in ("double", "single"):
            if (value := self.take(quotes)) is not None:
                return value
        raise self.unexpected()

    @contextmanager
    def nested(self) -> Iterator[None]:
        """Enters a negation or a pair of parentheses."""
        if self.nesting == _NESTING_MAX:
            raise ValueError(f"the selector is nested more than {_NESTING_MAX} levels deep")
        self.nesting += 1
        yield
        self.nesting -= 1

    def accept(self, sign: str) -> bool:
        """Consumes the next token if it is this operator or punctuation mark, and returns whether it was."""
        token = _TOKEN.match(self.text, self.position)
        if token is None or token["sign"] != sign:
            return False
        self.position = token.end()
        return True

    def expect(self, sign: str) -> None:
        if not self.accept(sign):
            raise self.unexpected()

    def take(self, kind: str) -> str | None:
        """Consumes and returns the next token if it is of this kind, and otherwise returns None."""
        token = _TOKEN.match(self.text, self.position)
        if token is None or token[kind] is None:
            return None
        self.position = token.end()
        return token[kind]

    def unexpected(self) -> ValueError:
        return ValueError(f"character {self.position + 1} is not part of a Calico selector")
