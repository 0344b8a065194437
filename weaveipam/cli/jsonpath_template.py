"""
Templates for `-o jsonpath=`, as kubectl has them: text with expressions in braces.

An expression is a path such as `{.pool}` or `{[*].name}`, a string such as `{" "}`, or `{range PATH}`, which
repeats what follows it up to `{end}` for each value.
"""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple, TypeAlias

import jsonpath

Path: TypeAlias = jsonpath.JSONPath | jsonpath.CompoundJSONPath

Element: TypeAlias = "str | Path | Repeated"


class Repeated(NamedTuple):
    """The part between `{range PATH}` and `{end}`."""

    path: Path
    elements: list[Element]


_QUOTED = r"""\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*'"""
_TOKEN = re.compile(rf"\{{\s*((?:{_QUOTED}|[^{{}}\"'])*?)\s*\}}|([^{{}}]+)")
_DOTTED = re.compile(r"\.((?:[^.\[\]\\\s]|\\.)*\\\.(?:[^.\[\]\\\s]|\\.)*)")
"""A field whose name contains dots, which are written with a backslash."""


def parse_template(text: str) -> list[Element]:
    """
    Parses a template, to be filled by `fill_template`.

    Raises:
        ValueError: the template has an error. The message names the expression.
    """
    if "{" not in text:
        raise ValueError(f"write the path in braces: {{{text}}}")
    elements, at = _parse(text, 0, is_repeated=False)
    assert at == len(text)
    return elements


def fill_template(elements: list[Element], document: Any) -> str:
    """The text of a template for a document. Fields that are missing are empty."""
    return "".join(_fill(elements, document))


def _parse(text: str, at: int, *, is_repeated: bool) -> tuple[list[Element], int]:
    """The elements from a position to the end of the part, and where that is."""
    elements: list[Element] = []
    while at < len(text):
        token = _TOKEN.match(text, at)
        if token is None:
            raise ValueError(f"a brace or quotation mark is missing in {text[at:]}")
        at = token.end()
        expression = token[1]
        if expression is None:
            elements.append(token[2])
        elif expression == "end" and is_repeated:
            return elements, at
        elif expression.startswith("range "):
            path = _path(expression.removeprefix("range "))
            repeated, at = _parse(text, at, is_repeated=True)
            elements.append(Repeated(path, repeated))
        elif expression[:1] in {'"', "'"}:
            elements.append(_string(expression))
        else:
            elements.append(_path(expression))
    if is_repeated:
        raise ValueError("{end} is missing after {range}")
    return elements, at


def _string(expression: str) -> str:
    try:
        return str(ast.literal_eval(expression))
    except (SyntaxError, ValueError):
        raise ValueError(f"{{{expression}}} is no string") from None


def _bracketed(field: re.Match[str]) -> str:
    """A field whose name contains dots, as JSONPath writes it."""
    name = re.sub(r"\\(.)", r"\1", field[1])
    return f"[{json.dumps(name)}]"


def _path(expression: str) -> Path:
    path = expression.strip().lstrip("$@")
    if path[:1] not in {".", "[", ""} or not expression:
        raise ValueError(f"{{{expression}}} is no path. Paths begin with a dot: {{.name}}")
    path = _DOTTED.sub(_bracketed, path)
    try:
        return jsonpath.compile("$" + path.replace(".[", "[") if path != "." else "$")
    except jsonpath.JSONPathError as error:
        raise ValueError(f"{{{expression}}}: {error.args[0]}") from None


def _fill(elements: list[Element], document: Any) -> Iterator[str]:
    for element in elements:
        if isinstance(element, str):
            yield element
        elif isinstance(element, Repeated):
            for value in _values(element.path, document):
                yield from _fill(element.elements, value)
        else:
            yield " ".join(map(_text, _values(element, document)))


def _values(path: Path, document: Any) -> list[Any]:
    if isinstance(document, dict | list):
        return list(path.findall(document))
    return [document] if str(path) == "$" else []  # the library would parse a string as JSON


def _text(value: Any) -> str:
    if value is None:
        return ""
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True, separators=(",", ":"))
