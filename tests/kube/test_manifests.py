"""Kubernetes objects are read from the output of kubectl."""

import json
from collections.abc import Callable

import pytest
import yaml

from weaveipam.kube.manifests import read_objects

PODS = [
    {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"on": "1", "zone": "010"}}}
    for name in ("web-0", "web-1")
]
LIST = {"apiVersion": "v1", "items": PODS, "kind": "List", "metadata": {"resourceVersion": ""}}


@pytest.mark.parametrize("write", [json.dumps, yaml.safe_dump])
def test_both_formats_give_the_same_objects(write: Callable[[object], str]) -> None:
    """Lists are replaced by their items, and joined outputs are read one after the other."""
    one, whole = write(PODS[0]) + "\n", write(LIST) + "\n"
    assert PODS == read_objects(whole.encode())
    assert [PODS[0], *PODS, PODS[0]] == read_objects((one + whole + one).encode())
    assert PODS == read_objects(whole.encode("utf-16"))  # PowerShell writes this


def test_documents_can_be_separated() -> None:
    """Documents can be separated as in manifests, with comments and empty documents."""
    text = "---\n# first\n" + "---\n".join(map(yaml.safe_dump, PODS)) + "---\n"
    assert PODS == read_objects(text.encode())


def test_items_get_the_kind_of_their_list() -> None:
    """Items inherit the kind of their list, because `kubectl get --raw` omits it from the items."""
    listed = {"apiVersion": "x/v1", "kind": "IPPoolList", "items": [{"metadata": {"name": "a"}}]}
    assert [{"apiVersion": "x/v1", "kind": "IPPool", "metadata": {"name": "a"}}] == read_objects(
        json.dumps(listed).encode()
    )


def test_values_have_the_types_of_kubernetes() -> None:
    """As in kubectl, only unquoted words are read as numbers, Booleans or null."""
    text = "kind: A\nvalues: [1, -2, null, ~, true, false, '1', \"null\", 1.5, 10.0.0.1, 010, on]\nempty:\n"
    (found,) = read_objects(text.encode())
    assert [1, -2, None, None, True, False, "1", "null", "1.5", "10.0.0.1", "010", True] == found["values"]
    assert found["empty"] is None


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("NAME  CIDR\npool  10.0.0.0/16\n", "expected Kubernetes objects"),
        ("a: b\n", "no kind"),
        ('{"kind": ', "not valid JSON"),
        ("kind: [", "not valid YAML: line"),
        (
            "apiVersion: v1\nkind: A\napiVersion: v1\nkind: B\nx: 1\nx: 2\n",
            "line 6: the key 'x' appears twice",
        ),
        ('{"kind": "A", "x": 1, "x": 2}', "'x' appears twice"),
        ("? [a]\n: b\n", "line 1"),
        # The brackets are closed, so the text is too deep even if the stack is large enough to parse it.
        pytest.param("[" * 100_000 + "]" * 100_000, "too deeply", id="deep"),
    ],
)
def test_other_texts_are_refused(text: str, why: str) -> None:
    """Text that contains no Kubernetes objects is rejected with a message that says what was expected."""
    with pytest.raises(ValueError, match=r".") as caught:
        read_objects(text.encode())
    assert why in str(caught.value)
