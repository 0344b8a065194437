"""
Parses YAML and JSON into trees whose nodes record their positions in the source text.

`text_edit` uses the positions to change values without reformatting the rest of a file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

import yaml

from weaveipam.config.yaml import MERGE, TextError, events, expand_merge_key, plain, repeated_key

__all__ = ["BREAK", "MERGE", "TextError", "TextNode", "expand_merge_key", "parse"]

BREAK = re.compile("\r\n|[\r\n\x85\u2028\u2029]")
"""The line breaks that the parser accepts."""
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F][0-9a-fA-F]{2}")
"""Matches an escaped UTF-16 surrogate. JSON encodes some characters as pairs of them, which YAML rejects."""


@dataclass(eq=False, slots=True)
class TextNode:
    """A parsed value, which occupies `text[start:end]` together with its anchor and tag."""

    form: Literal["scalar", "alias", "mapping", "sequence"]
    start: int
    end: int
    line: int
    column: int
    value: Any = None
    """The value as JSON-compatible Python data, with aliases and merge keys resolved."""
    style: str = ""
    """For a scalar, its quote character, `|` or `>`. For a bracketed collection, `flow`. Otherwise empty."""
    anchor: str | None = None
    entries: dict[str, tuple[TextNode, TextNode]] = field(default_factory=dict)
    """For a mapping, the key node and value node of each entry in the text. Merge keys are not expanded."""
    items: list[TextNode] = field(default_factory=list)

    def get(self, key: str) -> TextNode | None:
        """Returns the value node for a key of this mapping, or None if the key is not in `entries`."""
        return self.entries[key][1] if key in self.entries else None


def parse(text: str) -> list[TextNode]:
    """
    Parses text, which must not have a byte order mark, and returns the root node of each document.

    Raises:
        TextError: the text is neither YAML nor JSON, or exceeds one of the limits that `events` enforces.
    """
    # The replacement has the same length as the surrogate, so all positions stay valid.
    stream = events(_SURROGATE.sub(r"\\uFFFD", text))
    builder = _Builder(text, stream)
    return [builder.node(next(stream)) for event in stream if isinstance(event, yaml.DocumentStartEvent)]


class _Builder:
    def __init__(self, text: str, stream: Iterator[Any]) -> None:
        self._text = text
        self._events = stream
        self._anchors: dict[str, TextNode] = {}
        self._line_offsets = [0, *(found.end() for found in BREAK.finditer(text)), len(text)]

    def node(self, event: Any) -> TextNode:
        """Builds the node that starts with this parser event, and consumes the events of its children."""
        mark = event.start_mark
        node = TextNode(
            "scalar", self._offset(mark), self._offset(event.end_mark), mark.line + 1, mark.column
        )
        if isinstance(event, yaml.AliasEvent):
            node.form, node.value = "alias", self._anchors[str(event.anchor)].value
            return node
        if isinstance(event, yaml.ScalarEvent):
            self._scalar(node, event)
        else:
            self._collection(node, event)
        if event.anchor is not None:
            node.anchor = event.anchor
            self._anchors[event.anchor] = node
        return node

    def _offset(self, mark: Any) -> int:
        # PyYAML's two parsers agree on lines and columns, but not on `index`.
        return int(self._line_offsets[mark.line] + mark.column)

    def _scalar(self, node: TextNode, event: yaml.ScalarEvent) -> None:
        node.style, node.value = event.style or "", event.value
        if node.style in {"|", ">"}:
            # The parser's end position includes the line breaks after a block scalar.
            written = self._text[node.start : node.end]
            keeps_breaks = re.match(r"[^|>]*[|>][0-9]?\+", written)
            kept = re.sub(r"\r?\n *\Z", "", written) if keeps_breaks else written.rstrip()
            node.end = node.start + len(kept)
        elif not node.style and event.tag is None:
            node.value = plain(event.value)

    def _collection(self, node: TextNode, start: Any) -> None:
        children: list[TextNode] = []
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            children.append(self.node(event))
        node.style = "flow" if start.flow_style else ""
        node.end = self._offset(event.end_mark) if start.flow_style else children[-1].end
        if isinstance(start, yaml.SequenceStartEvent):
            node.form, node.items, node.value = "sequence", children, [child.value for child in children]
            return
        for key, value in zip(children[::2], children[1::2], strict=True):
            name = key.value if isinstance(key.value, str) else self._text[key.start : key.end]
            if name in node.entries:
                raise repeated_key(key.line, name)
            node.entries[name] = (key, value)
        node.form = "mapping"
        node.value = expand_merge_key({name: value.value for name, (_, value) in node.entries.items()})
