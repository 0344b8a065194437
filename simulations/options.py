"""Shared options of the `python -m simulations` commands, and the callbacks that validate them."""

from __future__ import annotations

import difflib
import math
import os
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import fields
from functools import partial, wraps
from ipaddress import ip_network
from pathlib import Path
from typing import Any, TypeVar

import click

from simulations import scenarios
from simulations.simulator import user_cluster
from simulations.simulator.plan import SWARM, ClusterOptions
from simulations.simulator.session import EXIT_ERROR, STDOUT
from simulations.simulator.stage import UnsupportedError

C = TypeVar("C", bound=click.Command)
F = TypeVar("F", bound=Callable[..., object])

NO_FAULTS = "none"
NUMBER_MAX = 1000
"""The limit for the size of a side, a growth factor and the turnover."""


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


def cluster_options(function: Callable[..., None]) -> Callable[..., None]:
    """Adds the options that describe a user's cluster. The command receives them, validated, as `cluster`."""

    @click.option("--pool", metavar="CIDR", callback=_cidr, help="Your pool. Default: set by the scenario.")
    @click.option(
        "--pods-per-node",
        type=click.IntRange(min=1),
        metavar="N",
        help=f"Initial pods on each node. Default: {user_cluster.PODS_PER_NODE}, or half of a small pool.",
    )
    @click.option(
        "--turnover",
        metavar="PERCENT",
        callback=_percentage,
        help=f"Percentage of the pods that are replaced each minute. Default: {user_cluster.TURNOVER:g}.",
    )
    @click.option(
        "--sides",
        metavar="N,N",
        callback=partial(_numbers, click.IntRange(1, NUMBER_MAX)),
        help="Nodes on each side of the partition. Default: set by the scenario.",
    )
    @click.option(
        "--growth",
        metavar="F,F",
        callback=partial(_numbers, click.FloatRange(0, NUMBER_MAX)),
        help="Factor by which the pods multiply during the partition, for each side or for all. Default: 1.",
    )
    @click.option(
        "--partition-minutes",
        type=float,
        metavar="M",
        callback=_minutes,
        help=f"Length of the partition. Default: {user_cluster.PARTITION_MINUTES:g}, or 40% of --minutes.",
    )
    @wraps(function)
    def command(**arguments: Any) -> None:
        options = ClusterOptions(
            **{field.name: arguments.pop(field.name) for field in fields(ClusterOptions)}
        )
        if options.arguments():
            try:
                user_cluster.resolve(arguments["scenario"], options, arguments["nodes"], arguments["minutes"])
            except UnsupportedError as error:
                raise CommandError(str(error)) from None
        function(**arguments, cluster=options if options.arguments() else None)

    return command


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
    if not scenarios.is_file(name) and name not in scenarios.names():
        hint = _suggestion(name, [SWARM, *scenarios.names()]) or "To list them: python -m simulations list"
        raise click.BadParameter(f"there is no scenario {name!r}. {hint}")
    try:
        user_cluster.pool_size(scenarios.pool(scenarios.load(name)))
    except (LookupError, UnsupportedError) as error:
        raise CommandError(str(error)) from None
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
    from simulations.simulator.run import CORE, OLD_DISK, RECORDS, REVERT  # noqa: PLC0415 - as above

    return sorted([*FAULTS, CORE, RECORDS, OLD_DISK, REVERT])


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


def _cidr(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    """Validates `--pool`."""
    try:
        return None if text is None else str(ip_network(text.strip()))
    except ValueError as error:
        raise click.BadParameter(f"{error}. Give one CIDR, such as 10.32.0.0/22") from None


def _percentage(context: click.Context, option: click.Parameter, text: str | None) -> float | None:
    """Parses a number that may end in a percent sign."""
    kind = click.FloatRange(0, NUMBER_MAX)
    return None if text is None else _number(kind, context, option, text.removesuffix("%"))


def _numbers(
    kind: Callable[..., float], context: click.Context, option: click.Parameter, text: str | None
) -> tuple[float, ...] | None:
    """Parses comma-separated numbers."""
    return None if text is None else tuple(_number(kind, context, option, part) for part in text.split(","))


def _number(kind: Callable[..., float], context: click.Context, option: click.Parameter, text: str) -> float:
    number = kind(text, option, context)
    if math.isnan(number):
        raise click.BadParameter(f"{text!r} is not a number")
    return number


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
