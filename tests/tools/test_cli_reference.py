"""The command reference that is generated from the help texts."""

from __future__ import annotations

import re
from pathlib import Path

import click
import pytest

from tools.cli_reference import MARKER, PAGE, format_table, main, subcommands, to_markdown
from weaveipam.cli.program import program

pytestmark = pytest.mark.sources


def test_the_page_is_up_to_date() -> None:
    """The reference page is up to date. After changing a help text, run `make generate`."""
    assert main(PAGE, check=True) is None


def test_no_flag_is_missing() -> None:
    """Each flag of each command is in that command's table, or in the table of global options."""
    sections = dict(re.findall(r"^#+ ([^\n]+)\n(.*?)(?=^##|\Z)", PAGE.read_text(), re.MULTILINE | re.DOTALL))
    missing: list[str] = []
    for context in subcommands(click.Context(program, info_name="weaveipam")):
        cells = re.findall(r"^\| `(.*?)` \|", sections[context.command_path], re.MULTILINE)
        cells += re.findall(r"^\| `(.*?)` \|", sections["Global options"], re.MULTILINE)
        listed = set(re.split(r"[ ,]", " ".join(cells)))
        for option in context.command.params:
            if isinstance(option, click.Option) and not option.hidden:
                flags = {*option.opts, *option.secondary_opts}
                missing += [f"{context.command_path} {flag}" for flag in flags - listed]

    assert "--sticky" in sections["weaveipam allocate"]
    assert "--replace-pools" in sections["weaveipam backup restore"]
    assert missing == []


def test_a_stale_page_is_reported_and_regenerated(tmp_path: Path) -> None:
    """The check changes nothing, and regenerating keeps the handwritten part."""
    page = tmp_path / "cli.md"
    page.write_text(f"handwritten\n{MARKER}outdated\n")

    assert main(page, check=True) == f"{page} is out of date. Run `make generate`"
    assert page.read_text().endswith("outdated\n")
    assert main(page, check=False) is None
    assert page.read_text() == f"handwritten\n{MARKER}{PAGE.read_text().partition(MARKER)[2]}"


def test_a_page_without_the_marker_is_left_alone(tmp_path: Path) -> None:
    """A page without the marker is left unchanged, and the error quotes the line to add."""
    page = tmp_path / "cli.md"
    page.write_text("handwritten\n")

    assert MARKER.strip() in (main(page, check=False) or "")
    assert page.read_text() == "handwritten\n"


def test_help_texts_are_not_interpreted_as_markdown() -> None:
    """Special characters are escaped outside code spans, and pipes everywhere in a table."""
    assert to_markdown("db-* or\n  <none>, `a*`") == r"db-\* or \<none>, `a*`"
    assert format_table("option", [("`--family 4|6`", "a|b")]).endswith(r"| `--family 4\|6` | a\|b |")
