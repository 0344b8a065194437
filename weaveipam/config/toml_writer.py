"""Writes a configuration as a TOML file. Only this module imports tomlkit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import tomlkit

from weaveipam.config.gateways import for_people

_FIRST = ("name", "network", "range", "ranges")


def toml_text(options: Mapping[str, tuple[Any, str]], pools: Sequence[Mapping[str, Any]], note: str) -> str:
    """
    A file that `load` reads.

    Args:
        options: Value and source by key. For None there is only a comment.
        pools: Tables for `parse_pool`. An empty list of gateways is written as `none`.
        note: A comment about the pools.
    """
    lines = []
    for key, (value, origin) in options.items():
        comment = "".join(character if character.isprintable() else "?" for character in origin)
        if value is None:
            lines.append(f"# {key}: none ({comment})")
        else:
            lines.append(f"{key} = {tomlkit.item(value).as_string()}  # {comment}")
    lines += ["", f"# {note}", ""]
    return "\n".join(lines) + (tomlkit.dumps({"pool": [_sorted(pool) for pool in pools]}) if pools else "")


def _sorted(value: Any) -> Any:
    """Sorts the keys of tables, but puts the name and the ranges first."""
    match value:
        case dict():
            keys = sorted(value, key=lambda key: (_FIRST.index(key) if key in _FIRST else len(_FIRST), key))
            written = for_people(value)
            return {key: _sorted(written[key]) for key in keys}
        case list():
            return [_sorted(item) for item in value]
    return value
