"""
Generates the parts of the manual and of the WeavePool CRD that describe the pool settings.

`make generate` runs this. With `--check` it changes nothing, and fails if a file is out of date.
"""

from __future__ import annotations

import sys
import textwrap
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeAlias

import yaml

from weaveipam.config.pool_settings import DNS_SETTINGS, NAME, RANGE_SETTINGS, SETTINGS, Setting, Type
from weaveipam.controller.pools.spec import INTEGER_MAX, camel
from weaveipam.core.protocol.values import NAME_CHARACTERS_MAX

Schema: TypeAlias = dict[str, Any]
Docs: TypeAlias = Mapping[str, Any]
"""The descriptive texts from pool_settings.toml: either the whole file, or the table for one setting."""

ROOT = Path(__file__).resolve().parents[1]
BEGIN = "`make generate` writes the following lines from the settings of pools."
END = "End of the generated lines."
COLUMNS = 110

TEXT = {"type": "string"}
RANGE = {**TEXT, "maxLength": 79, "pattern": "^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$"}
"""The schema of an address range. The longest is two IPv6 addresses of 39 characters, joined by a hyphen."""
ROUTE = {
    "type": "object",
    "required": ["dst"],
    "properties": {
        "dst": {**TEXT, "description": "The destination, a CIDR."},
        "gw": {**TEXT, "description": "The gateway. Defaults to the pool's gateway."},
    },
}
SCHEMAS: Mapping[Type, Schema] = {
    Type.NAME: {**TEXT, "maxLength": NAME_CHARACTERS_MAX, "pattern": f"^{NAME.pattern}$"},
    Type.TEXT: TEXT,
    Type.TEXTS: {"type": "array", "items": TEXT},
    Type.SELECTOR: TEXT,
    Type.SWITCH: {"type": "boolean"},
    Type.NUMBER: {"type": "integer"},
    Type.RANGES: {"type": "array", "items": RANGE},
    Type.GATEWAYS: {**TEXT, "pattern": "^(none|[0-9a-fA-F:.]+(, ?[0-9a-fA-F:.]+)*)$"},
    Type.PREFIX_LENGTHS: {"type": "array", "maxItems": 2, "items": {**TEXT, "pattern": "^/?[0-9]{1,3}$"}},
    Type.DNS: {"type": "object"},
    Type.ROUTES: {"type": "array", "items": ROUTE},
    Type.LABELS: {"type": "object", "additionalProperties": TEXT},
    Type.ADDRESSES_BY_NAME: {
        "type": "object",
        "additionalProperties": {"type": "array", "maxItems": 2, "items": TEXT},
    },
}
LARGE_NUMBER = {"x-kubernetes-int-or-string": True, "pattern": "^[1-9][0-9]*$"}
"""The schema of a number that can exceed a 64-bit integer, and can therefore be written as a string."""


def one_line(text: str) -> str:
    """Joins the lines of a text into one line."""
    return " ".join(text.split())


def properties(settings: Iterable[Setting], docs: Docs) -> Schema:
    """Returns the schema of each setting, by its field name in the Kubernetes API."""
    return {camel(setting.key): schema_of(setting, docs[setting.key]) for setting in settings}


def schema_of(setting: Setting, docs: Docs) -> Schema:
    """Returns the CRD schema of one setting. `docs` is the setting's table in pool_settings.toml."""
    minimum, maximum = setting.bounds
    schema = {"description": one_line(docs["explain"])}
    if maximum > INTEGER_MAX:
        return {**schema, **LARGE_NUMBER, "minimum": minimum}
    constraints: Schema = {"enum": list(setting.choices)} if setting.choices else {}
    if setting.type is Type.NUMBER:
        constraints = {"minimum": minimum, "maximum": maximum}
    elif setting.type is Type.DNS:
        constraints = {"properties": properties(DNS_SETTINGS, docs)}
    return {**schema, **SCHEMAS[setting.type], **constraints}


def definition(docs: Docs) -> Iterator[str]:
    """Returns the YAML lines for the properties of `spec` in the WeavePool CRD."""
    one_range = {"description": "A CIDR, a range such as 10.32.0.5-10.32.0.9, or a single address.", **RANGE}
    subnets = {
        "description": "Additional ranges, each with its own settings, which override the pool's.",
        "type": "array",
        "items": {
            "type": "object",
            "required": ["range"],
            "properties": {"range": one_range, **properties(RANGE_SETTINGS, docs)},
        },
    }
    return yaml_lines({**properties(map(SETTINGS.__getitem__, docs), docs), "subnets": subnets}, " " * 16)


def yaml_lines(schema: Schema, indent: str) -> Iterator[str]:
    """Yields a schema as YAML lines, with wrapped descriptions and each list on one line."""
    for key, value in schema.items():
        if isinstance(value, dict):
            yield f"{indent}{key}:"
            yield from yaml_lines(value, f"{indent}  ")
        else:
            style = None if isinstance(value, list) else False
            text = yaml.safe_dump({key: value}, width=sys.maxsize, default_flow_style=style)
            yield from textwrap.wrap(
                text, COLUMNS, initial_indent=indent, subsequent_indent=f"{indent}  ", break_on_hyphens=False
            )


def key_table(docs: Docs) -> Iterator[str]:
    """Yields the lines of the table of pool settings in config.md."""
    yield "| `[[pool]]` setting | Description | Default |"
    yield "| --- | --- | --- |"
    for key, texts in docs.items():
        yield one_line(f"| `{key}` | {texts['manual']} | {texts.get('default', '')} |")


def flag_table(docs: Docs) -> Iterator[str]:
    """Yields the lines of the table of pool flags in cli.md."""
    yield "| Option of `pool create` and `pool change` | [Key in the configuration](config.md#pools) |"
    yield "| --- | --- |"
    for key in docs:
        setting = SETTINGS[key]
        flags = [part.flag for part in (DNS_SETTINGS if setting.type is Type.DNS else [setting]) if part.flag]
        if setting.type is Type.SWITCH:
            flags += [flag.replace("--", "--no-") for flag in flags]
        if flags:
            cell = ", ".join(f"`{flag}`" for flag in flags).replace("|", "\\|")
            yield f"| {cell} | `{key}` |"


def with_lines(text: str, lines: Iterable[str]) -> str:
    """Returns `text` with the lines between the `BEGIN` and `END` comments replaced by `lines`."""
    start = text.index("\n", text.index(BEGIN)) + 1
    stop = text.rindex("\n", 0, text.index(END)) + 1
    return text[:start] + "".join(f"{line}\n" for line in lines) + text[stop:]


def main(*, check: bool) -> str | None:
    """Writes or checks the files. Returns an error message, or None."""
    docs = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    if unmatched := docs.keys() ^ SETTINGS.keys():
        return f"tools/pool_settings.toml needs one table for each setting: {', '.join(sorted(unmatched))}"
    parts = {
        "deploy/kubernetes/objects.yaml": [*definition(docs)],
        "docs/reference/config.md": ["", *key_table(docs), ""],
        "docs/reference/cli.md": ["", *flag_table(docs), ""],
    }
    stale = []
    for name, lines in parts.items():
        current = (ROOT / name).read_text()
        if (generated := with_lines(current, lines)) != current:
            stale.append(name)
            if not check:
                (ROOT / name).write_text(generated)
    return f"out of date: {', '.join(stale)}. Run `make generate`" if check and stale else None


if __name__ == "__main__":
    sys.exit(main(check="--check" in sys.argv[1:]))
