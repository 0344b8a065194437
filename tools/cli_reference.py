"""
Prints the command reference as Markdown, from the commands' help texts.

`make docs` runs it, and puts the output at the end of the website's copy of docs/reference/cli.md.
"""

from __future__ import annotations

import inspect
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator

import click

from weaveipam.cli.program import program

Options = dict[str, str]
"""The description of each option, by its flags and metavar as `--help` prints them."""


def subcommands(parent: click.Context) -> Iterator[click.Context]:
    """Yields a context for every command below `parent`, depth first and sorted, except hidden ones."""
    group = parent.command
    if not isinstance(group, click.Group):
        return
    for name in group.list_commands(parent):
        command = group.get_command(parent, name)
        assert command is not None
        if command.hidden:
            continue
        context = click.Context(command, parent=parent, info_name=name)
        yield context
        yield from subcommands(context)


def to_markdown(text: str) -> str:
    """Joins the lines of a help text, and escapes the characters that Markdown would interpret."""
    parts = " ".join(text.split()).split("`")
    # The odd parts are code spans, in which a backslash would be shown.
    parts[::2] = [re.sub(r"([*<\\])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def description_paragraphs(context: click.Context) -> list[str]:
    """Returns the paragraphs of a command's description. The first is its summary."""
    return [to_markdown(text) for text in inspect.cleandoc(context.command.help or "").split("\n\n")]


def describe_option(option: click.Option, context: click.Context) -> str:
    """Returns an option's help, with sentences for the notes that `--help` prints in brackets."""
    sentences = [to_markdown(option.help or "")]
    notes = option.get_help_extra(context)
    if "default" in notes:
        sentences.append(f"Default: `{notes['default']}`.")
    if "range" in notes:
        sentences.append(f"Range: `{notes['range']}`.")
    if "required" in notes:
        sentences.append("Required.")
    if option.envvar:
        sentences.append(f"Environment variable: `{option.envvar}`.")
    return " ".join(sentences)


def options_of(context: click.Context) -> Options:
    """Returns the options that the command's `--help` lists."""
    options = {}
    for parameter in context.command.params:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
            options[record[0]] = describe_option(parameter, context)
    return options


def format_table(heading: str, rows: Iterable[tuple[str, str]]) -> str:
    """Returns a Markdown table of names and their descriptions."""
    lines = [f"| {heading} | Description |", "| --- | --- |"]
    for row in rows:
        name, description = (cell.replace("|", "\\|") for cell in row)
        lines.append(f"| {name} | {description} |")
    return "\n".join(lines)


def format_options(options: Options) -> str:
    """Returns a Markdown table of options."""
    return format_table("Option", ((f"`{flags}`", description) for flags, description in options.items()))


def link_to(context: click.Context) -> str:
    """Returns a Markdown link to the section of a command."""
    path = context.command_path
    return f"[`{path.removeprefix('weaveipam ')}`](#{path.replace(' ', '-')})"


def command_section(context: click.Context, global_options: Options) -> Iterator[str]:
    """Yields the Markdown blocks for one command, without repeating the global options."""
    yield f"### {context.command_path}"
    arguments = " ".join(context.command.collect_usage_pieces(context)).rstrip()
    if arguments != "[OPTIONS]":
        yield f"```text\n{context.command_path} {arguments}\n```"
    yield from description_paragraphs(context)

    options = options_of(context)
    if missing := [f"`{flags.split()[0]}`" for flags in global_options if flags not in options]:
        yield f"Not supported: {', '.join(missing)}."
    if own := {flags: text for flags, text in options.items() if global_options.get(flags) != text}:
        yield format_options(own)

    examples = (context.command.epilog or "").partition("Examples:\n")[2]
    if examples:
        yield f"```sh\n{textwrap.dedent(examples)}\n```"


def reference() -> Iterator[str]:
    """Yields the Markdown blocks of the whole reference."""
    root = click.Context(program, info_name="weaveipam")
    global_options = options_of(root)
    yield "## Global options"
    yield format_options(global_options)

    commands = [*subcommands(root)]
    index = []
    for context in commands:
        if context.parent is root:
            links = ", ".join(map(link_to, [context, *subcommands(context)]))
            index.append((links, description_paragraphs(context)[0]))
    yield "## All commands"
    yield format_table("Command", index)

    for context in commands:
        yield from command_section(context, global_options)


if __name__ == "__main__":
    sys.stdout.writelines(f"{block}\n\n" for block in reference())
