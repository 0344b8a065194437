"""Lists that are parsed as they arrive."""

from __future__ import annotations

import json

import pytest

from weaveipam.kube.client import Object
from weaveipam.kube.list_parser import ListParser

ITEMS = [{"name": 'ü "items":[{', "items": [{}]}, {"name": "}]", "number": 12}, {"name": ""}]
METADATA = {"resourceVersion": "5"}


def parse(content: bytes, size: int) -> Object:
    """Parses a list in chunks of `size` bytes, and keeps only the items' names."""
    parser = ListParser(lambda item: {"name": item["name"]})
    for start in range(0, len(content), size):
        parser.feed(content[start : start + size])
    return parser.finish()


@pytest.mark.parametrize("items", [ITEMS, [], None])
@pytest.mark.parametrize(("sort_keys", "indent"), [(False, None), (True, 2)])
def test_any_chunks_give_the_same_list(items: list[Object] | None, indent: int, *, sort_keys: bool) -> None:
    """The metadata comes before the items of built-in kinds, and after those of custom resources."""
    document = {"metadata": METADATA, "items": items}
    content = json.dumps(document, sort_keys=sort_keys, indent=indent, ensure_ascii=False).encode()

    for size in range(1, len(content) + 1):
        assert parse(content, size) == {**document, "items": [{"name": it["name"]} for it in items or ()]}


def test_a_truncated_list_is_an_error() -> None:
    """It must not look like a list with fewer objects."""
    content = json.dumps({"metadata": METADATA, "items": ITEMS}).encode()

    for length in range(len(content)):
        with pytest.raises(json.JSONDecodeError):
            parse(content[:length], 7)


def test_an_item_is_reduced_before_the_next_arrives() -> None:
    """So the memory that a list needs does not depend on the size of the response."""
    seen: list[Object] = []

    def keep(item: Object) -> Object:
        seen.append(item)
        return {}

    ListParser(keep).feed(b'{"items":[{"name":"a"},{"na')

    assert seen == [{"name": "a"}]
