"""Writing a status into YAML or JSON text."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.integrations.nephio.fill.text_edit import with_statuses
from weaveipam.integrations.nephio.fill.tree import TextError, parse

STATUS = {"prefix": "10.0.1.2/24"}
LINES = "status:\n  prefix: 10.0.1.2/24"


def filled(text: str, status: dict[str, Any] = STATUS) -> str:
    """The text in which each document, or each item of a list, has this status."""
    documents = parse(text)
    nodes = [node for root in documents for node in root.items or [root] if node.entries]
    return with_statuses(text, documents, dict.fromkeys(nodes, status))


ADDED = {
    "plain": ("a: 1\n", f"a: 1\n{LINES}\n"),
    "no final newline": ("a: 1", f"a: 1\n{LINES}"),
    "crlf": ("a: 1\r\n", "a: 1\r\nstatus:\r\n  prefix: 10.0.1.2/24\r\n"),
    "comments": (
        "a:\n  b: 'é😀'\t# why\n  # c: 2\n\n# next\n---\n---\n",
        f"a:\n  b: 'é😀'\t# why\n  # c: 2\n{LINES}\n\n# next\n---\n---\n",
    ),
    "documents": ("a: 1\n...\n--- # two\nb:\n", f"a: 1\n{LINES}\n...\n--- # two\nb:\n{LINES}\n"),
    "four spaces": ("a:\n    b: 1\n", "a:\n    b: 1\nstatus:\n    prefix: 10.0.1.2/24\n"),
    "list": ("- a: 1\n", "- a: 1\n  status:\n    prefix: 10.0.1.2/24\n"),
    "alias at the end": ("a: &x\n  b: 1\nc: *x\n", f"a: &x\n  b: 1\nc: *x\n{LINES}\n"),
    "block": ("a: |\n  x\n  # y\n\n", f"a: |\n  x\n  # y\n{LINES}\n\n"),
    "block that keeps lines": ("a: |+\n  x\n\n", f"a: |+\n  x\n\n{LINES}\n"),
    "block at the very end": ("z: 1\na: |\n  x", f"z: 1\n{LINES}\na: |\n  x"),
    "flow": ("{a: 1, }\n", '{a: 1, status: {prefix: "10.0.1.2/24"}, }\n'),
    "json": ('{"a":"\\ud83d\\ude00"}', '{"a":"\\ud83d\\ude00", "status": {"prefix": "10.0.1.2/24"}}'),
    "json with tabs": (
        '{\n\t"a": {\n\t\t"b": 1\n\t}\n}\n',
        '{\n\t"a": {\n\t\t"b": 1\n\t},\n\t"status": {\n\t\t"prefix": "10.0.1.2/24"\n\t}\n}\n',
    ),
}


@pytest.mark.parametrize(("before", "after"), ADDED.values(), ids=ADDED)
def test_a_status_is_added_in_the_style_of_the_text(before: str, after: str) -> None:
    """
    A status is added in the style of the text.

    Adding it again changes nothing, and removing it restores the original text.
    """
    assert filled(before) == after
    assert filled(after) == after
    assert filled(after, {}) == before


CHANGED = {
    "empty": ("status: {} # why\na: 1\n", "status: # why\n  prefix: 10.0.1.2/24\na: 1\n"),
    "null": ("a: 1\nstatus:\n", f"a: 1\n{LINES}\n"),
    "null at the very end": ("a: 1\nstatus:", f"a: 1\n{LINES}"),
    "empty value": ("a: 1\nstatus:\n  prefix:\n", f"a: 1\n{LINES}\n"),
    "quotes": ("status:\n prefix:   'x' # why\n", "status:\n prefix:   '10.0.1.2/24' # why\n"),
    "stale field": ("status:\n  prefix: x\n  gateway: y\na: 1\n", f"{LINES}\na: 1\n"),
    "other field": ("status:\n  gateway: y\na: 1\n", f"{LINES}\na: 1\n"),
    "flow": ("status: {gateway: y, prefix: x}\n", 'status: {prefix: "10.0.1.2/24"}\n'),
    "alias": ("a: &x {}\nstatus: *x\n", f"a: &x {{}}\n{LINES}\n"),
    "merged": (
        "- &x\n  a: 1\n- <<: *x\n",
        "- &x\n  a: 1\n  status:\n    prefix: 10.0.1.2/24\n- <<: *x\n  status:\n    prefix: 10.0.1.2/24\n",
    ),
}


@pytest.mark.parametrize(("before", "after"), CHANGED.values(), ids=CHANGED)
def test_a_status_is_changed_in_place(before: str, after: str) -> None:
    """A changed status keeps its position, comments and quotes."""
    assert filled(before) == after


def test_a_status_that_others_share_is_not_changed() -> None:
    """A status that other values share is not changed, because the alias would change them too."""
    with pytest.raises(TextError, match="without changing other values") as caught:
        filled("# first\nstatus: &x\n  prefix: old\ncopy: *x\n")
    assert caught.value.line == 2


TEXTS = st.sampled_from(
    ["", "x", "no", "1:20", "fd00::", "::1/128", "1e3", "a: b", "#", "it's", "1\n2\n", "ü"]
)
NAMES = st.sampled_from(["a", "b", "c", "status"])
VALUES = st.recursive(
    TEXTS | st.none() | st.booleans(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=6,
)


@pytest.mark.slow
@given(
    st.dictionaries(NAMES, VALUES),
    st.dictionaries(NAMES, VALUES),
    st.sampled_from(["block", "mixed", "flow", "json"]),
    st.integers(2, 5),
)
def test_other_readers_find_the_new_status(
    rest: dict[str, Any], status: dict[str, Any], style: str, indent: int
) -> None:
    """Other parsers find the new status, whatever the old status and its style. JSON stays JSON."""
    document = {"kind": "x", **rest}
    wanted = {**document, "status": status}
    if not status:
        del wanted["status"]
    if style == "json":
        assert json.loads(filled(json.dumps(document, indent=indent), status)) == wanted
    else:
        flow = {"block": False, "mixed": None, "flow": True}[style]
        text = yaml.safe_dump(document, default_flow_style=flow, indent=indent)
        assert yaml.safe_load(filled(text, status)) == wanted
