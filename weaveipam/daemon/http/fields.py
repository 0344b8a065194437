"""
Field types for the JSON bodies and URL parameters of HTTP requests.

Each factory function, such as `line` or `number`, builds a field's validator and its JSON Schema from the
same arguments, so the two cannot disagree. A `Form` lists the fields that a body or URL may have, and
`Fields` holds their values in one request.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Any, NamedTuple, NoReturn, TypeAlias, TypeVar

from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import LABEL_BYTES_MAX, LABELS_MAX, NAME_CHARACTERS_MAX
from weaveipam.errors import RequestError

T = TypeVar("T")
Schema: TypeAlias = dict[str, Any]
"""A JSON Schema."""

ADDRESSES_CHARACTERS_MAX = 91
"""The maximum length of a range, which is two IPv6 addresses whose last 32 bits are in dotted notation."""
_CONTROL = r"\x00-\x1f\x7f-\x9f"
_FORBIDDEN = re.compile(rf"[{_CONTROL}\ud800-\udfff]")
"""Matches the forbidden characters, which are control characters and lone surrogates."""


class Field(NamedTuple):
    """The definition of a field in a request body, or of a URL parameter."""

    description: str
    """
    The user-facing documentation.

    A field without a description is undocumented. It is only declared so that a request that uses it gets a
    more specific error than "unknown parameter".
    """
    schema: Schema
    read: Callable[[Fields, str], Any]
    """Validates and converts the field's value. It is only called if the field is present."""
    default: Any = None
    """The value to use if the field is absent."""
    missing_message: str = ""
    """The error message if the field is absent. If it is empty, the field is optional."""

    def with_description(self, description: str) -> Field:
        """Returns a copy of the field with another description."""
        return self._replace(description=description)

    def required(self, missing_message: str = "missing") -> Field:
        """Returns a copy of the field that is required, and is rejected with this message if it is absent."""
        return self._replace(missing_message=missing_message)

    def with_example(self, example: object) -> Field:
        """Returns a copy of the field with an example value in its schema."""
        return self._replace(schema={**self.schema, "examples": [example]})


Form: TypeAlias = Mapping[str, Field]
"""The fields of a JSON object or the parameters of a URL, by name."""
NO_FIELDS: Form = MappingProxyType({})


class Fields(Table):
    """
    The values of a form's fields in one request.

    `fields[key]` validates and converts one value, and treats null as absent. All methods raise RequestError
    for an invalid value.
    """

    noun = "object"
    takes_single = False

    def __init__(
        self, values: Mapping[str, Any], form: Form, _problems: object = None, place: str = ""
    ) -> None:
        super().__init__(values, form, [], place)
        self.form = form
        if self.problems:
            raise RequestError("; ".join(self.problems))

    def __getitem__(self, key: str) -> Any:
        field = self.form[key]
        if self.values.get(key) is not None:
            return field.read(self, key)
        if field.missing_message:
            self.reject(key, field.missing_message)
        return field.default

    def reject(self, key: str, sentence: str) -> NoReturn:
        """Rejects the value of a field by raising RequestError."""
        raise RequestError(f"{self.place}{key}: {sentence}")

    def check_text(self, key: str, text: str, characters_max: int) -> str:
        """Checks the length and characters of a string from the field `key`, and returns the string."""
        if not 0 < len(text) <= characters_max:
            self.reject(key, f"expected 1 to {characters_max} characters, not {len(text)}")
        if _FORBIDDEN.search(text):
            self.reject(key, "control characters and lone surrogates are not allowed")
        return text

    def parse(self, key: str, text: str, parse: Callable[[str], T]) -> T:
        """Validates a string from the field `key`, and converts it to an address or range with `parse`."""
        checked = self.check_text(key, text, ADDRESSES_CHARACTERS_MAX)
        try:
            return parse(checked)
        except ValueError as error:
            self.reject(key, str(error))


class Body(NamedTuple):
    """The definition of a request's JSON body."""

    name: str
    """The name of the body's schema in `openapi.json`."""
    form: Form = NO_FIELDS
    """The body's fields. It is empty if they are defined elsewhere, where `tools/openapi` finds them."""
    is_optional: bool = False
    exclusions: Mapping[str, tuple[str, ...]] = MappingProxyType({})
    """Maps a field's name to the fields that cannot be combined with it."""

    def fields(self, document: Mapping[str, Any]) -> Fields:
        """Returns the fields of a parsed body. Raises RequestError if a field is unknown or missing."""
        fields = Fields(document, self.form)
        for key, field in self.form.items():
            if field.missing_message and document.get(key) is None:
                fields.reject(key, field.missing_message)
        return fields


def parse_query(parameters: Iterable[tuple[str, str]], form: Form) -> Fields:
    """Returns the parameters of a URL as fields. Raises RequestError if one is unknown or repeated."""
    query: dict[str, str] = {}
    for name, value in parameters:
        if name not in form:
            hint = f"use {', '.join(form)}" if form else "this route takes none"
            raise RequestError(f"{name}: unknown parameter; {hint}")
        if name in query:
            raise RequestError(f"{name}: given twice")
        query[name] = value
    return Fields(query, form)


def line_schema(characters_max: int) -> Schema:
    """Returns the JSON Schema for the strings that `Fields.check_text` accepts."""
    return {"type": "string", "minLength": 1, "maxLength": characters_max, "pattern": f"^[^{_CONTROL}]*$"}


def text(description: str) -> Field:
    """Returns a field that accepts any string."""
    return Field(description, {"type": "string"}, Fields.text)


