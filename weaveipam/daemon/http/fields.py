"""
The kinds of fields and parameters in requests.

Each function here makes a check and its JSON Schema from the same arguments. So the two cannot differ.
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
"""Most characters of a range: two IPv6 addresses, with their last 32 bits written as IPv4."""
_CONTROL = r"\x00-\x1f\x7f-\x9f"
_UNFIT = re.compile(rf"[{_CONTROL}\ud800-\udfff]")
"""Control characters and lone surrogates."""


class Field(NamedTuple):
    """A field of a body, or a parameter of a URL."""

    description: str
    """For users. Empty: requests cannot use it, and it only gets a better message than an unknown one."""
    schema: Schema
    read: Callable[[Fields, str], Any]
    """Checks and converts the value of a key that is present."""
    absent: Any = None
    """The value if the key is absent."""
    missing: str = ""
    """The message if it is absent. Empty: it is optional."""

    def about(self, description: str) -> Field:
        """The same field with another description."""
        return self._replace(description=description)

    def required(self, missing: str = "missing") -> Field:
        """The same field, which requests must have."""
        return self._replace(missing=missing)

    def like(self, example: object) -> Field:
        """The same field with an example."""
        return self._replace(schema={**self.schema, "examples": [example]})


Form: TypeAlias = Mapping[str, Field]
"""All fields of an object, or all parameters of a URL."""
NO_FIELDS: Form = MappingProxyType({})


class Fields(Table):
    """
    The values of a form in one request. `fields[key]` checks and converts one. Null counts as absent.

    The methods raise a RequestError for a wrong value.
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
        if field.missing:
            self.wrong(key, field.missing)
        return field.absent

    def wrong(self, key: str, sentence: str) -> NoReturn:
        """Refuses the value of a field."""
        raise RequestError(f"{self.place}{key}: {sentence}")

    def fitting(self, key: str, text: str, characters_max: int) -> str:
        """Returns a text of a field if its length and characters are allowed."""
        if not 0 < len(text) <= characters_max:
            self.wrong(key, f"expected 1 to {characters_max} characters, not {len(text)}")
        if _UNFIT.search(text):
            self.wrong(key, "control characters and lone surrogates are not allowed")
        return text

    def parse(self, key: str, text: str, parse: Callable[[str], T]) -> T:
        """Converts a text of a field to an address or a range."""
        fitting = self.fitting(key, text, ADDRESSES_CHARACTERS_MAX)
        try:
            return parse(fitting)
        except ValueError as error:
            self.wrong(key, str(error))


class Body(NamedTuple):
    """The JSON object in a request."""

    name: str
    """Its name in `openapi.json`."""
    form: Form = NO_FIELDS
    """Empty if another table has its fields. `tools/openapi` then takes them from there."""
    is_optional: bool = False
    exclusions: Mapping[str, tuple[str, ...]] = MappingProxyType({})
    """For some fields, the others that a request cannot have beside them."""

    def fields(self, document: Mapping[str, Any]) -> Fields:
        """The fields of a body. Raises RequestError if one is unknown or missing."""
        fields = Fields(document, self.form)
        for key, field in self.form.items():
            if field.missing and document.get(key) is None:
                fields.wrong(key, field.missing)
        return fields


def query_of(parameters: Iterable[tuple[str, str]], form: Form) -> Fields:
    """The parameters of a URL. Raises RequestError if one is unknown or repeated."""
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
    """The texts that `Fields.fitting` allows."""
    return {"type": "string", "minLength": 1, "maxLength": characters_max, "pattern": f"^[^{_CONTROL}]*$"}


def text(description: str) -> Field:
    """Any string."""
    return Field(description, {"type": "string"}, Fields.text)


def line(description: str, characters_max: int = NAME_CHARACTERS_MAX, absent: str | None = "") -> Field:
    """A string without control characters, which is not empty."""

    def read(fields: Fields, key: str) -> str:
        return fields.fitting(key, fields.text(key), characters_max)

    return Field(description, line_schema(characters_max), read, absent)


