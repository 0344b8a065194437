"""Converts between protobuf messages and the HTTP API's JSON documents, which share their field names."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any

from weaveipam.client.documents import Document
from weaveipam.integrations.grpc.schemas import DESCRIPTORS, Message


def document_of(message: Message) -> dict[str, Any]:
    """Returns the fields that are set in a request message, as a JSON document. Enums become numbers."""
    return {field.name: _to_json(value) for field, value in message.ListFields()}


def _to_json(value: Any) -> object:
    """Converts a protobuf field value to the equivalent JSON value."""
    if isinstance(value, str | int | float):
        return value
    if isinstance(value, Mapping):
        return dict(value)
    return document_of(value) if hasattr(value, "ListFields") else list(value)


def fields_of(name: str, document: Document) -> dict[str, Any]:
    """
    Converts a JSON document to constructor arguments for the message type with the full name `name`.

    Null values, and keys that the message type does not have, are omitted.
    """
    fields: dict[str, Any] = {}
    for key, inner in _field_types(name):
        value = document.get(key)
        if value is None:
            continue
        if inner is None:
            fields[key] = value
        elif isinstance(value, list):
            fields[key] = [fields_of(inner, item) for item in value]
        else:
            fields[key] = fields_of(inner, value)
    return fields


@functools.cache
def _field_types(name: str) -> tuple[tuple[str, str | None], ...]:
    """
    Returns the name and the full type name of each field in a message type.

    The type name is None for scalars and maps.
    """
    types = {field.name: field.message_type for field in DESCRIPTORS.FindMessageTypeByName(name).fields}
    return tuple(
        (key, None if inner is None or inner.GetOptions().map_entry else inner.full_name)
        for key, inner in types.items()
    )
