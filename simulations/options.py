"""Shared options of the `python -m simulations` commands, and the callbacks that validate them."""

from __future__ import annotations

import difflib
import math
import os
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import TypeVar

import click

from simulations import scenarios
from simulations.simulator.plan import SWARM
from simulations.simulator.session import EXIT_ERROR, STDOUT

C = TypeVar("C", bound=click.Command)
F = TypeVar("F", bound=Callable[..., object])

NO_FAULTS = "none"


class CommandError(click.ClickException):
    """An error that prints its message to standard error, and exits because the command cannot run."""

    exit_code = EXIT_ERROR


def examples(*lines: str) -> Callable[[C], C]:
    """Returns a decorator that appends these example command lines to a command's help."""

    def complete(command: C) -> C:
        # The backspace keeps click from rewrapping the lines.
        command.epilog = "\b\nExamples:\n" + "\n".join(f"  python -m simulations {line}" for line in lines)
        return command

    return complete


def size_options(function: F) -> F:
    """Adds the options `--nodes` and `--minutes` to a command."""
    function = click.option(
        "--minutes",
        type=float,
        metavar="M",
        callback=_minutes,
        help="Minutes of fault injection. Default: set by the scenario, or random.",
    )(function)
    return click.option(
        "--nodes",
        type=click.IntRange(min=1),
        metavar="N",
        help="Number of daemons. Default: set by the scenario, or random.",
    )(function)


def file_options(function: F) -> F:
    """Adds the options `--json` and `--html` to a command."""
    function = click.option(
        "--html",
        "html_file",
        metavar="FILE",
        callback=_file,
        help="Write a report with diagrams, as one HTML file.",
    )(function)
    return click.option(
        "--json",
        "json_file",
        metavar="FILE",
        callback=_file,
        help="Write the results as JSON, one object per run. Use - for standard output.",
    )(function)


def runnable_scenario(_context: click.Context, _option: click.Parameter, name: str | None) -> str | None:
    """Checks that the scenario exists and can run, and returns its name. `SWARM` is also accepted."""
    if name is None or name == SWARM:
        return name
    if name not in scenarios.names():
        hint = _suggestion(name, [SWARM, *scenarios.names()]) or "To list them: python -m simulations list"
        raise click.BadParameter(f"there is no scenario {name!r}. {hint}")
    missing = scenarios.missing_feature(scenarios.load(name))
    if missing is not None:
        raise CommandError(f"the scenario {name} cannot run yet: it {missing}")
    return name


def seed_range(_context: click.Context, _option: click.Parameter, text: str | None) -> range | None:
    """Parses `A-B` as the range of seeds from A to B, inclusive."""
    if text is None:
        return None
    matched = re.fullmatch(r"(\d+)-(\d+)", text)
    if matched is None:
        raise click.BadParameter(f"{text!r} is not a range such as 1-5000")
    first, last = map(int, matched.groups())
    if first > last:
        raise click.BadParameter(f"{first} is greater than {last}")
    return range(first, last + 1)


def fault_names(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> tuple[str, ...] | None:
    """
    Parses and validates a comma-separated list of faults, and returns the sorted names.

    Returns None if the option was not given, which enables all faults.
    """
    if text is None:
        return None
    if text == NO_FAULTS:
        return ()
    names = sorted({name.strip() for name in text.split(",")})
    known = known_faults()
    for name in names:
        if name not in known:
            hint = _suggestion(name, known) or f"Use {NO_FAULTS}, or one or more of {', '.join(known)}."
            raise click.BadParameter(f"there is no fault {name!r}. {hint}")
    return tuple(names)


def known_faults() -> Sequence[str]:
    """Returns the names that `--faults` accepts."""
    from simulations.simulator.faults.catalog import FAULTS  # noqa: PLC0415 - imports the whole simulator
    from simulations.simulator.run import CORE, RECORDS  # noqa: PLC0415 - as above

    return sorted([*FAULTS, CORE, RECORDS])


def names_option(
    kind: str, known: Callable[[], Collection[str]]
) -> Callable[[click.Context, click.Parameter, str | None], list[str] | None]:
    """
    Returns a callback that parses and validates an option with comma-separated names.

    Args:
        kind: A noun for what the names refer to, which appears in the error message.
        known: Returns the valid names. It is called only if the option is used, so that `--help` stays fast.
    """

    def check(_context: click.Context, _option: click.Parameter, value: str | None) -> list[str] | None:
        if value is None:
            return None
        names = [name for name in value.split(",") if name]
        for name in names:
            if name not in known():
                raise click.BadParameter(
                    f"there is no {kind} {name!r}. Use one or more of {', '.join(known())}"
                )
        return names

    return check


def _minutes(_context: click.Context, _option: click.Parameter, minutes: float | None) -> float | None:
    """Validates `--minutes`, and rounds it to six digits so that the replay command has the exact value."""
    if minutes is None:
        return None
    rounded = float(f"{minutes:g}")
    if not 0 < rounded < math.inf:
        raise click.BadParameter(f"{minutes:g} is not a positive number")
    return rounded


def _file(_context: click.Context, _option: click.Parameter, name: str | None) -> str | None:
    """Checks that an output file is writable, so that a mistake is reported before the run starts."""
    if name is None or name == STDOUT:
        return name
    path = Path(name)
    if not path.parent.is_dir():
        raise click.BadParameter(f"{name!r} cannot be written, because its directory does not exist")
    if path.is_dir():
        raise click.BadParameter(f"{name!r} is a directory")
    if not os.access(path if path.exists() else path.parent, os.W_OK):
        raise click.BadParameter(f"{name!r} cannot be written")
    return name


def _suggestion(name: str, known: Iterable[str]) -> str:
    """Returns a "Did you mean" hint with similar names, or an empty string if there are none."""
    similar = difflib.get_close_matches(name, list(known), n=3)
    return f"Did you mean {' or '.join(similar)}?" if similar else ""
