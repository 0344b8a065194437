"""The `weaveipam backup create` and `weaveipam backup restore` commands: their options, files and output."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import IO, TypeVar, cast

import click
from click.core import ParameterSource

from ring.address import format_range
from weaveipam.cli.backup.collect import collect_backup
from weaveipam.cli.backup.file import MAX_SIZE_MIB, Backup, decode_backup, encode_backup
from weaveipam.cli.backup.restore import Restoration, restore_backup
from weaveipam.cli.common import (
    Failure,
    common,
    consensus_timeout_option,
    failing_on,
    note,
    require_daemon,
    require_nonempty,
)
from weaveipam.cli.memory_budget import MemoryBudget
from weaveipam.cli.output import Row, Table, emit
from weaveipam.cli.records.listing import ready_status
from weaveipam.cli.records.results import Outcome, Result
from weaveipam.config.backup_format import FORMAT
from weaveipam.config.pool_holds import hold_of
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.allocation_records import AllocationRecord, decode_json
from weaveipam.integrations.migration.entries import FormatError
from weaveipam.system import files

T = TypeVar("T")

STDOUT = "-"
FILE_MODE = 0o600
CONFLICT_COLUMNS = "kind name network? addresses? reason detail"
POOL_COLUMNS = "pool action network ranges"

_from_replicas = click.option(
    "--from-replicas",
    is_flag=True,
    help="If members are unreachable, take their allocations from the replicas that the electors store.",
)
RESTORE_BYTES_PER_MIB = 15 << 20
"""The memory that a restore needs for each MiB of the backup."""

_max_size = click.option(
    "--max-size",
    metavar="MIB",
    type=click.IntRange(min=1),
    default=MAX_SIZE_MIB,
    show_default=True,
    help="The size limit of the backup, in MiB. A larger backup needs more memory.",
)


class _BackupGroup(click.Group):
    """Runs `create` unless the first argument is a subcommand, so that `weaveipam backup FILE` works."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Returns the subcommand and its arguments."""
        return super().resolve_command(ctx, args if args[0] in self.commands else ["create", *args])


@common("weaveipam backup ipam.json", "weaveipam backup > ipam.json", "weaveipam backup restore ipam.json")
@click.group(cls=_BackupGroup, invoke_without_command=True, subcommand_metavar="[FILE | COMMAND [ARGS]...]")
@_from_replicas
@_max_size
@click.pass_context
def backup(context: click.Context, *, from_replicas: bool, max_size: int) -> None:
    """
    Back up the cluster's pools and durable allocations, or restore them.

    `weaveipam backup FILE` is short for `weaveipam backup create FILE`.
    """
    if context.invoked_subcommand is None:
        context.invoke(create, file=STDOUT, from_replicas=from_replicas, max_size=max_size)


@common(
    "weaveipam backup create ipam.json",
    "weaveipam backup create ipam.json --from-replicas",
    "kubectl weaveipam backup create ipam.json",
)
@backup.command()
@click.argument("file", metavar="[FILE]", default=STDOUT, callback=require_nonempty)
@_from_replicas
@_max_size
def create(*, file: str, from_replicas: bool, max_size: int) -> None:
    """
    Write a backup of the whole cluster to FILE, or to standard output.

    The backup contains networks, pools with their reservations, durable allocations and sticky names, and no
    secrets. If a member does not respond, the command fails and writes nothing, unless you specify
    --from-replicas.
    """
    if file == "/dev/stdout":  # otherwise the summary would follow the backup in the same stream
        file = STDOUT
    from_replicas, max_size = (
        _own_or_group("from_replicas", from_replicas),
        _own_or_group("max_size", max_size),
    )
    require_daemon()
    cluster_id = ready_status()["cluster_id"]
    _protect_other_cluster(file, cluster_id, max_size)
    contents = collect_backup(cluster_id, from_replicas=from_replicas)
    if contents.from_replicas:
        note(f"no response from {listed(contents.from_replicas)}, so the backup has the electors' replicas")
    counts = {
        "networks": len(contents.networks),
        "pools": len(contents.pools),
        "allocations": len(contents.allocations),
    }
    try:
        _write(file, contents, max_size)
    except OSError as error:
        target = "standard output" if file == STDOUT else file
        raise Failure(f"cannot write the backup to {target}: {error.strerror}") from None
    if file != STDOUT:
        emit({"file": file, **counts}, facts={"file": file, **counts})


