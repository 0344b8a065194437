"""
Parses configuration files and JSON request bodies.

A configuration file can be TOML, JSON or YAML. The format is detected from the content, not from the file
name.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from weaveipam.core.protocol.text import decode_utf8
from weaveipam.errors import RequestError

_YAML_START = re.compile(r"""(?:---(?:\s|$)|%YAML|-\s|(?:[\w.-]+|"[^"]*"|'[^']*')\s*:(?:\s|$))""")
"""Matches the ways in which a YAML document can start, but a TOML document cannot."""
_JSON_START = re.compile(r"""\{|\[\s*(?:\{|$)""")
"""
Matches the start of a JSON document. A TOML table header also starts with `[`, but continues with a name.
"""


def read_table(content: bytes) -> dict[str, Any]:
    """
    Parses a configuration file, and returns its top-level table. An empty file gives an empty table.

    The keys are the same in all formats.

    Raises:
        ValueError: the content is not UTF-8, or is not valid TOML, JSON or YAML. The message gives the
            location, and says what was expected.
    """
    text = decode_utf8(content)
    start = next(_content_lines(text), "")
    load: Callable[[str], object]
    name, load = "TOML", tomllib.loads
    if _JSON_START.match(start):
        name, load = "JSON", partial(json.loads, object_pairs_hook=reject_duplicate_keys)
    elif _YAML_START.match(start):
        name, load = "YAML", _load_yaml
    try:
        table = load(text)
    except ValueError as error:
        raise ValueError(f"not valid {name}: {error}") from None
    except RecursionError:
        raise ValueError(f"not valid {name}: nested too deeply") from None
    if not isinstance(table, dict):
        found = "a list" if isinstance(table, list) else table
        raise ValueError(f"expected keys and values, not {found}")  # noqa: TRY004 - invalid input, not a programming error
    return table


def _content_lines(text: str) -> Iterator[str]:
    """Returns the stripped lines of the text, skipping comments and blank lines."""
    lines = (line.strip() for line in text.split("\n"))
    return (line for line in lines if line and not line.startswith(("#", "//")))


def parse_body(body: bytes) -> dict[str, Any]:
    """
    Decodes a request body, which must be a JSON object.

    Raises:
        RequestError: the body is not UTF-8, is not a JSON object, contains NaN, infinity or a duplicate
            field, or is nested too deeply.
    """
    try:
        document = json.loads(
            body.decode(), object_pairs_hook=reject_duplicate_keys, parse_constant=_reject_constant
        )
    except RecursionError:
        raise RequestError("the body is nested too deeply") from None
    except ValueError as error:  # includes invalid UTF-8, and integers with thousands of digits
        raise RequestError(f"the body is not JSON: {error}") from None
    if not isinstance(document, dict):
        raise RequestError("the body: expected an object")
    return document


def _reject_constant(name: str) -> object:
    raise ValueError(f"{name} is not a JSON number")


def reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Builds a JSON object as an `object_pairs_hook`. Raises ValueError for a duplicate key."""
    table: dict[str, Any] = {}
    for key, value in pairs:
        if key in table:
            raise ValueError(f"{key!r} appears twice")
        table[key] = value
    return table


def _load_yaml(text: str) -> object:
    from weaveipam.config.yaml import load  # noqa: PLC0415 - slow to import, and rarely needed

    return load(text)
