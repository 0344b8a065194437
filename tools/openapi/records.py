"""Builds the JSON Schemas of answers."""

from __future__ import annotations

from types import NoneType, UnionType
from typing import Any, Literal, TypeAlias, get_args, get_origin, get_type_hints

from ring.ring import Peer
from weaveipam.daemon.http.fields import Schema

_PLAIN = {str: "string", int: "integer", float: "number", bool: "boolean"}
Entry: TypeAlias = str | tuple[Any, str] | None
"""A field: its description; or a type and the description; or None if the answer leaves it out."""


def ref(name: str) -> Schema:
    """The schema with this name."""
    return {"$ref": f"#/components/schemas/{name}"}


def nullable(schema: Schema) -> Schema:
    """The same schema, which also allows null."""
    if "type" in schema and not schema.keys() & {"enum", "properties", "additionalProperties", "items"}:
        return {**schema, "type": [schema["type"], "null"]}
    words = {key: value for key, value in schema.items() if key == "description"}
    rest = {key: value for key, value in schema.items() if key != "description"}
    return {**words, "anyOf": [*rest.get("anyOf", [rest]), {"type": "null"}]}


def one_of(words: str) -> Schema:
    """A string that is one of these words."""
    return {"type": "string", "enum": words.split()}


def by_name(kind: Any) -> Schema:
    """An object with any keys, and values of one type."""
    return {"type": "object", "additionalProperties": schema_of(kind)}


def schema_of(kind: Any) -> Schema:
    """The schema of a Python type, a name of a schema, a schema, or `[KIND]` for a list."""
    if isinstance(kind, dict):
        return kind
    if isinstance(kind, list):
        return {"type": "array", "items": schema_of(kind[0])}
    if isinstance(kind, str):
        return ref(kind)
    if kind is Peer:
        return ref("Identity")
    if kind in _PLAIN:
        return {"type": _PLAIN[kind]}
    first, *others = get_args(kind)
    if get_origin(kind) is Literal:
        return {"type": "string"}
    if isinstance(kind, UnionType):
        assert others == [NoneType], kind
        return nullable(schema_of(first))
    return schema_of([first])


def record(about: str, of: type | None = None, optional: str = "", /, **entries: Entry) -> Schema:
    """
    The schema of an object.

    Args:
        about: Its description.
        of: The class whose fields the answer has. Each needs an entry, and gives it its type.
        optional: Names of the fields that can be absent.
        entries: The fields.
    """
    hints = get_type_hints(of) if of else {}
    assert hints.keys() <= entries.keys(), f"describe {hints.keys() - entries.keys()} of {of}"
    properties = {}
    for name, entry in entries.items():
        if entry is not None:
            kind, description = (hints[name], entry) if isinstance(entry, str) else entry
            properties[name] = {"description": description, **schema_of(kind)}
    required = [name for name in properties if name not in optional.split()]
    return {"description": about, "type": "object", "required": required, "properties": properties}
