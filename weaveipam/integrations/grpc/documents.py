"""Converts between messages and the JSON documents of HTTP, whose fields have the same names."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any

from weaveipam.client.documents import Document
from weaveipam.integrations.grpc.schemas import DESCRIPTORS, Message


def document_of(message: Message) -> dict[str, Any]:
    """The fields of a request that are set. Enums are numbers."""
    return {field.name: _plain(value) for field, value in message.ListFields()}


def _plain(value: Any) -> object:
    if isinstance(value, str | int | float):
        return value
    if isinstance(value, Mapping):
        return dict(value)
    return document_of(value) if hasattr(value, "ListFields") else list(value)


def fields_of(name: str, document: Document) -> dict[str, Any]:
    """The values for the message with this full name. It leaves out nulls, and what the message lacks."""
    fields: dict[str, Any] = {}
    for key, inner in _shape(name):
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
def _shape(name: str) -> tuple[tuple[str, str | None], ...]:
    """The fields of a message, each with the name of its message. None for other values, also for maps."""
    types = {field.name: field.message_type for field in DESCRIPTORS.FindMessageTypeByName(name).fields}
    return tuple(
        (key, None if inner is None or inner.GetOptions().map_entry else inner.full_name)
        for key, inner in types.items()
    )
