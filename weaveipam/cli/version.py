"""The `weaveipam version` command."""

from __future__ import annotations

import click

from weaveipam import __version__
from weaveipam.cli.common import common, output_format
from weaveipam.cli.output import emit


@common("weaveipam version", remote=False)
@click.command()
def version() -> None:
    """
    Print the version of this program.

    To see the version of the running daemon, use weaveipam status.
    """
    if output_format() in {"table", "wide", "name"}:
        print(f"weaveipam {__version__}")
    else:
        emit({"version": __version__})
