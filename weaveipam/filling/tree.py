"""Reads YAML and JSON as trees whose nodes know their place in the text."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

import yaml

BREAK = re.compile("\r\n|[\r\n\x85\u2028\u2029]")
"""What ends a line for the parser."""
MERGE = "<<"
DEPTH_MAX = 100
"""Deeper documents are refused before Python's stack is full."""

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F][0-9a-fA-F]{2}")
"""JSON writes some characters as pairs of these, which YAML refuses."""
_INTEGER = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,40})")
_WORDS: dict[str, bool | None] = {
    spelling: meaning
    for words, meaning in (("null ~", None), ("true yes on", True), ("false no off", False))
    for word in words.split()
    for spelling in (word, word.title(), word.upper())
} | {"": None}
"""Words that kubectl reads as something else than text."""


class TextError(Exception):
    """A text cannot be read or changed. `line` counts from 1."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


@dataclass(eq=False, slots=True)
class Node:
    """A value, which is written at `text[start:end]` together with its anchor and tag."""

    form: Literal["scalar", "alias", "mapping", "sequence"]
    start: int
    end: int
    line: int
    column: int
    value: Any = None
    """As JSON would have it, with aliases and merge keys resolved."""
    style: str = ""
    """Of a scalar: its quote, `|` or `>`. Of a collection: `flow` if it has brackets."""
    anchor: str | None = None
    entries: dict[str, tuple[Node, Node]] = field(default_factory=dict)
    """The keys and values that are written in a mapping."""
    items: list[Node] = field(default_factory=list)

    def get(self, key: str) -> Node | None:
        """The value that is written under a key of this mapping."""
        return self.entries[key][1] if key in self.entries else None


def parse(text: str) -> list[Node]:
    """
    The documents of a text without a byte order mark.

    Raises:
        TextError: this is neither YAML nor JSON.
    """
    events = yaml.parse(_SURROGATE.sub(r"\\uFFFD", text), _LOADER)
    builder = _Builder(text, events)
    try:
        return [builder.node(next(events), 0) for e in events if isinstance(e, yaml.DocumentStartEvent)]
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise TextError(line, f"this is neither YAML nor JSON: {error.problem}") from None
    except yaml.reader.ReaderError as error:
        found = yaml.reader.Reader.NON_PRINTABLE.search(text)
        line = text.count("\n", 0, found.start() if found else 0) + 1
        raise TextError(line, f"this is neither YAML nor JSON: {error.reason}") from None


def merged(entries: dict[str, Any]) -> dict[str, Any]:
    """A mapping with the keys that its merge key brings. Its own keys count first."""
    shared = entries.get(MERGE)
    sources = shared if isinstance(shared, list) else [shared]
    if not all(isinstance(source, dict) for source in sources):
        return entries
    inherited = {key: value for source in reversed(sources) for key, value in source.items()}
    return inherited | {key: value for key, value in entries.items() if key != MERGE}


class _Builder:
    def __init__(self, text: str, events: Iterator[Any]) -> None:
        self._text = text
        self._events = events
        self._anchors: dict[str, Node] = {}
        self._lines = [0, *(found.end() for found in BREAK.finditer(text)), len(text)]

    def node(self, event: Any, depth: int) -> Node:
        """The node that begins with this event."""
        mark = event.start_mark
        node = Node("scalar", self._offset(mark), self._offset(event.end_mark), mark.line + 1, mark.column)
        if depth > DEPTH_MAX:
            raise TextError(node.line, f"the document has more than {DEPTH_MAX} levels")
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise TextError(node.line, f"the alias *{event.anchor} has no anchor before it")
            node.form, node.value = "alias", self._anchors[event.anchor].value
            return node
        if isinstance(event, yaml.ScalarEvent):
            self._scalar(node, event)
        else:
            self._collection(node, event, depth)
        if event.anchor is not None:
            node.anchor = event.anchor
            self._anchors[event.anchor] = node
        return node

    def _offset(self, mark: Any) -> int:
        # The two parsers of PyYAML agree about lines and columns, but not about `index`.
        return int(self._lines[mark.line] + mark.column)

    def _scalar(self, node: Node, event: yaml.ScalarEvent) -> None:
        node.style, node.value = event.style or "", event.value
        if node.style in {"|", ">"}:
            # The parser counts the line breaks behind the text too.
            written = self._text[node.start : node.end]
            keeps_breaks = re.match(r"[^|>]*[|>][0-9]?\+", written)
            kept = re.sub(r"\r?\n *\Z", "", written) if keeps_breaks else written.rstrip()
            node.end = node.start + len(kept)
        elif not node.style and event.tag is None:
            text = event.value
            node.value = int(text) if _INTEGER.fullmatch(text) else _WORDS.get(text, text)

    def _collection(self, node: Node, start: Any, depth: int) -> None:
        children: list[Node] = []
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            children.append(self.node(event, depth + 1))
        node.style = "flow" if start.flow_style else ""
        node.end = self._offset(event.end_mark) if start.flow_style else children[-1].end
        if isinstance(start, yaml.SequenceStartEvent):
            node.form, node.items, node.value = "sequence", children, [child.value for child in children]
            return
        for key, value in zip(children[::2], children[1::2], strict=True):
            name = key.value if isinstance(key.value, str) else self._text[key.start : key.end]
            if name in node.entries:
                raise TextError(key.line, f"the key {name!r} appears twice. Is a line with --- missing?")
            node.entries[name] = (key, value)
        node.form = "mapping"
        node.value = merged({name: value.value for name, (_, value) in node.entries.items()})
