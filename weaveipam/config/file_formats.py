"""Reads a configuration file in TOML, JSON or YAML, as its content shows. Also reads the JSON in requests."""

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
"""The beginnings of YAML documents that no TOML document has."""
_JSON_START = re.compile(r"""\{|\[\s*(?:\{|$)""")


def read_table(content: bytes) -> dict[str, Any]:
    """
    The table in a file. A file without settings gives an empty one.

    All formats have the same keys.

    Raises:
        ValueError: the text has none of these formats, or is not UTF-8. The message says where, and what was
            expected.
    """
    text = decode_utf8(content)
    start = next(_statements(text), "")
    load: Callable[[str], object]
    name, load = "TOML", tomllib.loads
    if _JSON_START.match(start):
        name, load = "JSON", partial(json.loads, object_pairs_hook=no_doubles)
    elif _YAML_START.match(start):
        name, load = "YAML", _yaml
    try:
        table = load(text)
    except ValueError as error:
        raise ValueError(f"not valid {name}: {error}") from None
    except RecursionError:
        raise ValueError(f"not valid {name}: nested too deeply") from None
    if not isinstance(table, dict):
        found = "a list" if isinstance(table, list) else table
        raise ValueError(f"expected keys and values, not {found}")  # noqa: TRY004 - the message is about a value
    return table


def _statements(text: str) -> Iterator[str]:
    """Lines without comments, empty lines and surrounding blanks."""
    lines = (line.strip() for line in text.split("\n"))
    return (line for line in lines if line and not line.startswith(("#", "//")))


def parse_body(body: bytes) -> dict[str, Any]:
    """
    Decodes the JSON object in a request.

    Raises:
        RequestError: not UTF-8, not an object, NaN or infinity, a repeated field, or nested too deeply.
    """
    try:
        document = json.loads(body.decode(), object_pairs_hook=no_doubles, parse_constant=_no_constants)
    except RecursionError:
        raise RequestError("the body is nested too deeply") from None
    except ValueError as error:  # includes invalid UTF-8, and integers with thousands of digits
        raise RequestError(f"the body is not JSON: {error}") from None
    if not isinstance(document, dict):
        raise RequestError("the body: expected an object")
    return document


def _no_constants(name: str) -> object:
    raise ValueError(f"{name} is not a JSON number")


def no_doubles(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Creates a JSON object. Raises ValueError if a key appears twice."""
    table: dict[str, Any] = {}
    for key, value in pairs:
        if key in table:
            raise ValueError(f"{key!r} appears twice")
        table[key] = value
    return table


def _yaml(text: str) -> object:
    from weaveipam.config.yaml import load  # noqa: PLC0415 - slow to import, and rarely needed

    return load(text)
