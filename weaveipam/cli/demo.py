"""The `weaveipam demo` command, which runs a small cluster on this machine."""

from __future__ import annotations

import sys

import click

from weaveipam.cli.common import common


@common("weaveipam demo", "weaveipam demo --loopback", remote=False)
@click.command()
@click.option(
    "--loopback", is_flag=True, help="Use loopback addresses instead of network namespaces, even as root."
)
def demo(*, loopback: bool) -> None:
    """
    Run a three-node cluster through a network partition.

    The daemons run on this machine, and the real CNI plugin allocates the addresses. The exit status is 0 if
    all checks pass, including that no address was allocated twice.
    """
    from simulations.demo import main  # noqa: PLC0415 - only needed here

    sys.exit(main(loopback=loopback))