def line(description: str, characters_max: int = NAME_CHARACTERS_MAX, default: str | None = "") -> Field:
    """Returns a field for a non-empty string without control characters."""

    def read(fields: Fields, key: str) -> str:
        return fields.check_text(key, fields.text(key), characters_max)

    return Field(description, line_schema(characters_max), read, default)


def short_line(description: str, bytes_max: int) -> Field:
    """Returns a field like `line`, whose length is limited in UTF-8 bytes instead of characters."""

    def read(fields: Fields, key: str) -> str:
        value = fields.check_text(key, fields.text(key), bytes_max)
        if len(value.encode()) > bytes_max:
            fields.reject(key, f"expected at most {bytes_max} bytes of UTF-8, not {len(value.encode())}")
        return value

    return Field(f"{description} At most {bytes_max} bytes of UTF-8.", line_schema(bytes_max), read, "")


def names(description: str, characters_max: int = NAME_CHARACTERS_MAX, count_max: int | None = None) -> Field:
    """Returns a field for a list of non-empty strings without control characters, read as a tuple."""

    def read(fields: Fields, key: str) -> tuple[str, ...]:
        values = tuple(fields.check_text(key, name, characters_max) for name in fields.texts(key))
        if count_max is not None and len(values) > count_max:
            fields.reject(key, f"expected at most {count_max} names, not {len(values)}")
        return values

    limit = {} if count_max is None else {"maxItems": count_max}
    return Field(description, {"type": "array", "items": line_schema(characters_max), **limit}, read, ())


def parsed(description: str, parse: Callable[[str], object]) -> Field:
    """Returns a field for an address or a range, which `parse` converts."""

    def read(fields: Fields, key: str) -> object:
        return fields.parse(key, fields.text(key), parse)

    return Field(description, line_schema(ADDRESSES_CHARACTERS_MAX), read)


def parsed_list(description: str, parse: Callable[[str], object], count_max: int) -> Field:
    """Returns a field for a non-empty list of addresses, which `parse` converts."""

    def read(fields: Fields, key: str) -> list[object]:
        texts = fields.texts(key)
        if not 0 < len(texts) <= count_max:
            fields.reject(key, f"expected a list of 1 to {count_max} addresses")
        return [fields.parse(key, address, parse) for address in texts]

    items = line_schema(ADDRESSES_CHARACTERS_MAX)
    return Field(description, {"type": "array", "items": items, "minItems": 1, "maxItems": count_max}, read)


def number(description: str, minimum: int, maximum: int | None = None) -> Field:
    """Returns a field for an integer within inclusive bounds."""
    schema = {"type": "integer", "minimum": minimum} | ({} if maximum is None else {"maximum": maximum})
    return Field(description, schema, lambda fields, key: fields.number(key, minimum, maximum))


def switch(description: str, *, default: bool | None = False) -> Field:
    """Returns a field for a JSON boolean."""
    return Field(description, {"type": "boolean"}, Fields.switch, default=default)


def labels(description: str, default: tuple[()] | None = (), characters_max: int = LABEL_BYTES_MAX) -> Field:
    """Returns a field for an object with string values, read as sorted key-value pairs."""

    def read(fields: Fields, key: str) -> tuple[tuple[str, str], ...]:
        pairs = fields.pairs(key)
        if len(pairs) > LABELS_MAX:
            fields.reject(key, f"expected at most {LABELS_MAX} labels, not {len(pairs)}")
        for part in (*pairs, *filter(None, pairs.values())):
            fields.check_text(key, part, characters_max)
        return tuple(sorted(pairs.items()))

    name = line_schema(characters_max)
    entries = {"propertyNames": name, "additionalProperties": {**name, "minLength": 0}}
    return Field(description, {"type": "object", "maxProperties": LABELS_MAX, **entries}, read, default)


def nested(description: str, body: Body) -> Field:
    """Returns a field for a nested object, read as `Fields`. `tools/openapi` resolves its `$ref`."""
    return Field(description, {"$ref": body}, lambda fields, key: fields.table(key, body.form))


def nested_list(description: str, body: Body, count_max: int) -> Field:
    """Returns a field for a list of nested objects, each read as `Fields`."""

    def read(fields: Fields, key: str) -> list[Fields]:
        items = fields.values[key]
        if not isinstance(items, list) or len(items) > count_max:
            fields.reject(key, f"expected a list of at most {count_max} objects")
        return [Fields({key: item}, {key: nested("", body)})[key] for item in items]

    return Field(description, {"type": "array", "items": {"$ref": body}, "maxItems": count_max}, read, ())


def flag(description: str) -> Field:
    """Returns a URL parameter that is `true` or `false`, and defaults to false."""

    def read(query: Fields, name: str) -> bool:
        value = query.text(name)
        if value not in {"true", "false"}:
            query.reject(name, f"expected true or false, not {value!r}")
        return value == "true"

    return Field(description, {"type": "boolean", "default": False}, read, default=False)


def seconds(description: str, default_s: float, max_s: float) -> Field:
    """Returns a URL parameter for a duration in seconds."""

    def read(query: Fields, name: str) -> float:
        try:
            value_s = float(query.text(name))
        except ValueError:
            raise RequestError(f"{name}: expected a number of seconds") from None
        if not 0 <= value_s <= max_s:
            query.reject(name, f"expected 0 to {max_s:g} seconds")
        return value_s

    schema = {"type": "number", "minimum": 0, "maximum": max_s, "default": default_s}
    return Field(description, schema, read, default_s)
