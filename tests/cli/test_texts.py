"""Texts for users."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import weaveipam
from weaveipam.cli.program import program


def helps(command: click.Command) -> Iterator[str]:
    """The help of a command and its subcommands."""
    yield command.help or ""
    if not isinstance(command, click.Group):
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        below = command.get_command(context, name)
        assert below is not None
        yield from helps(below)


def strings(file: Path) -> Iterator[str]:
    """The strings in a module, without its docstrings."""
    tree = ast.parse(file.read_text())
    silent = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in silent:
            yield node.value


@pytest.mark.slow
def test_no_text_names_a_page_of_the_sources() -> None:
    """The installed package has no manual, so neither help nor messages refer to it."""
    package = Path(weaveipam.__file__).parent
    texts = [*helps(program), *(text for file in sorted(package.rglob("*.py")) for text in strings(file))]
    assert len(texts) > 1000
    assert [] == [text for text in texts if "docs/" in text]
