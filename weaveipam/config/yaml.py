"""
weaveipam's only YAML loader, used for configuration files, Kubernetes objects and the input of `fill`.

It builds values directly from the events of PyYAML's parser, which takes a fifth of the time and a tenth of
the memory of PyYAML's own loader. It is also stricter: duplicate keys are errors, keys are always strings,
alias expansion is limited, and addresses are never parsed as numbers. (In YAML 1.1, `1:20` is the number 80,
and `010` is 8.)
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

MERGE = "<<"
DEPTH_MAX = 100
"""The deepest nesting that is accepted, so that a document cannot overflow Python's stack."""
REPEATED_CHARACTERS_MAX = 1_000_000
"""The most characters that all aliases may expand to. For a long text, the limit is ten times its length."""

_PARSER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_INTEGER = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,40})")
_FRACTION = re.compile(r"-?(?:0|[1-9][0-9]*)\.[0-9]+")
_KEYWORDS: dict[str, bool | None] = {
    spelling: meaning
    for words, meaning in (("null ~", None), ("true yes on", True), ("false no off", False))
    for word in words.split()
    for spelling in (word, word.title(), word.upper())
} | {"": None}
"""The unquoted words that kubectl parses as booleans or null, with their values."""
_STANDARD_TAG_PREFIX = "tag:yaml.org,2002:"
_TYPES: dict[str, tuple[type, ...]] = {
    "bool": (bool,),
    "int": (int,),
    "float": (float, int),
    "null": (type(None),),
}
"""The Python types that each standard scalar tag allows, by tag name."""
_INDICATORS = {"an alias": "*", "an anchor": "&", "a tag": "!"}
"""Maps the parser's terms in error messages to the indicator characters that they refer to."""


class TextError(ValueError):
    """A YAML text cannot be parsed or edited. `line` starts at 1, and is not included in the message."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


def load(text: str) -> object:
    """
    Parses a text with one non-empty document, and returns its value, or `{}` if there is no such document.

    Raises:
        ValueError: the text is not valid YAML, or has several documents. The message includes the line.
    """
    try:
        # The pure Python parser is slower than the C parser, but it also accepts `{a:, b: 1}`.
        stream = events(text, yaml.SafeLoader)
        nonempty = [(line, value) for line, value in _documents(stream, fractions=True) if value is not None]
    except TextError as error:
        raise ValueError(f"line {error.line}: {error}") from None
    if nonempty[1:]:
        raise ValueError(
            f"line {nonempty[1][0]}: a second document begins. Remove the --- between the settings"
        )
    return nonempty[0][1] if nonempty else {}


def first_document(text: str) -> object:
    """
    Parses the first document in the way that kubectl parses a kubeconfig, where the last duplicate key wins.

    Raises:
        TextError: the document is invalid. See `documents`.
    """
    stream = events(text)
    for event in stream:
        if isinstance(event, yaml.DocumentStartEvent):
            return _ValueBuilder(stream, fractions=False, allows_duplicates=True).value(next(stream))
    return None


def documents(text: str) -> Iterator[Any]:
    """
    Yields the value of each document, or None for an empty document.

    Raises:
        TextError: `events` rejects the text, a key is a duplicate or not a string, or a tag is unknown or
            does not match its value.
    """
    return (value for _, value in _documents(events(text), fractions=False))


def _documents(stream: Iterator[Any], *, fractions: bool) -> Iterator[tuple[int, Any]]:
    """Yields the first line number and the value of each document."""
    for event in stream:
        if isinstance(event, yaml.DocumentStartEvent):
            yield _line(event), _ValueBuilder(stream, fractions=fractions).value(next(stream))


def events(text: str, parser: Any = _PARSER) -> Iterator[Any]:
    """
    Yields the events of PyYAML's parser, and enforces the limits on nesting and aliases.

    Every alias is guaranteed to refer to a value that has already ended in the same document.

    Raises:
        TextError: the text is not valid YAML, is nested too deeply, or its aliases expand too much.
    """
    limits = _Limits(max(REPEATED_CHARACTERS_MAX, 10 * len(text)))
    try:
        for event in yaml.parse(text, parser):
            limits.count(event)
            yield event
    except yaml.MarkedYAMLError as error:
        # The parser detects an unterminated key or quoted string only lines later, so report where it starts.
        is_in_token = str(error.context).startswith("while scanning a")
        mark = error.context_mark if is_in_token else error.problem_mark
        problem = " ".join(filter(None, (error.problem, error.context)))
        if sign := _INDICATORS.get(str(error.context).removeprefix("while scanning ")):
            problem = f"a value that begins with {sign} needs quotes"
        raise TextError(mark.line + 1 if mark else 1, problem) from None
    except (yaml.reader.ReaderError, UnicodeEncodeError):
        match = yaml.reader.Reader.NON_PRINTABLE.search(text)
        at = match.start() if match else 0
        raise TextError(text.count("\n", 0, at) + 1, f"remove the character {text[at]!a}") from None


def plain(text: str, *, fractions: bool = False) -> Any:
    """
    Converts an unquoted, untagged scalar to a Python value.

    `1.10` becomes a float only if `fractions` is true, because in Kubernetes objects it is more likely to be
    a name or a version.
    """
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if _INTEGER.fullmatch(text):
        return int(text)
    return float(text) if fractions and _FRACTION.fullmatch(text) else text


def expand_merge_key(entries: dict[str, Any]) -> dict[str, Any]:
    """Expands a mapping's merge key (`<<`). The mapping's own keys take precedence over merged ones."""
    merge_value = entries.get(MERGE)
    sources = merge_value if isinstance(merge_value, list) else [merge_value]
    if not all(isinstance(source, dict) for source in sources):
        return entries
    inherited = {key: value for source in reversed(sources) for key, value in source.items()}
    return inherited | {key: value for key, value in entries.items() if key != MERGE}


def repeated_key(line: int, name: str) -> TextError:
    """Returns the error for a duplicate key in a mapping."""
    return TextError(line, f"the key {name!r} appears twice. Remove one, or add the missing line with ---")


def _line(event: Any) -> int:
    return int(event.start_mark.line + 1)


@dataclass(slots=True)
class _Extent:
    """The size that a value would have with all of its aliases expanded."""

    anchor: str | None
    """The name of the value's anchor, if it has one."""
    characters: int = 1
    levels: int = 0
    """How deeply collections are nested in the value. 0 for a scalar."""


