"""The description of the HTTP API, for tests."""

import json
from importlib.resources import files
from typing import Any

DOCUMENT = json.loads(files("weaveipam.daemon.http").joinpath("openapi.json").read_text())


def closed(node: Any) -> Any:
    """Returns the document with additional properties forbidden. The published one allows new fields."""
    if isinstance(node, list):
        return [*map(closed, node)]
    if not isinstance(node, dict):
        return node
    more = {"additionalProperties": False} if "properties" in node else {}
    return more | {key: closed(value) for key, value in node.items()}
