"""Parses Kubernetes objects from the output of `kubectl get -o json` or `kubectl get -o yaml`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from weaveipam.config.file_formats import reject_duplicate_keys
from weaveipam.config.yaml import TextError, documents
from weaveipam.core.protocol.text import decode_text
from weaveipam.kube.client import Object

_WHITESPACE = re.compile(r"\s*")


def read_objects(content: bytes) -> list[Object]:
    """
    Returns the objects in a JSON or YAML text, in order. `List` objects are replaced by their items.

    The text can contain any number of documents in the same format, even if they were simply concatenated
    without separators.

    Raises:
        ValueError: the text is malformed. The message gives the location, and says what was expected.
    """
    text = decode_text(content)
    try:
        read = _json_documents if text.lstrip()[:1] in {"{", "["} else _yaml_documents
        return [item for document in read(text) for item in _objects(document, {})]
    except RecursionError:
        raise ValueError("it is nested too deeply for Kubernetes objects") from None


def _objects(document: Any, inherited: Object) -> Iterator[Object]:
    """Yields the objects in a document. List items that have no `kind` inherit it from their list."""
    if document is None:  # an empty YAML document
        return
    if isinstance(document, list):
        for item in document:
            yield from _objects(item, inherited)
        return
    if not isinstance(document, dict):
        raise ValueError("expected Kubernetes objects, as kubectl get -o yaml prints them")  # noqa: TRY004 - invalid input
    merged = inherited | document
    kind = merged.get("kind")
    if not isinstance(kind, str):
        raise ValueError("an object has no kind; use the output of kubectl get -o yaml")  # noqa: TRY004 - invalid input
    if kind.endswith("List") and isinstance(merged.get("items", []), list | None):
        item_defaults = {"apiVersion": merged.get("apiVersion"), "kind": kind.removesuffix("List")}
        yield from _objects(merged.get("items") or [], item_defaults if item_defaults["kind"] else {})
    else:
        yield merged


def _json_documents(text: str) -> Iterator[Any]:
    decoder, offset = json.JSONDecoder(object_pairs_hook=reject_duplicate_keys), _skip_whitespace(text, 0)
    while offset < len(text):
        try:
            document, end = decoder.raw_decode(text, offset)
        except ValueError as error:
            raise ValueError(f"not valid JSON: {error}") from None
        yield document
        offset = _skip_whitespace(text, end)


def _skip_whitespace(text: str, offset: int) -> int:
    match = _WHITESPACE.match(text, offset)
    return match.end() if match else offset


def _yaml_documents(text: str) -> Iterator[Any]:
    separated, added = _insert_separators(text)
    try:
        yield from documents(separated)
    except TextError as error:
        line = error.line - sum(number < error.line for number in added)
        raise ValueError(f"not valid YAML: line {line}: {error}") from None


def _insert_separators(text: str) -> tuple[str, list[int]]:
    """
    Inserts `---` between concatenated kubectl outputs, each of which starts with `apiVersion`.

    Returns the new text and the numbers of the inserted lines, so that errors can report the original line.
    """
    lines: list[str] = []
    added: list[int] = []
    in_document = False
    for line in text.split("\n"):
        if line.startswith("---"):
            in_document = False
        elif line.startswith("apiVersion:"):
            if in_document:
                lines.append("---")
                added.append(len(lines))
            in_document = True
        lines.append(line)
    return "\n".join(lines), added
