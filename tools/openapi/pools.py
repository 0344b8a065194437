"""Builds the JSON Schemas for pool settings, with the descriptions in `tools/pool_settings.toml`."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable, Mapping
from pathlib import Path

from tools.openapi.responses import by_name, nullable, ref
from tools.pool_settings import ROUTE, SCHEMAS, TEXT, Docs, one_line
from weaveipam.config.pool_settings import DNS_SETTINGS, RANGE_SETTINGS, SETTINGS, Setting, Type
from weaveipam.daemon.http.fields import Schema

_TEXTS: Schema = {"type": "array", "items": TEXT}
_ONE_OR_MORE: Schema = {"anyOf": [_TEXTS, TEXT]}
_LISTS = (Type.TEXTS, Type.RANGES, Type.PREFIX_LENGTHS)
_RESPONSE_SCHEMAS: Mapping[Type, Schema] = {
    **dict.fromkeys(_LISTS, _TEXTS),
    Type.GATEWAYS: _ONE_OR_MORE,
    Type.DNS: ref("Dns"),
    Type.ROUTES: {"type": "array", "items": ref("Route")},
}
"""The schemas in responses, for the setting types that differ from the CRD's `SCHEMAS`."""
_REQUEST_SCHEMAS: Mapping[Type, Schema] = {
    **dict.fromkeys((*_LISTS, Type.GATEWAYS), _ONE_OR_MORE),
    Type.DNS: ref("DnsSettings"),
    Type.ROUTES: {"type": "array", "items": ref("RouteSettings")},
    Type.LABELS: by_name(nullable(TEXT)),
    Type.ADDRESSES_BY_NAME: by_name(nullable(_ONE_OR_MORE)),
}
"""The schemas in requests, which accept a single string in place of a list, and null for the default."""


def _description(docs: Docs) -> str:
    """Returns a setting's description as plain sentences, without Markdown links and in JSON terms."""
    text = one_line(docs.get("manual", docs["explain"]))
    if "default" in docs:
        text = f"{text.removesuffix('.')}. Default: {docs['default']}"
    text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", one_line(text)).replace("table", "object")
    return text[0].upper() + text[1:].replace("a object", "an object").removesuffix(".") + "."


def _properties(settings: Iterable[Setting], docs: Docs, *, is_request: bool) -> Schema:
    """Returns the schema of each setting by its key, in the form that requests or responses use."""
    properties = {}
    for setting in settings:
        schema = {**SCHEMAS, **(_REQUEST_SCHEMAS if is_request else _RESPONSE_SCHEMAS)}[setting.type]
        if setting.type is Type.NUMBER:
            schema = {**schema, "minimum": setting.bounds[0], "maximum": setting.bounds[1]}
        if setting.choices:
            schema = {
                **schema,
                "enum": [*setting.choices, *([""] if is_request and not setting.default else [])],
            }
        if setting.key == "ranges":
            entries = {
                "type": "array",
                "items": {"anyOf": [TEXT, ref("RangeSettings" if is_request else "Range")]},
            }
            schema = {"anyOf": [entries, TEXT]} if is_request else entries
        schema = {"description": _description(docs[setting.key]).replace("A object", "An object"), **schema}
        properties[setting.key] = nullable(schema) if is_request else schema
    return properties


def _object(description: str, properties: Schema, *required: str, is_request: bool) -> Schema:
    schema = {"description": description, "type": "object", "required": [*required], "properties": properties}
    return schema | ({"additionalProperties": False} if is_request else {})


def schemas() -> dict[str, Schema]:
    """Returns the schemas for pool settings in requests and responses, by name."""
    docs = tomllib.loads((Path(__file__).parents[1] / "pool_settings.toml").read_text())
    by_schema_name = {}
    for is_request, suffix in ((False, ""), (True, "Settings")):
        dns = _properties(DNS_SETTINGS, docs["dns"], is_request=is_request)
        range_settings = _properties(RANGE_SETTINGS, docs, is_request=is_request)
        range_settings["range"] = {"description": "A CIDR, `FIRST-LAST`, or one address.", **TEXT}
        route: Schema = {**ROUTE}["properties"]  # type: ignore[assignment] # a schema
        by_schema_name[f"Dns{suffix}"] = _object(
            "DNS settings, returned with each address.", dns, is_request=is_request
        )
        by_schema_name[f"Range{suffix}"] = _object(
            "A range with its own settings.", range_settings, "range", is_request=is_request
        )
        route = {**route, "gw": nullable(route["gw"])} if is_request else route
        by_schema_name[f"Route{suffix}"] = _object(
            "A route, returned with each address.", route, "dst", is_request=is_request
        )
    in_response, in_request = (
        _properties(SETTINGS.values(), docs, is_request=is_request) for is_request in (False, True)
    )
    in_request["hold"] = {
        "description": "Replaces the addresses that are held for a restore. Default: they stay held.",
        **nullable({"type": "array", "items": TEXT}),
    }
    in_request["held_blocks"] = {
        "description": "With `hold` and `per_node`: the block that each node should take, as `NODE=CIDR`.",
        **nullable({"type": "array", "items": TEXT}),
    }
    sources = {
        "parent": {"description": "The pool from which to take a free block.", **nullable(TEXT)},
        "selector": {"description": "Selects the parent pool by its labels.", **nullable(TEXT)},
    }
    additions = {
        key: {"description": description, **nullable({"type": "array", "items": TEXT})}
        for key, description in (
            ("add_ranges", "Ranges to add. Range settings such as `gateway` then apply only to them."),
            ("add_exclude", "Addresses to exclude, in addition to those that are excluded."),
            ("add_reserve", "Addresses to reserve, in addition to those that are reserved."),
        )
    }
    new = _object("The settings of a new pool.", in_request | sources, "name", "ranges", is_request=True)
    return by_schema_name | {
        "PoolDefinition": _object(
            "The settings of a pool, without defaults.", in_response, "name", "ranges", is_request=False
        ),
        "NewPool": {**new, "examples": [{"name": "vms", "ranges": ["10.40.0.0/24"]}]},
        "PoolReplacement": _object("All settings of a pool.", in_request, "ranges", is_request=True),
        "PoolPatch": _object("The settings to change.", in_request | additions, is_request=True),
    }
