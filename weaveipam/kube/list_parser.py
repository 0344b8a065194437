"""
Parses the JSON of a list as it arrives, one object at a time.

The API server's cache sends a list without pagination. Parsed as a whole, the EndpointSlices of a large
cluster would exceed a daemon's memory limit.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Callable
from typing import Any

_ITEMS = re.compile(r'"items"\s*:\s*\[')
_NEXT_ITEM = re.compile(r"[\s,]*(?=\{)")
_DECODER = json.JSONDecoder()


class ListParser:
    """Parses one list, and passes each of its `items` through `keep` as soon as the item is complete."""

    def __init__(self, keep: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
        self._keep = keep
        self._utf8 = codecs.getincrementaldecoder("utf-8")()
        self._head = ""
        """The text before the first item. Empty until all of it has arrived."""
        self._rest = ""
        """The text that has not been parsed yet."""
        self._items: list[dict[str, Any]] = []

    def feed(self, chunk: bytes) -> None:
        """Takes the next part of the response. Raises ValueError unless it is UTF-8."""
        text, position = self._rest + self._utf8.decode(chunk), 0
        if not self._head and (start := _ITEMS.search(text)):
            self._head, position = text[: start.end()], start.end()
        while self._head and (start := _NEXT_ITEM.match(text, position)):
            try:
                item, position = _DECODER.raw_decode(text, start.end())
            except json.JSONDecodeError:
                break  # the item is incomplete, or else `finish` reports the error
            self._items.append(self._keep(item))
        self._rest = text[position:]

    def finish(self) -> dict[str, Any]:
        """Returns the list with the kept items. Raises ValueError if the response is invalid or truncated."""
        return {**json.loads(self._head + self._rest), "items": self._items}