@common(
    "weaveipam backup restore ipam.json --dry-run",
    "weaveipam backup restore ipam.json --node node-2",
    "kubectl weaveipam backup restore ipam.json",
)
@backup.command()
@click.argument("file", metavar="FILE", type=click.File("rb"))
@click.option(
    "--node",
    "nodes",
    metavar="NAME",
    multiple=True,
    help="Restore only the allocations that this node had, and move its keys back from other nodes. Can be "
    "repeated. Default: all nodes.",
)
@click.option(
    "--replace-pools", is_flag=True, help="Overwrite the settings of existing pools with those in the backup."
)
@click.option("--dry-run", is_flag=True, help="Show what would be restored, and change nothing.")
@_max_size
@consensus_timeout_option
def restore(
    *,
    file: IO[bytes],
    nodes: tuple[str, ...],
    replace_pools: bool,
    dry_run: bool,
    max_size: int,
    timeout: float,
) -> None:
    """
    Restore a backup into a new or existing cluster.

    The command creates missing networks and pools, and claims each missing allocation on the node that had
    it, or on this daemon if that node is not a member. Other clients cannot get these addresses until they
    are restored, so you can repeat the command after an interruption. Conflicts are listed, and the exit
    status is then 1. FILE can be - for standard input.
    """
    contents = _read(file, _own_or_group("max_size", max_size))
    backup_nodes = {record.node for record in contents.allocations}
    for node in sorted(set(nodes) - backup_nodes):
        others = listed(sorted(backup_nodes)) or "none"
        note(f"the backup has no allocations of node {node}. Nodes with allocations: {others}")
    restoration = restore_backup(
        contents, nodes, replace_pools=replace_pools, dry_run=dry_run, timeout_s=timeout
    )
    _show(contents, restoration, dry_run=dry_run)


def _own_or_group(option: str, value: T) -> T:
    """Returns the value of an option that can also precede FILE or the subcommand, where `backup` gets it."""
    context = click.get_current_context()
    if context.parent is None or context.get_parameter_source(option) is ParameterSource.COMMANDLINE:
        return value
    return cast("T", context.parent.params.get(option, value))


def _write(file: str, contents: Backup, max_size_mib: int) -> None:
    with failing_on(FormatError):
        content = encode_backup(contents, max_size_mib)
    if file == STDOUT:
        sys.stdout.buffer.write(content)
        sys.stdout.buffer.flush()
        return
    path = Path(file)
    if path.exists() and not path.is_file():  # a pipe or a device must not be replaced
        path.write_bytes(content)
        return
    files.replace(path.resolve(), content, FILE_MODE)


def _protect_other_cluster(file: str, cluster_id: str, max_size_mib: int) -> None:
    """
    Raises `Failure` if `file` already contains the backup of another cluster.

    Otherwise, a scheduled job on a rebuilt and still empty cluster would overwrite the backup that is needed
    to restore it.
    """
    path = Path(file)
    try:
        if file == STDOUT or not path.is_file():
            return
        if path.stat().st_size > max_size_mib << 20:
            raise Failure(
                f"{path} is too large to be checked, so it was not overwritten",
                "raise the limit with --max-size, or move or delete the file",
            )
        earlier = decode_json(path.read_bytes())
    except FormatError:
        return
    except OSError as error:
        raise Failure(f"cannot write the backup to {file}: {error.strerror}") from None
    is_backup = isinstance(earlier, dict) and earlier.get("format") == FORMAT
    if is_backup and (other := earlier.get("cluster_id")) != cluster_id:
        raise Failure(
            f"{path} is the backup of another cluster ({other}), so it was not overwritten",
            f"to restore it, run weaveipam backup restore {path}. Otherwise move it, or choose another file",
        )


