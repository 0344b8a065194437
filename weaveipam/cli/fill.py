"""
The `weaveipam fill` command, which allocates addresses for Nephio IPClaims in manifest files.

This module handles the options and the output. `weaveipam.integrations.nephio.fill` does the work, and
records the files, their resources and the results in a `Checkout`.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import Failure, ask, client, common, format_flag, note, require_nonempty
from weaveipam.cli.output import Row, Table, emit, printable
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.integrations.nephio.fill.resources import Checkout, Resource

COLUMNS = "where kind namespace+ name prefix gateway? outcome"


@common(
    "weaveipam fill plan.yaml packages/",
    "weaveipam fill --dry-run .",
    "kustomize build | weaveipam fill - | kubectl apply -f -",
    "weaveipam fill --release packages/edge",
    remote=False,
)
@click.command()
@click.argument(
    "files", nargs=-1, required=True, metavar="FILE...", type=click.Path(exists=True, allow_dash=True)
)
@click.option("--dry-run", is_flag=True, help="Print a diff, without changing files or keeping addresses.")
@click.option(
    "--release", is_flag=True, help="Release the claims, and remove their addresses from the files."
)
@click.option(
    "--release-all",
    is_flag=True,
    help="Like --release, but also delete the prefixes and network instances, including claims from other "
    "files.",
)
@click.option("--adopt", is_flag=True, help="If a claim's name already has an address, reuse that address.")
@click.option(
    "--from-k8s-ipam",
    is_flag=True,
    help="Import the addresses in k8s-ipam's ConfigMaps, without changing files.",
)
@click.option(
    "-n",
    "--namespace",
    default="default",
    show_default=True,
    metavar="NAME",
    callback=require_nonempty,
    help="Namespace for resources that do not specify one.",
)
def fill(files: tuple[str, ...], namespace: str, **options: bool) -> None:
    """
    Allocate addresses for the claims in manifests, and write them into the files.

    The command applies NetworkInstance, IPPrefix and IPClaim resources, in YAML or JSON and in any order, and
    sets the status of each claim. The rest of each file is preserved. FILE can be a directory. With -, the
    command reads standard input and writes the result to standard output.
    """
    # These imports are slow, so they are deferred to keep --help fast.
    import asyncio  # noqa: PLC0415 - see above

    from weaveipam.integrations.nephio.fill.main import FillSettings, run  # noqa: PLC0415 - see above
    from weaveipam.integrations.nephio.fill.resources import PIPE, Checkout  # noqa: PLC0415 - see above
    from weaveipam.integrations.nephio.fill.takeover import read_config_maps  # noqa: PLC0415 - see above

    settings = FillSettings(**options)
    if settings.from_k8s_ipam and sum(options.values()) > 1:
        raise click.UsageError(
            "--from-k8s-ipam cannot be used with --dry-run, --release, --release-all or --adopt"
        )
    if PIPE in files and format_flag() is not None and not settings.from_k8s_ipam:
        raise click.UsageError("--output cannot be used with -, which prints the filled text")
    checkout = Checkout(namespace)
    checkout.read(files, lambda: sys.stdin.buffer.read())  # noqa: PLW0108 - standard input can be closed
    if settings.from_k8s_ipam:
        read_config_maps(checkout)
    if checkout.resources:
        ask(api.STATUS)  # exits with the usual status if the daemon is unreachable
        asyncio.run(run(checkout, client().endpoint.path, settings))
    elif not checkout.problems:
        checkout.notes.append("the files contain no NetworkInstance, IPPrefix or IPClaim")
    _print(checkout, dry_run=settings.dry_run, fills=not settings.from_k8s_ipam)
    _report_problems(checkout)


def _print(checkout: Checkout, *, dry_run: bool, fills: bool) -> None:
    """Prints the result: a diff for a dry run, the filled manifests for piped input, or else a table."""
    if dry_run and format_flag() is None:
        click.echo(b"".join(file.diff() for file in checkout.documents), nl=False)
    elif fills and checkout.piped is not None:
        click.echo(checkout.piped.encoded(), nl=False)
    else:
        rows = [_row(resource) for resource in checkout.resources]
        document = {"dry_run": dry_run, "resources": rows, "problems": checkout.problems}
        emit(document, *([Table(COLUMNS, rows)] if rows else []))


def _row(resource: Resource) -> Row:
    fields = resource.fields or {}
    return {
        "where": resource.where,
        "kind": resource.document["kind"],
        "namespace": resource.metadata_field("namespace"),
        "name": resource.metadata_field("name"),
        "prefix": fields.get("prefix"),
        "gateway": fields.get("gateway"),
        "outcome": resource.outcome,
        "detail": resource.problem,
    }


def _report_problems(checkout: Checkout) -> None:
    """Prints the notes on standard error, and raises `Failure` if there are problems."""
    notes, problems = list(checkout.notes), []
    for resource in checkout.resources:
        full_name = f"{resource.metadata_field('namespace')}/{resource.metadata_field('name')}"
        subject = f"{resource.where}: {resource.kind} {full_name}"
        if resource.problem is not None:
            problems.append(f"{subject}: {resource.problem}")
        elif resource.outcome == "unknown":
            notes.append(
                f"{subject}: a dry run cannot determine which address this resource gets, or whether it is "
                "rejected"
            )
    for text in notes:
        note(printable(text))
    if problems or checkout.problems:
        raise Failure(*map(printable, problems + checkout.problems))
