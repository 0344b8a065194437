"""Builds JSON Schemas from the types in `weaveipam/client/responses/`."""

from __future__ import annotations

import ast
import inspect
from functools import cache
from itertools import pairwise
from string import Template
from types import NoneType, UnionType
from typing import Annotated, Any, NotRequired, Union, get_args, get_origin, is_typeddict

from weaveipam.client import responses
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests.history import ENDED_MAX, Ending
from weaveipam.daemon.http.fields import Schema

CAUSES = {
    Cause.UNKNOWN_MEMBER: "the daemon does not know the member in `subject`",
    Cause.UNUSABLE_ADDRESS: "`subject` is not allocatable, or is in another pool or another node's block",
    Cause.CLUSTER_KEY: "the key is cluster-wide, so another daemon may hold it",
    Cause.FREES_ADDRESSES: "the change would free excluded or reserved addresses of the pool in `subject`",
    Cause.NODE_LIMIT: "the node has reached the `node_limit` of its pools",
    Cause.RANGE_FULL: "every address of the requested ranges is in use",
    Cause.HELD: "the pool in `subject` holds the address until a restore has claimed it",
    Cause.SERVICE_POOL: "another client's first request for the Service pool in `subject` has to wait",
}
_PLACEHOLDERS = {
    "causes": " ".join(f"`{cause}`: {CAUSES[cause]}." for cause in Cause),
    "endings": ", ".join(Ending),
    "ended_max": ENDED_MAX,
}
"""The values of the `$name` placeholders in the docstrings of the response types."""
_PLAIN = {str: "string", int: "integer", float: "number", bool: "boolean"}


def ref(name: str) -> Schema:
    """Returns a reference to the schema with this name."""
    return {"$ref": f"#/components/schemas/{name}"}


def nullable(schema: Schema) -> Schema:
    """Returns a copy of `schema` that also allows null."""
    if "type" in schema and not schema.keys() & {"enum", "properties", "additionalProperties", "items"}:
        return {**schema, "type": [schema["type"], "null"]}
    description = {key: value for key, value in schema.items() if key == "description"}
    rest = {key: value for key, value in schema.items() if key != "description"}
    return {**description, "anyOf": [*rest.get("anyOf", [rest]), {"type": "null"}]}


def by_name(schema: Schema) -> Schema:
    """Returns the schema of an object with arbitrary keys, whose values match `schema`."""
    return {"type": "object", **({"additionalProperties": schema} if schema else {})}


def schema_of(hint: Any) -> Schema:
    """Returns the schema of a type annotation. For a `TypedDict`, it is a reference into `records`."""
    if is_typeddict(hint):
        return ref(hint.__name__)
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated:
        return _annotated_schema(*arguments)
    if origin is NotRequired:
        return schema_of(arguments[0])
    if origin in (Union, UnionType):
        assert arguments[1:] == (NoneType,), hint
        return nullable(schema_of(arguments[0]))
    if origin is list:
        return {"type": "array", "items": schema_of(arguments[0])}
    if origin is dict:
        return by_name(schema_of(arguments[1]))
    return {} if hint is Any else {"type": _PLAIN[hint]}


def _annotated_schema(hint: Any, mark: responses.Named | responses.Format | responses.OneOf) -> Schema:
    match mark:
        case responses.Named():
            return ref(mark.name)
        case responses.Format():
            return {**schema_of(hint), "format": mark.name}
        case responses.OneOf():
            return {**schema_of(hint), "enum": [*mark.values]}


def records(*hints: Any) -> dict[str, Schema]:
    """Returns the schemas of all `TypedDict`s that occur in these type annotations, by name."""
    schemas: dict[str, Schema] = {}
    for hint in hints:
        if get_origin(hint) is Annotated and isinstance(get_args(hint)[1], responses.Named):
            continue  # its schema comes from another source
        if is_typeddict(hint):
            schemas |= {hint.__name__: _record_schema(hint), **records(*hint.__annotations__.values())}
        schemas |= records(*get_args(hint))
    return schemas


def _record_schema(record_type: Any) -> Schema:
    hints, descriptions = record_type.__annotations__, _descriptions(record_type.__name__)
    assert hints.keys() == descriptions.keys(), (
        f"describe {hints.keys() - descriptions.keys()} of {record_type}"
    )
    return {
        "description": _format_description(record_type.__doc__),
        "type": "object",
        "required": [name for name in hints if name in record_type.__required_keys__],
        "properties": {name: {"description": descriptions[name], **schema_of(hints[name])} for name in hints},
    }


@cache
def _descriptions(class_name: str) -> dict[str, str]:
    """
    Returns the docstring of each field of a response class, including inherited fields.

    Attribute docstrings do not exist at runtime, so they are parsed from the source.
    """
    (definition,) = ast.parse(inspect.getsource(getattr(responses, class_name))).body
    assert isinstance(definition, ast.ClassDef), class_name
    descriptions: dict[str, str] = {}
    for base in map(ast.unparse, definition.bases):
        if base != "TypedDict":
            descriptions |= _descriptions(base)
    for field, below in pairwise(definition.body):
        if isinstance(field, ast.AnnAssign) and isinstance(below, ast.Expr):
            descriptions[ast.unparse(field.target)] = _format_description(ast.literal_eval(below.value))
    return descriptions


def _format_description(docstring: str) -> str:
    """Joins a docstring into one line, and fills in its placeholders."""
    return Template(" ".join(docstring.split())).substitute(_PLACEHOLDERS)