def _read(file: IO[bytes], max_size_mib: int) -> Backup:
    # Read one MiB at a time, because a single `read` would allocate the whole limit in advance.
    pieces = islice(iter(partial(file.read, 1 << 20), b""), min(max_size_mib + 1, sys.maxsize))
    try:
        content = b"".join(MemoryBudget().limit(pieces, RESTORE_BYTES_PER_MIB, file.name, "MiB"))
        return decode_backup(content, max_size_mib)
    except OSError as error:
        raise Failure(f"cannot read {file.name}: {error.strerror}") from None
    except FormatError as error:
        raise Failure(f"{file.name}: {error}", "nothing was changed") from None


def _row(kind: str, name: str, result: Result, record: AllocationRecord | None = None) -> Row:
    """Returns the output row for a network, pool or allocation that could not be restored."""
    return {
        "kind": kind,
        "name": name,
        "network": record.network if record else None,
        "addresses": [*map(str, record.addresses)] if record else [],
        "outcome": str(result.outcome),
        "reason": result.reason or None,
        "detail": result.detail or None,
    }


def _show(contents: Backup, restoration: Restoration, *, dry_run: bool) -> None:
    """Prints the results of a restore. Raises `Failure` if any entry could not be restored."""
    results: dict[str, Sequence[Result]] = {
        "networks": [*restoration.networks.values()],
        "pools": [*restoration.pools.results.values()],
        "allocations": [result for _, result in restoration.allocations],
    }
    counts = {}
    for kind, entries in results.items():
        outcomes = Counter(result.outcome for result in entries)
        counts[kind] = {str(outcome): outcomes[outcome] for outcome in Outcome}
    conflicts = [
        *(_row("network", name, result) for name, result in restoration.networks.items() if result.reason),
        *(_row("pool", name, result) for name, result in restoration.pools.results.items() if result.reason),
        *(
            _row("allocation", entry.key, result, entry)
            for entry, result in restoration.allocations
            if result.reason
        ),
    ]
    pools = restoration.pools.pools
    changes = [_pool_row(pools[name], action) for name, action in restoration.pools.actions.items()]
    holds = {pool.name: [format_range(*span) for span in hold] for pool in pools if (hold := hold_of(pool))}
    facts = {"backup": f"cluster {contents.cluster_id}, taken {contents.created}"}
    if dry_run:
        facts["dry run"] = "nothing was changed"
    if contents.from_replicas:
        facts["from replicas"] = listed(contents.from_replicas)
    if holds:
        facts["still held"] = "; ".join(f"{listed(texts)} in pool {name}" for name, texts in holds.items())
    tables = [
        Table("kind restored present failed", [{"kind": kind, **entry} for kind, entry in counts.items()])
    ]
    tables += [Table(CONFLICT_COLUMNS, conflicts)] if conflicts else []
    tables += [Table(POOL_COLUMNS, changes)] if changes and dry_run else []
    document = {"dry_run": dry_run, **counts, "conflicts": conflicts, "pool_changes": changes, "holds": holds}
    emit(document, *tables, facts=facts)
    if conflicts:
        total = sum(map(len, results.values()))
        advice = "fix the conflicts, and restore again"
        if holds and not dry_run:
            advice += ". If no machine uses the held addresses: weaveipam pool change POOL --clear hold"
        raise Failure(f"{len(conflicts)} of {total} entries cannot be restored", advice)


def _pool_row(pool: Pool, action: str) -> Row:
    ranges = [format_range(part.family, part.range) for part in pool.ranges]
    return {"pool": pool.name, "action": action, "network": pool.network, "ranges": ranges}
