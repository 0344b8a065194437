"""
Parses and renders kubectl-style templates for `-o jsonpath=`.

A template is text with expressions in braces. An expression is a path such as `{.pool}` or `{[*].name}`, a
string such as `{" "}`, or `{range PATH}`, which repeats everything up to `{end}` for each value of the path.
"""

from __future__ import annotations

import ast
import gc
import json
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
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
_PER_ENTRY = re.compile(r"\$(\[\*\]|\[\?|\.\.\['|\[')[^$]*")
"""Matches a normalized path that treats each entry of a list on its own, such as `$[*]['key']`."""
_LEADING = re.compile(r"\$\[(?:\d*:)?(?P<last>\d+)(?::\d+)?\][^$]*")
"""Matches a normalized path that reads only the start of a list, such as `$[0]['key']` or `$[:5:1]`."""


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


def fill_from_batches(elements: list[Element], batches: Iterable[Sequence[object]]) -> Iterator[str]:
    """
    Renders a parsed template for a list that arrives in batches, and yields the parts of the text.

    The output of the first path is yielded as the batches arrive. That of later paths has to wait for it.
    """
    renderers = [*map(_ListRenderer, elements)]
    first_path = next((index for index, it in enumerate(elements) if not isinstance(it, str)), len(elements))
    for batch in batches:
        for renderer in renderers:
            renderer.add(batch)
        for renderer in renderers[: first_path + 1]:
            yield from renderer.take()
        gc.collect()  # the library's matches form cycles, which would keep many batches alive
    for renderer in renderers:
        yield from renderer.finish()


class _ListRenderer:
    """Renders one top-level element for a list, and keeps only the entries that its path needs together."""

    def __init__(self, element: Element) -> None:
        self._element = element
        self._texts = [element] if isinstance(element, str) else []
        self._entries: list[object] = []
        self._separator = ""
        path = str(element.path if isinstance(element, Repeated) else element)
        self._is_per_entry = isinstance(element, str) or _PER_ENTRY.fullmatch(path) is not None
        leading = _LEADING.fullmatch(path)
        self._entries_max = int(leading["last"]) + 1 if leading else sys.maxsize

    def add(self, batch: Sequence[object]) -> None:
        if not self._is_per_entry:
            self._entries += batch[: self._entries_max - len(self._entries)]
        elif isinstance(self._element, Repeated):
            self._texts.append(fill_template([self._element], batch))
        elif not isinstance(self._element, str) and (values := _find_values(self._element, batch)):
            self._texts.append(self._separator + " ".join(map(_format_value, values)))
            self._separator = " "

    def take(self) -> list[str]:
        """Returns the text that has been rendered since the last call."""
        texts, self._texts = self._texts, []
        return texts

    def finish(self) -> list[str]:
        """Returns the remaining text, after the last batch."""
        return self.take() if self._is_per_entry else [fill_template([self._element], self._entries)]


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
