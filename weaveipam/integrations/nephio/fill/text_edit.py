"""
Edits the `status` of resources in YAML or JSON text, and preserves every other character.

Re-serializing a document would lose its comments and formatting, so this module splices changes into the
original text. New lines use the indentation and line endings of their surroundings. As a safeguard, the
result is parsed again and compared with the intended values.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from weaveipam.integrations.nephio.fill.tree import BREAK, MERGE, TextError, TextNode, expand_merge_key, parse

_PLAIN = re.compile(r"[A-Za-z0-9][\w ./:-]*(?<![ :])", re.ASCII)
_SPECIAL = re.compile(r"(?i:y|n|yes|no|on|off|true|false|null|0[xob].*|[\d_:e-]*\.?[\d_e-]*)|.*: .*")
"""Matches strings that some YAML parsers would read as another type unless they are quoted."""
_COMMENT = re.compile(r"(?:\r\n|\r|\n)( *)#[^\r\n]*")


class _Edit(NamedTuple):
    """A replacement for the characters from `start` up to `end`."""

    start: int
    end: int
    text: str


def with_statuses(text: str, documents: Sequence[TextNode], statuses: Mapping[TextNode, Any]) -> str:
    """
    Returns the text with the `status` of the given mappings replaced.

    Args:
        text: YAML or JSON.
        documents: The result of `parse(text)`.
        statuses: The new status for each mapping. An empty status removes the key.

    Raises:
        TextError: other values would change too, because they are aliases of a changed value.
    """
    edits: list[_Edit] = []
    for node, status in statuses.items():
        desired = _with_status(node.value, status)
        edits += _Splicer(text, node).entries(node, desired, ["status"])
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
    """Raises TextError unless the edited text parses to the original values with the new statuses."""

    def expected(node: TextNode) -> Any:
        if node in statuses:
            return _with_status(node.value, statuses[node])
        if node.form == "mapping":
            return expand_merge_key({name: expected(value) for name, (_, value) in node.entries.items()})
        return [expected(item) for item in node.items] if node.form == "sequence" else node.value

    try:
        actual = [document.value for document in parse(result)]
    except TextError:
        actual = []
    desired = [expected(document) for document in documents]
    if actual != desired:
        pairs = zip(documents, actual, desired, strict=False)
        first = next(iter(statuses))
        raise TextError(
            next((document.line for document, got, want in pairs if got != want), first.line),
            "the status cannot be written without changing other values. "
            "If anchors and aliases share it, give each resource a status of its own",
        )


class _Splicer:
    """Computes the text edits for one resource, imitating its indentation, line endings and quoting."""

    def __init__(self, text: str, resource: TextNode) -> None:
        self._text = text
        line_break = BREAK.search(text, resource.start) or BREAK.search(text)
        self._newline = line_break[0] if line_break and line_break[0][0] in "\r\n" else "\n"
        first, _ = next(iter(resource.entries.values()))
        self._is_json = bool(resource.style) and first.style == '"'
        # Take the indentation step from the first nested mapping that starts on its own line.
        self._indent_step = "  "
        for key, value in resource.entries.values():
            inner = next(iter(value.entries.values()), (key,))[0]
            if inner.line > key.line and inner.column > key.column:
                self._indent_step = self._indentation(inner)[key.column :]
                break

    def entries(self, node: TextNode, desired: dict[str, Any], names: Sequence[str]) -> Iterator[_Edit]:
        """Yields the edits that add, change or remove the keys `names`, to make a mapping match `desired`."""
        removed = [name for name in names if name in node.entries and name not in desired]
        for name in removed:
            yield self._removal(node, name, removed)
        for name in names:
            if name in desired and name in node.entries:
                yield from self._change(*node.entries[name], desired[name], flow=bool(node.style))
        if added := {name: desired[name] for name in names if name in desired and name not in node.entries}:
            yield self._addition(node, added)

    def _change(self, key: TextNode, node: TextNode, desired: Any, *, flow: bool) -> Iterator[_Edit]:
        """Yields the edits that change a node's value to `desired`. For a list item, `key` is the item."""
        if node.form != "alias" and node.value == desired and MERGE not in node.entries:
            return
        if isinstance(desired, dict) and desired.keys() & node.entries.keys():
            yield from self.entries(node, desired, list(dict.fromkeys([*node.entries, *desired])))
        elif isinstance(desired, list) and 0 < len(node.items) <= len(desired):
            for item, value in zip(node.items, desired, strict=False):
                yield from self._change(item, item, value, flow=flow or bool(node.style))
            if len(desired) > len(node.items):
                yield self._addition(node, desired[len(node.items) :])
        else:
            yield from self._replacement(key, node, desired, flow=flow)

    def _replacement(self, key: TextNode, node: TextNode, desired: Any, *, flow: bool) -> Iterator[_Edit]:
        """Yields the edits that replace a node as a whole, keeping its anchor."""
        anchor = f"&{node.anchor} " if node.anchor else ""
        if flow or key is node or not desired or not isinstance(desired, dict | list):
            written = self._format_flow(desired, self._indentation(key) if self._begins_line(key) else None)
            if isinstance(desired, str) and not flow:
                written = _format_scalar(desired, node.style)
            # A list can be indented no further than its key, and an empty value has no space after the colon.
            # The replacement needs extra whitespace in both cases.
            gap = (
                self._indent_step
                if node.column == key.column and node is not key
                else " " * (node.start == node.end)
            )
            yield _Edit(node.start, node.end, gap + anchor + written)
            return
        # A comment after the key stays on the key's line.
        start = self._text.index(":", key.end) + 1 if node.line == key.line else self._line_end(key.end)
        yield _Edit(start, node.end, f" {anchor}".rstrip() if node.line == key.line else "")
        end = self._line_end(node.end)
        yield _Edit(end, end, self._format_block(desired, " " * key.column + self._indent_step))

    def _addition(self, node: TextNode, added: dict[str, Any] | list[Any]) -> _Edit:
        """Returns the edit that appends entries to a mapping, or items to a list."""
        pairs = list(node.entries.values()) or [(item, item) for item in node.items]
        key, last = pairs[-1]
        if node.style:
            indentation = self._indentation(key) if self._begins_line(key) else None
            gap = " " if indentation is None else self._newline + indentation
            return _Edit(
                last.end, last.end, "".join(f",{gap}{e}" for e in self._format_flow_items(added, indentation))
            )
        column = key.column
        if node.items:
            column = self._text.rindex("-", 0, key.start)
            column -= self._line_start(column)
        end = self._line_end(node.end)
        while (comment := _COMMENT.match(self._text, end)) and len(comment[1]) > column:
            end = comment.end()  # the comment belongs to the preceding value
        if end == len(self._text) and _ends_in_block(last) and node.entries:
            # A line break after this block scalar would change its value, so insert before its entry instead.
            lines = self._format_block(added, " " * column).lstrip()
            return _Edit(key.start, key.start, lines + self._newline + " " * column)
        return _Edit(end, end, self._format_block(added, " " * column))

    def _removal(self, node: TextNode, name: str, removed: Sequence[str]) -> _Edit:
        """Returns the edit that removes the key `name`. `removed` lists all keys that the mapping loses."""
        key, value = node.entries[name]
        if not node.style and self._begins_line(key) and key.line > 1:
            # The entry has lines of its own, so remove them together with the preceding line break.
            start = self._line_start(key.start)
            start -= 2 if self._text.endswith("\r\n", 0, start) else 1
            return _Edit(start, self._line_end(value.end), "")
        names = list(node.entries)
        position = names.index(name)
        # Otherwise remove the entry with the separator before it or, if that is not possible, the one after
        # it.
        if node.style and set(names[:position]) - set(removed):
            return _Edit(node.entries[names[position - 1]][1].end, value.end, "")
        return _Edit(key.start, node.entries[names[position + 1]][0].start, "")

    def _format_block(self, value: dict[str, Any] | list[Any], indentation: str) -> str:
        """Formats a collection in block style. Each line is preceded by its line break."""
        start = self._newline + indentation
        if isinstance(value, list):
            return "".join(
                f"{start}-{self._format_child(item, indentation + '  ', item=True)}" for item in value
            )
        return "".join(
            f"{start}{_format_scalar(name)}:{self._format_child(inner, indentation + self._indent_step)}"
            for name, inner in value.items()
        )

    def _format_child(self, value: Any, indentation: str, *, item: bool = False) -> str:
        """Formats the value that follows a key's colon, or a list item's dash, in block style."""
        if value and isinstance(value, dict | list):
            lines = self._format_block(value, indentation)
            return f" {lines.lstrip()}" if item else lines
        return " " + (_format_scalar(value) if isinstance(value, str) else json.dumps(value))

    def _format_flow(self, value: Any, indentation: str | None) -> str:
        """
        Formats a value in flow style.

        The result is a single line if `indentation` is None. Otherwise each element gets its own line, and
        `indentation` is that of the line on which the value starts.
        """
        if not value or not isinstance(value, dict | list):
            return json.dumps(value)
        opening, closing = "{}" if isinstance(value, dict) else "[]"
        if indentation is None:
            return opening + ", ".join(self._format_flow_items(value, None)) + closing
        inner = indentation + self._indent_step
        lines = ",".join(self._newline + inner + part for part in self._format_flow_items(value, inner))
        return opening + lines + self._newline + indentation + closing

    def _format_flow_items(self, value: dict[str, Any] | list[Any], indentation: str | None) -> list[str]:
        if isinstance(value, list):
            return [self._format_flow(item, indentation) for item in value]
        quote = '"' if self._is_json else ""
        return [
            f"{_format_scalar(name, quote)}: {self._format_flow(inner, indentation)}"
            for name, inner in value.items()
        ]

    def _line_start(self, offset: int) -> int:
        start = self._text.rfind("\n", 0, offset) + 1
        return max(start, self._text.rfind("\r", start, offset) + 1)

    def _line_end(self, offset: int) -> int:
        line_break = BREAK.search(self._text, offset)
        return line_break.start() if line_break else len(self._text)

    def _indentation(self, node: TextNode) -> str:
        return re.sub(r"\S", " ", self._text[node.start - node.column : node.start])

    def _begins_line(self, node: TextNode) -> bool:
        return not self._text[node.start - node.column : node.start].strip()


def _ends_in_block(node: TextNode) -> bool:
    """Returns whether a node's text ends with a block scalar (`|` or `>`)."""
    children = node.items or [value for _, value in node.entries.values()]
    return _ends_in_block(children[-1]) if children and not node.style else node.style in {"|", ">"}


def _format_scalar(text: str, quote: str = "") -> str:
    """Formats a YAML string with the preferred `quote` if possible, or without quotes if that is safe."""
    if quote == "'" and text.isprintable():
        return "'" + text.replace("'", "''") + "'"
    if quote != '"' and _PLAIN.fullmatch(text) and not _SPECIAL.fullmatch(text):
        return text
    return json.dumps(text)