def short_line(description: str, bytes_max: int) -> Field:
    """A `line` with a limit in bytes."""

    def read(fields: Fields, key: str) -> str:
        value = fields.fitting(key, fields.text(key), bytes_max)
        if len(value.encode()) > bytes_max:
            fields.wrong(key, f"expected at most {bytes_max} bytes of UTF-8, not {len(value.encode())}")
        return value

    return Field(f"{description} At most {bytes_max} bytes of UTF-8.", line_schema(bytes_max), read, "")


def names(description: str, characters_max: int = NAME_CHARACTERS_MAX, most: int | None = None) -> Field:
    """A list of such lines, read as a tuple."""

    def read(fields: Fields, key: str) -> tuple[str, ...]:
        found = tuple(fields.fitting(key, name, characters_max) for name in fields.texts(key))
        if most is not None and len(found) > most:
            fields.wrong(key, f"expected at most {most} names, not {len(found)}")
        return found

    limit = {} if most is None else {"maxItems": most}
    return Field(description, {"type": "array", "items": line_schema(characters_max), **limit}, read, ())


def parsed(description: str, parse: Callable[[str], object]) -> Field:
    """An address or a range, which `parse` converts."""

    def read(fields: Fields, key: str) -> object:
        return fields.parse(key, fields.text(key), parse)

    return Field(description, line_schema(ADDRESSES_CHARACTERS_MAX), read)


def parsed_list(description: str, parse: Callable[[str], object], most: int) -> Field:
    """A list of addresses, which is not empty."""

    def read(fields: Fields, key: str) -> list[object]:
        texts = fields.texts(key)
        if not 0 < len(texts) <= most:
            fields.wrong(key, f"expected a list of 1 to {most} addresses")
        return [fields.parse(key, address, parse) for address in texts]

    items = line_schema(ADDRESSES_CHARACTERS_MAX)
    return Field(description, {"type": "array", "items": items, "minItems": 1, "maxItems": most}, read)


def number(description: str, least: int, greatest: int | None = None) -> Field:
    """An integer."""
    schema = {"type": "integer", "minimum": least} | ({} if greatest is None else {"maximum": greatest})
    return Field(description, schema, lambda fields, key: fields.number(key, least, greatest))


def switch(description: str) -> Field:
    """True or false. The default is false."""
    return Field(description, {"type": "boolean"}, Fields.switch, absent=False)


def labels(description: str, absent: tuple[()] | None = (), characters_max: int = LABEL_BYTES_MAX) -> Field:
    """An object of strings, read as sorted pairs."""

    def read(fields: Fields, key: str) -> tuple[tuple[str, str], ...]:
        pairs = fields.pairs(key)
        if len(pairs) > LABELS_MAX:
            fields.wrong(key, f"expected at most {LABELS_MAX} labels, not {len(pairs)}")
        for part in (*pairs, *filter(None, pairs.values())):
            fields.fitting(key, part, characters_max)
        return tuple(sorted(pairs.items()))

    name = line_schema(characters_max)
    entries = {"propertyNames": name, "additionalProperties": {**name, "minLength": 0}}
    return Field(description, {"type": "object", "maxProperties": LABELS_MAX, **entries}, read, absent)


def nested(description: str, body: Body) -> Field:
    """An object in a body, read as `Fields`. Its schema is the `Body`, which `tools/openapi` replaces."""
    return Field(description, {"$ref": body}, lambda fields, key: fields.table(key, body.form))


def flag(description: str) -> Field:
    """A parameter that is `true` or `false`. The default is false."""

    def read(query: Fields, name: str) -> bool:
        value = query.text(name)
        if value not in {"true", "false"}:
            query.wrong(name, f"expected true or false, not {value!r}")
        return value == "true"

    return Field(description, {"type": "boolean", "default": False}, read, absent=False)


def seconds(description: str, default_s: float, most_s: float) -> Field:
    """A parameter with a number of seconds."""

    def read(query: Fields, name: str) -> float:
        try:
            value_s = float(query.text(name))
        except ValueError:
            raise RequestError(f"{name}: expected a number of seconds") from None
        if not 0 <= value_s <= most_s:
            query.wrong(name, f"expected 0 to {most_s:g} seconds")
        return value_s

    schema = {"type": "number", "minimum": 0, "maximum": most_s, "default": default_s}
    return Field(description, schema, read, default_s)
