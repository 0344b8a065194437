"""YAML as operators write it."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from weaveipam.config.yaml import load
from weaveipam.integrations.nephio.fill.tree import parse
from weaveipam.kube.manifests import read_objects

READERS = [load, lambda text: read_objects(text.encode())[0], lambda text: parse(text)[0].value]
"""Of configurations, of Kubernetes objects, and of the files of `fill`."""


def test_only_plain_numbers_are_numbers() -> None:
    """Values that YAML 1.1 reads as sexagesimal, octal or a date stay text."""
    text = "a: 1:2:3:4:5:6:7:8\nb: 010\nc: 2024-01-01\non: -3\n1: 1.5\nd: 1:20"

    assert {
        "a": "1:2:3:4:5:6:7:8",
        "b": "010",
        "c": "2024-01-01",
        "on": -3,
        "1": 1.5,
        "d": "1:20",
    } == load(text)


def test_merge_keys() -> None:
    """The table's own keys override merged ones."""
    text = "a: &a {x: 1, y: 2}\nb:\n  <<: *a\n  x: 3\n"

    assert {"a": {"x": 1, "y": 2}, "b": {"x": 3, "y": 2}} == load(text)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("a: 1\na: 2", "line 2: the key 'a' appears twice"),
        ("a: [1\nb: 2", "line 2: .*expected ',' or ']'"),
        ("a: 1\nb: \x01", r"line 2: remove the character '\\x01'"),
        ("a: &x [*x]", r"line 1: the alias \*x has no anchor before it"),
        ("a: &x 1\n---\nb: *x", r"line 3: the alias \*x has no anchor before it"),
        ("? [a]\n: b", "line 1: expected a name"),
        ("a: !!python/object:os.system x", "line 1: remove the tag !!python/object:os.system"),
        ("a: !!set {b}", "line 1: remove the tag !!set"),
        ("sync_wait: !!bool foo", "line 1: 'foo' is not a valid !!bool"),
        ("a: !!int yes", "line 1: 'yes' is not a valid !!int"),
        ("a: 1\nnode_selector: !gpu", 'line 2: !gpu needs quotes.*Write "!gpu"'),
        ("node_selector: ! gpu", "line 1: ! gpu needs quotes"),
        ("mirror: [*]", r"line 1: a value that begins with \* needs quotes"),
        ("a: 1\n---\nb: 2", "line 2: a second document begins"),
    ],
)
def test_errors_have_their_line(text: str, sentence: str) -> None:
    """Errors give their line number. Tags that would construct other objects are errors too."""
    with pytest.raises(ValueError, match=sentence):
        load(text)


@pytest.mark.parametrize("text", ["name: a\n---\n", "---\n---\nname: a\n...\n", "name: a\n---\n# more\n"])
def test_empty_documents_are_ignored(text: str) -> None:
    """Empty documents are ignored, because templates leave separators behind."""
    assert {"name": "a"} == load(text)


def test_a_key_in_braces_needs_no_value() -> None:
    """A key in a flow mapping needs no value, and is then unset."""
    assert {"a": {"b": None, "c": None}} == load("a: {b:, c:}")


def test_standard_tags_choose_the_type() -> None:
    """Standard tags determine a value's type, even if the value is quoted."""
    assert ["1", 2, 1.5, False, None] == load("[!!str 1, !!int '2', !!float 1.5, !!bool no, !!null '']")


@pytest.mark.parametrize("read", READERS)
def test_all_readers_give_the_same_values(read: Callable[[str], object]) -> None:
    """All YAML readers return the same values, for every spelling of a Boolean and for aliases."""
    text = "kind: A\na: &a {x: False, y: [NO, off, True, Null, 'no', 010, 1:20, 7]}\nb: {<<: *a, x: 1}"
    values = [False, False, True, None, "no", "010", "1:20", 7]

    assert {"kind": "A", "a": {"x": False, "y": values}, "b": {"x": 1, "y": values}} == read(text)


@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize(
    ("first", "following", "sentence"),
    [
        ("[x, x]", "[@, @, @, @, @, @, @, @, @]", "aliases repeat more than 1,000,000 characters"),
        ("{x: 1}", "{<<: [@, @, @, @, @, @, @, @, @]}", "aliases repeat more"),
        pytest.param("x" * 100_000, "[@]", "aliases repeat more", id="long"),
        pytest.param("x", "[" * 50 + "@" + "]" * 50, "nested too deeply", id="deep"),
    ],
)
def test_aliases_have_a_limit(
    read: Callable[[str], object], first: str, following: str, sentence: str
) -> None:
    """Alias expansion is limited, so that a small file cannot produce a huge value."""
    lines = [f"a{level + 1}: &a{level + 1} {following.replace('@', f'*a{level}')}" for level in range(20)]

    with pytest.raises(ValueError, match=sentence):
        read("\n".join(["kind: A", f"a0: &a0 {first}", *lines]))
