"""Measures the commands that handle every durable allocation of a cluster, as a part of `queries`."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import NamedTuple

from ring.address import Range, parse_range
from simulations.bench.bench import Bench, FailedError
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, memory_bytes
from weaveipam import Client
from weaveipam.cli.backup.file import Backup, encode_backup
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange

DAEMON_BYTES_MAX = 256 << 20
"""The memory limit of the daemon's container."""
TIMEOUT_S = 600.0
_SAMPLE_S = 0.02
_IDLE_CPU_SHARE = 0.05
"""The share of one core below which the daemons have finished their replication."""


class Cost(NamedTuple):
    """What one command has cost."""

    seconds: float
    command_bytes: int
    daemon_bytes: int
    """The highest peak among the daemons."""


def measure(bench: Bench, keys: int) -> Table:
    """Restores keys on one of three daemons, backs them up, removes that daemon, and lets its heir leave."""
    file = bench.directory / "restored.json"
    file.write_bytes(encode_backup(Backup("2026-01-01T00:00:00Z", "0" * 16, "", [], [], _records(keys))))
    with ExitStack() as stack:
        daemons = [stack.enter_context(it) for it in cluster_daemons(bench.directory / "bulk", 3, RANGE)]
        start_all(daemons)
        first, *others = daemons
        bench.progress(f"restoring and backing up {keys} keys")
        costs = {
            "backup restore": _run(first, ("backup", "restore", str(file)), daemons),
            "backup create": _run(first, ("backup", "create", str(bench.directory / "new.json")), daemons),
        }
        bench.progress("removing their daemon")
        first.kill()
        for daemon in others:
            _wait_until_dead(daemon, first.name)
        removal = "peer", "remove", first.name, "--timeout", str(TIMEOUT_S)
        costs["peer remove"] = _run(others[0], removal, others)
        heir, last = sorted(others, key=_count_keys, reverse=True)
        bench.progress("letting their heir leave")
        costs["leave"] = _run(heir, ("leave",), others)
        if (count := _count_keys(last)) != keys:
            raise FailedError(f"{count} of {keys} keys have reached the last daemon")
    return _table(costs, keys)


def _table(costs: dict[str, Cost], keys: int) -> Table:
    seconds, command_bytes, daemon_bytes = zip(*costs.values(), strict=True)
    rows = [
        Row(text="duration", unit="s", values=seconds),
        Row(text="peak memory of the command", unit="B", values=command_bytes),
        Row(text="peak memory of a daemon", unit="B", values=daemon_bytes, bar=DAEMON_BYTES_MAX),
    ]
    text = (
        f"One of three daemons has {keys:,} durable allocations, each with one address and one label. That"
        " daemon is killed and removed, and then its heir leaves. The commands run in this order without a"
        " restart, so a daemon's peak includes the memory that it has kept from earlier commands."
    )
    return Table(title="Commands for all keys", text=text, columns=[f"`{it}`" for it in costs], rows=rows)


def _records(count: int) -> list[AllocationRecord]:
    family, whole = parse_range(RANGE)
    ranges = (Range(start, start + 1) for start in range(whole.start + 10, whole.start + 10 + count))
    return [
        AllocationRecord(
            f"vm/{number}",
            "default",
            (RecordedRange(family, addresses, "pods"),),
            durable=True,
            labels=(("owner", "bench"),),
            node="n1",
        )
        for number, addresses in enumerate(ranges)
    ]


def _run(daemon: Daemon, arguments: Sequence[str], daemons: Sequence[Daemon]) -> Cost:
    """Runs a command against `daemon`. The peak of `daemons` includes the replication that follows it."""
    pids = [each.pid or 0 for each in daemons]
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
    command = [*WEAVEIPAM, "--socket", str(daemon.socket), *arguments]
    began, command_bytes, daemon_bytes = time.perf_counter(), 0, 0
    with TemporaryFile() as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        while process.poll() is None:
            if time.perf_counter() > began + TIMEOUT_S:
                process.kill()
            command_bytes = max(command_bytes, _peak_bytes(process.pid))
            daemon_bytes = max(daemon_bytes, *map(_peak_bytes, pids))
            time.sleep(_SAMPLE_S)
        seconds = time.perf_counter() - began
        if process.returncode:
            output.seek(0)
            raise FailedError(f"{' '.join(arguments)} failed: {output.read().decode()[-1000:]}")
    _wait_until_idle(daemons)
    return Cost(seconds, command_bytes, max(daemon_bytes, *map(_peak_bytes, pids)))


def _peak_bytes(pid: int) -> int:
    """Returns the peak resident memory of a process, or 0 if it has exited."""
    with suppress(IndexError, OSError):
        return memory_bytes(pid, "VmHWM")
    return 0


def _wait_until_idle(daemons: Sequence[Daemon]) -> None:
    def cpu_s() -> float:
        with suppress(OSError):  # a daemon that has left exits at any moment
            return sum(daemon.cpu_s for daemon in daemons if daemon.pid)
        return 0.0

    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        before = cpu_s()
        time.sleep(1.0)
        if abs(cpu_s() - before) < _IDLE_CPU_SHARE:
            return
    raise FailedError(f"the daemons are still busy after {TIMEOUT_S:g} s")


def _wait_until_dead(observer: Daemon, name: str) -> None:
    def is_dead() -> bool:
        return any((it["name"], it["state"]) == (name, "dead") for it in observer.ask("GET", "/v1/members"))

    observer.wait(is_dead, f"aware that {name} is dead")


def _count_keys(daemon: Daemon) -> int:
    with Client(daemon.socket) as client:
        return sum(1 for _ in client.allocations(local=True))
