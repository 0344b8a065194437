"""Measures how long it takes to back up and restore a cluster with many allocations."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from ring.address import Range, parse_range
from simulations.bench.bench import Bench, FailedError
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.cli.backup.file import Backup, decode_backup, encode_backup
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange

ALLOCATIONS = 50_000
CLUSTER_SIZES = (1, 3)
DURATION_S_MAX = 60.0
"""The most seconds that a backup or a restore may take."""
TIMEOUT_S = 900.0


def measure(bench: Bench) -> list[Table]:
    """Restores a backup into a new cluster, restores it a second time, and then backs up that cluster."""
    count = bench.scaled(ALLOCATIONS)
    records = _make_records(count)
    file = bench.directory / "backup.json"
    file.write_bytes(encode_backup(Backup("2026-01-01T00:00:00Z", "0" * 16, "", [], [], records)))
    restore_s, repeat_s, backup_s = [], [], []
    for size in CLUSTER_SIZES:
        bench.progress(f"restoring {count} allocations into a cluster of {size}")
        directory = bench.directory / str(size)
        with ExitStack() as stack:
            daemons = [stack.enter_context(daemon) for daemon in cluster_daemons(directory, size, RANGE)]
            start_all(daemons)
            restore_s.append(_time_backup_command(daemons[0], "restore", file))
            repeat_s.append(_time_backup_command(daemons[0], "restore", file))
            backup_s.append(_time_backup_command(daemons[-1], "create", directory / "backup.json"))
        saved = decode_backup((directory / "backup.json").read_bytes()).allocations
        if len(saved) != count:
            raise FailedError(f"the backup has {len(saved)} of {count} allocations")
    rows = [
        Row(text="backup", unit="s", values=backup_s, bar=DURATION_S_MAX),
        Row(text="restore", unit="s", values=restore_s, bar=DURATION_S_MAX),
        Row(text="repeated restore", unit="s", values=repeat_s, bar=DURATION_S_MAX),
    ]
    text = (
        f"The backup has {count:,} durable allocations, in three equal groups across the pool. A single"
        " command restores each group on its own daemon, which must first obtain the addresses from another"
        " daemon."
    )
    return [Table(title="Backup and restore", text=text, columns=CLUSTER_SIZES, rows=rows, across="daemons")]


def _make_records(count: int) -> list[AllocationRecord]:
    """Returns `count` allocation records, which are spread evenly over the three thirds of the pool."""
    family, whole = parse_range(RANGE)
    records = []
    for number in range(count):
        index, node = divmod(number, 3)
        address = whole.start + node * (whole.size // 3) + 10 + index
        addresses = (RecordedRange(family, Range(address, address + 1), "pods"),)
        labels = (("owner", "bench"),)
        record = AllocationRecord(f"vm/{number}", "default", addresses, durable=True, labels=labels)
        # Assign each third to the next node, so that the restoring daemon must first obtain those addresses.
        records.append(replace(record, node=f"n{1 + (node + 1) % 3}"))
    return records


def _time_backup_command(daemon: Daemon, command: str, file: Path) -> float:
    """Runs `weaveipam backup COMMAND FILE` against the daemon, and returns the seconds that it took."""
    began = time.perf_counter()
    result = forks.run("--socket", daemon.socket, "backup", command, file, timeout_s=TIMEOUT_S)
    if result.returncode:
        raise FailedError(f"backup {command} failed: {result.stderr[-500:]}{result.stdout[:1000]}")
    return time.perf_counter() - began