class _Limits:
    """Tracks the nesting depth and the alias expansion of an event stream."""

    def __init__(self, repeated_max: int) -> None:
        self._repeated_max = repeated_max
        self._repeated = 0
        self._open: list[_Extent] = []
        """The collections that have started but not ended, outermost first."""
        self._anchors: dict[str, _Extent] = {}

    def count(self, event: Any) -> None:
        """Accounts for the next event, and raises `TextError` if it exceeds a limit."""
        if isinstance(event, yaml.ScalarEvent):
            self._add(_Extent(event.anchor, 1 + len(event.value)))
        elif isinstance(event, yaml.CollectionStartEvent):
            self._check_depth(event, 1)
            self._anchors.pop(event.anchor or "", None)
            self._open.append(_Extent(event.anchor, levels=1))
        elif isinstance(event, yaml.CollectionEndEvent):
            self._add(self._open.pop())
        elif isinstance(event, yaml.AliasEvent):
            self._count_alias(event)
        else:
            # This event starts or ends a document or the stream, and anchors are local to a document.
            self._anchors.clear()

    def _add(self, extent: _Extent) -> None:
        if extent.anchor is not None:
            self._anchors[extent.anchor] = extent
        if self._open:
            parent = self._open[-1]
            parent.characters += extent.characters
            parent.levels = max(parent.levels, extent.levels + 1)

    def _count_alias(self, event: Any) -> None:
        extent = self._anchors.get(event.anchor)
        if extent is None:
            problem = (
                f"the alias *{event.anchor} has no anchor before it. If it is a string, put it in quotes"
            )
            raise TextError(_line(event), problem)
        self._repeated += extent.characters
        if self._repeated > self._repeated_max:
            problem = f"aliases repeat more than {self._repeated_max:,} characters. Use fewer aliases"
            raise TextError(_line(event), problem)
        self._check_depth(event, extent.levels)
        self._add(extent)

    def _check_depth(self, event: Any, levels: int) -> None:
        if len(self._open) + levels > DEPTH_MAX:
            raise TextError(_line(event), f"nested too deeply: more than {DEPTH_MAX} levels")


class _ValueBuilder:
    """Builds the Python value of one document from the parser's events."""

    def __init__(self, stream: Iterator[Any], *, fractions: bool, allows_duplicates: bool = False) -> None:
        self._allows_duplicates = allows_duplicates
        self._stream = stream
        self._fractions = fractions
        self._anchors: dict[str, Any] = {}

    def value(self, event: Any) -> Any:
        """Returns the value that starts with this event, consuming its remaining events from the stream."""
        if isinstance(event, yaml.AliasEvent):
            return self._anchors[str(event.anchor)]
        if isinstance(event, yaml.ScalarEvent):
            value = self._scalar(event)
        elif event.tag not in {None, f"{_STANDARD_TAG_PREFIX}map", f"{_STANDARD_TAG_PREFIX}seq"}:
            raise _unknown_tag(event)
        else:
            value = self._mapping() if isinstance(event, yaml.MappingStartEvent) else self._sequence()
        if event.anchor is not None:
            self._anchors[event.anchor] = value
        return value

    def _scalar(self, event: Any) -> Any:
        if event.tag is None:
            return event.value if event.style else plain(event.value, fractions=self._fractions)
        name = event.tag.removeprefix(_STANDARD_TAG_PREFIX)
        if name == "str":
            return event.value
        if name not in _TYPES:
            raise _unknown_tag(event)
        value = plain(event.value, fractions=True)
        if type(value) not in _TYPES[name]:
            raise TextError(
                _line(event), f"{event.value[:100]!r} is not a valid !!{name}. Correct it, or remove the tag"
            )
        return value

    def _mapping(self) -> dict[str, Any]:
        table: dict[str, Any] = {}
        while not isinstance(event := next(self._stream), yaml.MappingEndEvent):
            key = self.value(event)
            name = event.value if isinstance(event, yaml.ScalarEvent) else key
            if not isinstance(name, str):
                raise TextError(_line(event), "expected a name as the key")
            if name in table and not self._allows_duplicates:
                raise repeated_key(_line(event), name)
            table[name] = self.value(next(self._stream))
        return expand_merge_key(table) if MERGE in table else table

    def _sequence(self) -> list[Any]:
        items = []
        while not isinstance(event := next(self._stream), yaml.SequenceEndEvent):
            items.append(self.value(event))
        return items


def _unknown_tag(event: Any) -> TextError:
    if event.tag.startswith(_STANDARD_TAG_PREFIX):
        return TextError(_line(event), f"remove the tag !!{event.tag.removeprefix(_STANDARD_TAG_PREFIX)}")
    written = f"{event.tag} {getattr(event, 'value', '')}".strip()[:100]
    return TextError(_line(event), f'{written} needs quotes, because it begins with !. Write "{written}"')
