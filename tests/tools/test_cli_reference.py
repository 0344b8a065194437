"""The command reference that is generated from the help texts."""

from __future__ import annotations

import re

import click
import pytest

from tools.cli_reference import format_table, reference, subcommands, to_markdown
from weaveipam.cli.program import program

pytestmark = pytest.mark.sources


def test_no_flag_is_missing() -> None:
    """Each flag of each command is in that command's table, or in the table of global options."""
    page = "\n\n".join(reference())
    sections = dict(re.findall(r"^#+ ([^\n]+)\n(.*?)(?=^##|\Z)", page, re.MULTILINE | re.DOTALL))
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


def test_help_texts_are_not_interpreted_as_markdown() -> None:
    """Special characters are escaped outside code spans, and pipes everywhere in a table."""
    assert to_markdown("db-* or\n  <none>, `a*`") == r"db-\* or \<none>, `a*`"
    assert format_table("option", [("`--family 4|6`", "a|b")]).endswith(r"| `--family 4\|6` | a\|b |")
