"""Builds HTML and SVG safely. Strings are escaped automatically unless they have the type `Markup`."""

from __future__ import annotations

import html
from collections.abc import Iterable
from typing import TypeAlias

VOID = frozenset({"br", "meta"})
"""The HTML elements that have no end tag."""

_UNPRINTABLE = dict.fromkeys((*range(9), 11, 12, *range(14, 32), 127), "\N{REPLACEMENT CHARACTER}")


class Markup(str):
    """A string of trusted markup, which is inserted without escaping."""

    __slots__ = ()


NOTHING = Markup()

Child: TypeAlias = "Markup | str | int | None"
"""The content of an element. Plain text is escaped, and None is omitted."""


def escape(text: str) -> Markup:
    """Escapes text for use in an element or a quoted attribute, and replaces invalid characters."""
    cleaned = text.translate(_UNPRINTABLE).encode("utf-8", "replace").decode("utf-8")
    return Markup(html.escape(cleaned, quote=True))


def many(children: Iterable[Child]) -> Markup:
    """Concatenates the children into one piece of markup."""
    return Markup("".join(_to_markup(child) for child in children))


def el(name: str, /, *children: Child, **attributes: str | int | None) -> Markup:
    """
    Returns an HTML or SVG element.

    Args:
        name: The tag name.
        children: The element's content. Plain text is escaped, and None is omitted.
        attributes: The element's attributes. In a name, trailing underscores are dropped and other
            underscores become hyphens. An attribute whose value is None is omitted.
    """
    rendered = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{escape(str(value))}"'
        for key, value in attributes.items()
        if value is not None
    )
    if name in VOID:
        return Markup(f"<{name}{rendered}>")
    return Markup(f"<{name}{rendered}>{many(children)}</{name}>")


def _to_markup(child: Child) -> str:
    if child is None:
        return ""
    return child if isinstance(child, Markup) else escape(str(child))
