"""
Measures how much a full allocation history slows down ADD and DEL, and how long a query takes.

The history is a file of limited size in which a daemon records the allocations that have ended, so that an
operator can look up which pod had an address. The benchmark fills that file before the daemon starts.
"""

from __future__ import annotations

import time
from contextlib import closing
from dataclasses import replace
from statistics import median

from ring.address import Family, Range, format_address, parse_range
from simulations.bench.bench import Bench
from simulations.bench.callers import SOURCE, Program, build, write_config
from simulations.bench.cni import VERBS, Timings
from simulations.bench.daemons import PREFIX_LENGTH, RANGE, single_daemon, start
from simulations.bench.plugins import OURS, install
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.config.config import HISTORY_DAYS, HISTORY_MB
from weaveipam.core.protocol.requests.history import Ending, HistoryEntry
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.daemon.storage.history import DAY_S, FILE_NAME
from weaveipam.daemon.storage.history_file import HistoryFile

ENTRIES = 200_000
"""The number of entries to write, which is more than the history can hold."""
ADDRESSES = 250
"""The number of distinct addresses that the entries in the history cycle through."""
ROUNDS, CALLS = 100, 100
"""The number of rounds, and the number of calls per verb, daemon and round."""
_FIRST_ADDRESS = parse_range(RANGE)[1].start + 1
"""The first of the addresses in the history, as an integer."""


def measure(bench: Bench) -> list[Table]:
    """Compares a daemon whose history is full with a daemon whose history is disabled."""
    directory = bench.directory
    program, callers = install(directory), build(SOURCE, directory / "callers")
    (directory / "none.toml").write_text("history_days = 0\n")
    plan = replace(single_daemon(directory, "none").plan, config=directory / "none.toml")
    with single_daemon(directory, "full") as full, Daemon(plan) as disabled:
        bench.progress("filling the history")
        _fill_history(full, bench.scaled(ENTRIES))
        programs = {}
        for daemon in (full, disabled):
            start(daemon)
            ipam = {"type": OURS, "socket": str(daemon.cni_socket)}
            # The key is the daemon's name and the number of addresses in use, as in `plugins.Plugins`.
            programs[daemon.name, 0] = Program(
                program, write_config(directory / f"cni-{daemon.name}", ipam), callers
            )
        timings = Timings(programs)
        for _ in range(bench.scaled(ROUNDS)):
            for name, in_use in programs:
                # The 1 stands for a single caller.
                timings.record((name, in_use, 1), CALLS)
        query_s = median(_time_query(full, _FIRST_ADDRESS + number) for number in range(bench.scaled(ROUNDS)))
    # Each row has the median duration with a full history, as a multiple of the duration without one.
    rows = [
        Row(
            text=f"{verb}, beside no history",
            unit="x",
            values=[timings.median_s(verb, ("full", 0, 1)) / timings.median_s(verb, ("none", 0, 1))],
            bar=1.05,
        )
        for verb in VERBS
    ]
    rows.append(Row(text="who had an address", unit="s", values=[query_s], bar=0.1))
    text = (
        f"The history contains pods that have reused {ADDRESSES} addresses. ADD and DEL run the CNI plugin,"
        " and the query uses the HTTP API. The values are medians."
    )
    return [Table(title="A full history", text=text, columns=[f"{HISTORY_MB:g} MB"], rows=rows)]


def _fill_history(daemon: Daemon, count: int) -> None:
    """Writes `count` entries into a stopped daemon's history file, one second apart and ending now."""
    data, now = daemon.plan.directory / "data", int(time.time())
    data.mkdir(parents=True)
    with closing(HistoryFile(data / FILE_NAME, int(HISTORY_DAYS * DAY_S), int(HISTORY_MB * 10**6))) as file:
        file.add([ended_pod(number, now - count + number) for number in range(count)], now)


def ended_pod(number: int, until: int) -> HistoryEntry:
    """Returns the history entry of a pod that ran for one minute and exited at the Unix time `until`."""
    address = _FIRST_ADDRESS + number % ADDRESSES
    assigned = Assigned("pods", Family.V4, Range(address, address + 1), PREFIX_LENGTH, None)
    labels = (("namespace", "shop"), ("pod", f"web-{number}"), ("uid", f"{number:036x}"))
    pod = Allocation(f"cni/pods/{number:064x}/eth0", "default", (assigned,), durable=False, labels=labels)
    return HistoryEntry(pod._replace(since=until - 60), until, Ending.RELEASED.value)


def _time_query(daemon: Daemon, address: int) -> float:
    """Returns the seconds that the daemon takes to list the former holders of an address."""
    began = time.perf_counter()
    daemon.ask("GET", f"/v1/cluster/history/{format_address(Family.V4, address)}")
    return time.perf_counter() - began
