"""Configuration files in TOML, JSON and YAML."""

from __future__ import annotations

import pytest

from weaveipam.config.file_formats import read_table

TABLE = {"name": "red", "ranges": ["10.80.0.0/24", "fd00::/64"], "limit": 9, "manual": True}


@pytest.mark.parametrize(
    "text",
    [
        '# ours\nname = "red"\nranges = ["10.80.0.0/24", "fd00::/64"]\nlimit = 9\nmanual = true',
        '{"name": "red", "ranges": ["10.80.0.0/24", "fd00::/64"], "limit": 9, "manual": true}',
        "name: red\nranges: [10.80.0.0/24, fd00::/64]\nlimit: 9\nmanual: yes",
        "---\n# ours\n'name': red\nranges:\n  - 10.80.0.0/24\n  - fd00::/64\nlimit: 9\nmanual: true\n",
    ],
)
def test_three_formats_give_the_same_table(text: str) -> None:
    """TOML, JSON and YAML produce the same table, with or without a byte order mark."""
    assert TABLE == read_table(text.encode()) == read_table(text.encode("utf-8-sig"))


@pytest.mark.parametrize("text", [b"", b"# nothing\n", b"{}", b"---\n"])
def test_a_file_without_settings(text: bytes) -> None:
    """A file without settings produces an empty table."""
    assert {} == read_table(text)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (b"a b", r"not valid TOML: Expected '=' after a key .*line 1, column 3"),
        (b"a = 1\na = 2", "not valid TOML: Cannot overwrite a value"),
        (b'{"a": 1,\n"a": 2}', "not valid JSON: 'a' appears twice"),
        (b'{"a": 1,\n]', "not valid JSON: .*line 2 column 1"),
        (b'{"a": 1,\n}', "not valid JSON: .*line (2 column 1|1 column 8)"),  # the comma, from Python 3.13 on
        (b'// ours\n{"a": 1}', "not valid JSON: .*line 1 column 1"),
        (b'a: "x"\nb = 3', "not valid YAML: line 2"),
        (b"a: " + b"[" * 100_000, "not valid YAML: line 1: nested too deeply"),
        (b"- a", "expected keys and values, not a list"),
        (b'[\n{"a": 1}]', "expected keys and values, not a list"),
        (b"a = 1\n# \xfc", "line 2: not UTF-8; save the file as UTF-8"),
    ],
)
def test_errors_name_the_format_and_the_place(text: bytes, sentence: str) -> None:
    """A syntax error gives the position, and the format that the beginning of the file suggests."""
    with pytest.raises(ValueError, match=sentence):
        read_table(text)
