"""
Parses and renders kubectl-style templates for `-o jsonpath=`.

A template is text with expressions in braces. An expression is a path such as `{.pool}` or `{[*].name}`, a
string such as `{" "}`, or `{range PATH}`, which repeats everything up to `{end}` for each value of the path.
"""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

import jsonpath

Path: TypeAlias = jsonpath.JSONPath | jsonpath.CompoundJSONPath

Element: TypeAlias = "str | Path | Repeated"


class Repeated(NamedTuple):
    """A loop in a template: the elements between `{range PATH}` and `{end}`."""

    path: Path
    elements: list[Element]


_QUOTED = r"""\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*'"""
_TOKEN = re.compile(rf"\{{\s*((?:{_QUOTED}|[^{{}}\"'])*?)\s*\}}|([^{{}}]+)")
"""Matches either an expression in braces (group 1) or a run of literal text (group 2)."""
_DOTTED = re.compile(r"\.((?:[^.\[\]\\\s]|\\.)*\\\.(?:[^.\[\]\\\s]|\\.)*)")
"""Matches a field whose name contains dots, each of which is escaped with a backslash."""


def parse_template(text: str) -> list[Element]:
    """
    Parses a template for `fill_template`.

    Raises:
        ValueError: the template is invalid. The message quotes the offending expression.
    """
    if "{" not in text:
        raise ValueError(f"write the path in braces: {{{text}}}")
    elements, position = _parse(text, 0, is_repeated=False)
    assert position == len(text)
    return elements


def fill_template(elements: list[Element], document: object) -> str:
    """Renders a parsed template for a JSON document. Missing fields produce no output."""
    return "".join(_fill(elements, document))


def _parse(text: str, position: int, *, is_repeated: bool) -> tuple[list[Element], int]:
    """
    Parses elements from index `position`, and returns them with the index at which parsing stopped.

    Parsing stops after the matching `{end}` if `is_repeated` is set, and otherwise at the end of the text.
    """
    elements: list[Element] = []
    while position < len(text):
        token = _TOKEN.match(text, position)
        if token is None:
            raise ValueError(f"a brace or quotation mark is missing in {text[position:]}")
        position = token.end()
        expression = token[1]
        if expression is None:
            elements.append(token[2])
        elif expression == "end" and is_repeated:
            return elements, position
        elif expression.startswith("range "):
            path = _compile_path(expression.removeprefix("range "))
            repeated, position = _parse(text, position, is_repeated=True)
            elements.append(Repeated(path, repeated))
        elif expression[:1] in {'"', "'"}:
            elements.append(_parse_string(expression))
        else:
            elements.append(_compile_path(expression))
    if is_repeated:
        raise ValueError("{end} is missing after {range}")
    return elements, position


def _parse_string(expression: str) -> str:
    try:
        return str(ast.literal_eval(expression))
    except (SyntaxError, ValueError):
        raise ValueError(f"{{{expression}}} is not a valid string") from None


def _to_bracket_notation(field: re.Match[str]) -> str:
    """Rewrites a field whose name contains dots in JSONPath's bracket notation."""
    name = re.sub(r"\\(.)", r"\1", field[1])
    return f"[{json.dumps(name)}]"


def _compile_path(expression: str) -> Path:
    """Converts a path from kubectl's dialect to standard JSONPath, and compiles it."""
    path = expression.strip().lstrip("$@")
    if path[:1] not in {".", "[", ""} or not expression:
        raise ValueError(f"{{{expression}}} is not a path. Paths begin with a dot: {{.name}}")
    path = _DOTTED.sub(_to_bracket_notation, path)
    try:
        return jsonpath.compile("$" + path.replace(".[", "[") if path != "." else "$")
    except jsonpath.JSONPathError as error:
        raise ValueError(f"{{{expression}}}: {error.args[0]}") from None


def _fill(elements: list[Element], document: object) -> Iterator[str]:
    for element in elements:
        if isinstance(element, str):
            yield element
        elif isinstance(element, Repeated):
            for value in _find_values(element.path, document):
                yield from _fill(element.elements, value)
        else:
            yield " ".join(map(_format_value, _find_values(element, document)))


def _find_values(path: Path, document: object) -> list[object]:
    if isinstance(document, dict | list):
        return list(path.findall(document))
    return [document] if str(path) == "$" else []  # the library would parse a string as JSON


def _format_value(value: object) -> str:
    if value is None:
        return ""
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True, separators=(",", ":"))
