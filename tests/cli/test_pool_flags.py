"""Options for pools as tables."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from weaveipam.cli.pool_flags import CLEARABLE, pool_options, table_of_options
from weaveipam.config.pools import parse_pool


def table(*words: str, typed: str = "") -> Any:
    """The table for these options of pool p, or else the error message."""
    made: list[Any] = []

    @click.command()
    @pool_options
    def command(**said: Any) -> None:
        made.append(table_of_options("p", said))

    ran = CliRunner().invoke(command, words, input=typed)
    return made[0] if made else ran.output


def test_absent_options_are_not_in_the_table() -> None:
    """Options that are not given are absent from the table, which then has only the name."""
    assert {"name": "p"} == table()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--range 10.0.0.0/24 --range fd00::/64", {"ranges": ("10.0.0.0/24", "fd00::/64")}),
        ("--dns fd00::53 --search a", {"dns": {"nameservers": ("fd00::53",), "search": ("a",)}}),
        ("--route fd00::/64=fd00::1", {"routes": [{"dst": "fd00::/64", "gw": "fd00::1"}]}),
        ("--route 10.0.0.0/8", {"routes": [{"dst": "10.0.0.0/8"}]}),
        ("--label a=b=c --label d= --label e-", {"labels": {"a": "b=c", "d": "", "e": None}}),
        ("--preallocate a=b=::1 --preallocate a=b=1.1.1.1", {"preallocate": {"a=b": ["::1", "1.1.1.1"]}}),
        ("--preallocate a=", {"preallocate": {"a": None}}),
        ("--no-manual --no-set-aside --cooldown 0", {"manual": False, "set_aside": False, "cooldown": 0}),
    ],
)
def test_an_option_is_a_key(words: str, said: dict[str, Any]) -> None:
    """Each option sets its key in the table to the same value as a file would."""
    assert {"name": "p", **said} == table(*words.split())


def test_options_override_a_file() -> None:
    """Options override a file in TOML (also under `[[pool]]`), JSON, YAML or the `pool show` format."""
    expected = {"name": "p", "ranges": ["10.0.0.0/24"], "limit": 5}
    for text in (
        'ranges = ["10.0.0.0/24"]\nlimit = 9',
        '[[pool]]\nname = "p"\nranges = ["10.0.0.0/24"]',
        '{"name": "p", "ranges": ["10.0.0.0/24"]}',
        "name: p\nranges: [10.0.0.0/24]",
        "[pool]\nranges = ['10.0.0.0/24']",
        '{"name": "p", "free": 8, "definition": {"name": "p", "ranges": ["10.0.0.0/24"]}}',
    ):
        assert expected == table("--file", "-", "--limit", "5", typed=text)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (b'name = "q"', "describes pool q, not p"),
        (b"[[pool]]\n[[pool]]", "has 2 pools. Use a file with one pool"),
        (b"{", "Expecting property name"),
        (b"a", "Expected '=' after a key"),
        (b"a = 2020-01-01", "not JSON serializable"),
        (b"\xff", "line 1: not UTF-8"),
    ],
)
def test_a_wrong_file_is_refused(text: bytes, sentence: str, tmp_path: Path) -> None:
    """An invalid file is rejected with a message that includes its name and the problem."""
    path = tmp_path / "p.toml"
    path.write_bytes(text)
    said = table("--file", str(path))

    assert said.startswith(f"weaveipam: {path}")
    assert sentence in said


def test_all_keys_that_can_be_cleared_are_optional() -> None:
    """A pool is valid without any setting that can be cleared. A hold is not part of a pool's definition."""
    for key in sorted({*CLEARABLE} - {"hold"}):
        with pytest.raises(ValueError, match=f"{key}: expected"):
            parse_pool({"name": "p", "ranges": ["10.0.0.0/24"], key: 7.5})
