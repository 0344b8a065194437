"""Formats a configuration as a TOML file. This is the only module that imports tomlkit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import tomlkit

from weaveipam.config.gateways import for_display

_LEADING_KEYS = ("name", "network", "range", "ranges")


def toml_text(options: Mapping[str, tuple[Any, str]], pools: Sequence[Mapping[str, Any]], note: str) -> str:
    """
    Returns the text of a configuration file that `config.load` can read.

    Args:
        options: The value and the source of each option, by key. An option whose value is None appears only
            as a comment.
        pools: The pool tables. An empty list of gateways is written as `none`.
        note: A comment to place above the pools.
    """
    lines = []
    for key, (value, origin) in options.items():
        comment = "".join(character if character.isprintable() else "?" for character in origin)
        if value is None:
            lines.append(f"# {key}: none ({comment})")
        else:
            lines.append(f"{key} = {tomlkit.item(value).as_string()}  # {comment}")
    lines += ["", f"# {note}", ""]
    return "\n".join(lines) + (tomlkit.dumps({"pool": [_sort_keys(pool) for pool in pools]}) if pools else "")


def _sort_keys(value: object) -> object:
    """Recursively sorts the keys of tables, but puts those in `_LEADING_KEYS` first."""
    match value:
        case dict():
            keys = sorted(
                value,
                key=lambda key: (
                    _LEADING_KEYS.index(key) if key in _LEADING_KEYS else len(_LEADING_KEYS),
                    key,
                ),
            )
            written = for_display(value)
            return {key: _sort_keys(written[key]) for key in keys}
        case list():
            return [_sort_keys(item) for item in value]
    return value
