"""
Changes values in YAML and JSON, and leaves every other character as it is.

New lines get the indentation and the line ends of the lines around them. Each result is read again, and
compared with what it should mean.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from weaveipam.integrations.nephio.fill.tree import BREAK, MERGE, TextError, TextNode, merged, parse

_PLAIN = re.compile(r"[A-Za-z0-9][\w ./:-]*(?<![ :])", re.ASCII)
_SPECIAL = re.compile(r"(?i:y|n|yes|no|on|off|true|false|null|0[xob].*|[\d_:e-]*\.?[\d_e-]*)|.*: .*")
"""Texts that some reader of YAML takes for something else."""
_COMMENT = re.compile(r"(?:\r\n|\r|\n)( *)#[^\r\n]*")


class _Edit(NamedTuple):
    start: int
    end: int
    text: str


def with_statuses(text: str, documents: Sequence[TextNode], statuses: Mapping[TextNode, Any]) -> str:
    """
    The text in which some mappings have another `status`.

    Args:
        text: YAML or JSON.
        documents: The result of `parse` for it.
        statuses: The new status of each mapping. An empty one is removed.

    Raises:
        TextError: other values would change too, because they are aliases of what changes.
    """
    edits: list[_Edit] = []
    for node, status in statuses.items():
        wanted = _with_status(node.value, status)
        edits += _Splicer(text, node).entries(node, wanted, ["status"])
    if not edits:
        return text
    pieces, done = [], 0
    for edit in sorted(edits, key=lambda edit: (edit.start, edit.end)):
        pieces += [text[done : edit.start], edit.text]
        done = max(done, edit.end)
    result = "".join([*pieces, text[done:]])
    _verify(result, documents, statuses)
    return result


def _with_status(mapping: dict[str, Any], status: Any) -> dict[str, Any]:
    return {key: value for key, value in mapping.items() if key != "status"} | (
        {"status": status} if status else {}
    )


def _verify(result: str, documents: Sequence[TextNode], statuses: Mapping[TextNode, Any]) -> None:
    def expected(node: TextNode) -> Any:
        if node in statuses:
            return _with_status(node.value, statuses[node])
        if node.form == "mapping":
            return merged({name: expected(value) for name, (_, value) in node.entries.items()})
        return [expected(item) for item in node.items] if node.form == "sequence" else node.value

    try:
        found = [document.value for document in parse(result)]
    except TextError:
        found = []
    wanted = [expected(document) for document in documents]
    if found != wanted:
        pairs = zip(documents, found, wanted, strict=False)
        first = next(iter(statuses))
        raise TextError(
            next((document.line for document, got, want in pairs if got != want), first.line),
            "the status cannot be written without changing other values. "
            "If anchors and aliases share it, give each resource a status of its own",
        )


class _Splicer:
    """Finds the edits for one resource, in its style."""

    def __init__(self, text: str, resource: TextNode) -> None:
        self._text = text
        found = BREAK.search(text, resource.start) or BREAK.search(text)
        self._break = found[0] if found and found[0][0] in "\r\n" else "\n"
        first, _ = next(iter(resource.entries.values()))
        self._json = bool(resource.style) and first.style == '"'
        self._step = "  "
        for key, value in resource.entries.values():
            inner = next(iter(value.entries.values()), (key,))[0]
            if inner.line > key.line and inner.column > key.column:
                self._step = self._indentation(inner)[key.column :]
                break

    def entries(self, node: TextNode, wanted: dict[str, Any], names: Sequence[str]) -> Iterator[_Edit]:
        """Edits that add, change or remove these keys of a mapping."""
        gone = [name for name in names if name in node.entries and name not in wanted]
        for name in gone:
            yield self._removal(node, name, gone)
        for name in names:
            if name in wanted and name in node.entries:
                yield from self._change(*node.entries[name], wanted[name], flow=bool(node.style))
        if added := {name: wanted[name] for name in names if name in wanted and name not in node.entries}:
            yield self._addition(node, added)

    def _change(self, key: TextNode, node: TextNode, wanted: Any, *, flow: bool) -> Iterator[_Edit]:
        """Edits that give a value another meaning. For an item of a list, `key` is the item itself."""
        if node.form != "alias" and node.value == wanted and MERGE not in node.entries:
            return
        if isinstance(wanted, dict) and wanted.keys() & node.entries.keys():
            yield from self.entries(node, wanted, list(dict.fromkeys([*node.entries, *wanted])))
        elif isinstance(wanted, list) and 0 < len(node.items) <= len(wanted):
            for item, value in zip(node.items, wanted, strict=False):
                yield from self._change(item, item, value, flow=flow or bool(node.style))
            if len(wanted) > len(node.items):
                yield self._addition(node, wanted[len(node.items) :])
        else:
            yield from self._replacement(key, node, wanted, flow=flow)

    def _replacement(self, key: TextNode, node: TextNode, wanted: Any, *, flow: bool) -> Iterator[_Edit]:
        anchor = f"&{node.anchor} " if node.anchor else ""
        if flow or key is node or not wanted or not isinstance(wanted, dict | list):
            written = self._flow(wanted, self._indentation(key) if self._begins_line(key) else None)
            if isinstance(wanted, str) and not flow:
                written = _scalar(wanted, node.style)
            # An empty value lacks the space behind the colon, and a list can be indented like its key.
            gap = (
                self._step
                if node.column == key.column and node is not key
                else " " * (node.start == node.end)
            )
            yield _Edit(node.start, node.end, gap + anchor + written)
            return
        # A comment behind the key stays on the line of the key.
        start = self._text.index(":", key.end) + 1 if node.line == key.line else self._line_end(key.end)
        yield _Edit(start, node.end, f" {anchor}".rstrip() if node.line == key.line else "")
        end = self._line_end(node.end)
        yield _Edit(end, end, self._lines(wanted, " " * key.column + self._step))

    def _addition(self, node: TextNode, added: dict[str, Any] | list[Any]) -> _Edit:
        """The edit that puts more entries or items behind those of a collection."""
        pairs = list(node.entries.values()) or [(item, item) for item in node.items]
        key, last = pairs[-1]
        if node.style:
            indentation = self._indentation(key) if self._begins_line(key) else None
            gap = " " if indentation is None else self._break + indentation
            return _Edit(last.end, last.end, "".join(f",{gap}{e}" for e in self._parts(added, indentation)))
        column = key.column
        if node.items:
            column = self._text.rindex("-", 0, key.start)
            column -= self._line_start(column)
        end = self._line_end(node.end)
        while (comment := _COMMENT.match(self._text, end)) and len(comment[1]) > column:
            end = comment.end()  # it belongs to the value before
        if end == len(self._text) and _ends_in_block(last) and node.entries:
            # A line break behind this text would become a part of it.
            lines = self._lines(added, " " * column).lstrip()
            return _Edit(key.start, key.start, lines + self._break + " " * column)
        return _Edit(end, end, self._lines(added, " " * column))

    def _removal(self, node: TextNode, name: str, gone: Sequence[str]) -> _Edit:
        key, value = node.entries[name]
        if not node.style and self._begins_line(key) and key.line > 1:
            start = self._line_start(key.start)
            start -= 2 if self._text.endswith("\r\n", 0, start) else 1
            return _Edit(start, self._line_end(value.end), "")
        names = list(node.entries)
        place = names.index(name)
        if node.style and set(names[:place]) - set(gone):
            return _Edit(node.entries[names[place - 1]][1].end, value.end, "")
        return _Edit(key.start, node.entries[names[place + 1]][0].start, "")

    def _lines(self, value: dict[str, Any] | list[Any], indentation: str) -> str:
        """A collection in block style. Each line has its line break before it."""
        start = self._break + indentation
        if isinstance(value, list):
            return "".join(f"{start}-{self._below(item, indentation + '  ', item=True)}" for item in value)
        return "".join(
            f"{start}{_scalar(name)}:{self._below(inner, indentation + self._step)}"
            for name, inner in value.items()
        )

    def _below(self, value: Any, indentation: str, *, item: bool = False) -> str:
        if value and isinstance(value, dict | list):
            lines = self._lines(value, indentation)
            return f" {lines.lstrip()}" if item else lines
        return " " + (_scalar(value) if isinstance(value, str) else json.dumps(value))

    def _flow(self, value: Any, indentation: str | None) -> str:
        """A value with brackets: on one line, or on several if its first line has this indentation."""
        if not value or not isinstance(value, dict | list):
            return json.dumps(value)
        opening, closing = "{}" if isinstance(value, dict) else "[]"
        if indentation is None:
            return opening + ", ".join(self._parts(value, None)) + closing
        inner = indentation + self._step
        lines = ",".join(self._break + inner + part for part in self._parts(value, inner))
        return opening + lines + self._break + indentation + closing

    def _parts(self, value: dict[str, Any] | list[Any], indentation: str | None) -> list[str]:
        if isinstance(value, list):
            return [self._flow(item, indentation) for item in value]
        quote = '"' if self._json else ""
        return [f"{_scalar(name, quote)}: {self._flow(inner, indentation)}" for name, inner in value.items()]

    def _line_start(self, offset: int) -> int:
        start = self._text.rfind("\n", 0, offset) + 1
        return max(start, self._text.rfind("\r", start, offset) + 1)

    def _line_end(self, offset: int) -> int:
        found = BREAK.search(self._text, offset)
        return found.start() if found else len(self._text)

    def _indentation(self, node: TextNode) -> str:
        return re.sub(r"\S", " ", self._text[node.start - node.column : node.start])

    def _begins_line(self, node: TextNode) -> bool:
        return not self._text[node.start - node.column : node.start].strip()


def _ends_in_block(node: TextNode) -> bool:
    children = node.items or [value for _, value in node.entries.values()]
    return _ends_in_block(children[-1]) if children and not node.style else node.style in {"|", ">"}


def _scalar(text: str, quote: str = "") -> str:
    """A text in YAML: with this quote if that is possible, and without one if that is safe."""
    if quote == "'" and text.isprintable():
        return "'" + text.replace("'", "''") + "'"
    if quote != '"' and _PLAIN.fullmatch(text) and not _SPECIAL.fullmatch(text):
        return text
    return json.dumps(text)
