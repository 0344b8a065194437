"""
Runs a scenario on real daemons, and returns the same kind of `Outcome` as a simulated run.

This module manages the whole lifecycle of the run, including the cleanup afterwards.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random
from types import ModuleType

from simulations import scenarios
from simulations.checkers.bounded import quiet_s
from simulations.simulator import landmarks, user_cluster
from simulations.simulator.outcome import Outcome, percentiles
from simulations.simulator.plan import ClusterOptions
from simulations.simulator.stage import UnsupportedError
from simulations.simulator.user_cluster import UserCluster
from simulations.sources import commit
from simulations.testbeds.hosts.impair import Segment
from simulations.testbeds.hosts.namespaces import remove_leftovers, why_unavailable
from simulations.testbeds.hosts.processes import DaemonError
from simulations.testbeds.hosts.stage import HostStage, Setting
from weaveipam.config.pools import parse_pool
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.errors import ConfigError

NODES_MAX = 6
"""The default limit on the number of daemons, each of which is a separate process."""

MINUTES_MAX = 1.0
"""The default limit on a scenario's duration, in minutes."""

PRESET = "test"
"""The daemons' timing preset. It overrides the scenario's, because these runs last minutes on one machine."""

_RUN_DIRECTORY = re.compile(r"weaveipam-hosts-(\d+)-")
"""Matches the directory name of a run in progress, and captures the PID of the process that owns it."""


def play(
    scenario: str,
    *,
    nodes: int | None = None,
    minutes: float | None = None,
    seed: int = 0,
    options: ClusterOptions | None = None,
    watch: Callable[[float], None] = lambda _: None,
) -> Outcome:
    """
    Runs a scenario on real hosts, waits for the cluster to settle, and returns the outcome.

    Everything is removed at the end, even after an interruption. The daemons' logs and data are kept only if
    there was a violation, in which case the last line of `Outcome.tail` gives their directory.

    Args:
        scenario: The scenario's name.
        nodes: The number of daemons. Defaults to the scenario's, limited to `NODES_MAX`.
        minutes: The duration, not counting the time to form the cluster and to settle. Defaults to the
            scenario's, limited to `MINUTES_MAX`.
        seed: The random seed for the clients' requests. Runs on real hosts are still not reproducible.
        options: The user's cluster, which gets the production timings and is not scaled down.
        watch: A progress callback, which receives the elapsed fraction of the scenario, from 0 to 1.

    Raises:
        UnsupportedError: the scenario does not exist, or cannot run here. The message gives the reason.
        KeyboardInterrupt: the process received SIGINT or SIGTERM.
    """
    module = _load(scenario)
    cluster = user_cluster.resolve(scenario, options, nodes, minutes) if options else None
    pool, preset = scenarios.pool(module), PRESET
    if options and cluster:
        options = replace(options, partition_minutes=cluster.partition_s / 60)  # for the replay command
        nodes, minutes, pool, preset = cluster.nodes, cluster.seconds / 60, cluster.pool, user_cluster.PRESET
    reason = why_unavailable()
    if reason is not None:
        raise UnsupportedError(f"real hosts are not available on this machine: {reason}")
    remove_leftovers()
    _remove_stale_directories()
    began = time.monotonic()
    with _cleanup_stack() as stack:
        directory = Path(tempfile.mkdtemp(prefix=f"weaveipam-hosts-{os.getpid()}-"))
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        segment = stack.enter_context(Segment())
        setting = Setting(
            nodes=nodes or min(module.NODES, NODES_MAX),
            seconds=60 * (minutes or min(module.MINUTES, MINUTES_MAX)),
            pool=parse_pool({"name": "default", "ranges": [pool]}),
            pool_text=f"default={pool}",
            preset=preset,
            rest_s=quiet_s(AllocationSettings.preset(preset)),
            seed=seed,
            directory=directory,
            keyring=getattr(module, "KEYRING", None),
            consensus=getattr(module, "CONSENSUS", False),
            formed=getattr(module, "FORMED", True),
        )
        stage = HostStage(setting, segment, watch)
        stack.callback(stage.close)
        _note_scaled_down(stage, module, nodes, minutes)
        _run_scenario(stage, cluster or module, seed)
        stage.close()
        reached, tail = _count_landmarks(directory), stage.journal.tail
        if stage.journal.checkers.violations:
            tail = (*tail, f"the daemons' logs and data are in {_keep_directory(directory)}")
        outcome = _build_outcome(stage, scenario, seed, reached, tail, time.monotonic() - began)
    replay = f"{outcome.replay} {shlex.join(options.arguments())}" if options else outcome.replay
    return replace(outcome, replay=replay, cluster=user_cluster.describe(pool, preset, cluster))


def _load(scenario: str) -> ModuleType:
    try:
        module = scenarios.load(scenario)
    except LookupError as error:
        raise UnsupportedError(str(error.args[0])) from None
    if hasattr(module, "PER_NODE") or hasattr(module, "SUBNET_LENGTH"):
        raise UnsupportedError(
            f"{scenario} runs in virtual time only, because daemons on real hosts get a plain pool"
        )
    if hasattr(module, "RECORDS"):
        raise UnsupportedError(f"{scenario} runs in virtual time only, because it needs simulated disks")
    if hasattr(module, "VIRTUAL"):
        raise UnsupportedError(f"{scenario} runs in virtual time only, because it sends internal requests")
    return module


def _note_scaled_down(stage: HostStage, module: ModuleType, nodes: int | None, minutes: float | None) -> None:
    """Notes in the outcome if the default limits make the run smaller than the scenario specifies."""
    if nodes is None and module.NODES > NODES_MAX:
        stage.note_limitation(f"the scenario is written for {module.NODES} daemons, but ran with {NODES_MAX}")
    if minutes is None and module.MINUTES > MINUTES_MAX:
        stage.note_limitation(
            f"the scenario is written for {module.MINUTES:g} minutes, but ran for {MINUTES_MAX:g}"
        )


def _run_scenario(stage: HostStage, script: ModuleType | UserCluster, seed: int) -> None:
    try:
        stage.open()
        if isinstance(script, UserCluster):
            pods = stage.clients.create_pods(Random(f"{seed}/pods"))
            script.populate(stage, pods)
            stage.begin_scenario()
            script.play(stage, pods)
        else:
            stage.begin_scenario()
            script.play(stage)
        stage.judge()
    except DaemonError as error:  # a daemon exited unexpectedly, or never became ready
        stage.journal.report_violation("liveness", str(error).partition(";")[0])
    except ConfigError as error:
        raise UnsupportedError(str(error)) from None


def _build_outcome(
    stage: HostStage, scenario: str, seed: int, reached: dict[str, int], tail: tuple[str, ...], wall_s: float
) -> Outcome:
    chart, journal = stage.watcher.chart(), stage.journal
    nodes, seconds = len(stage.names), stage.journal.now
    last = chart.samples[-1] if chart.samples else None
    sent = sum(last.sent_bytes) if last is not None else 0
    minutes = f"{stage.seconds / 60:g}"
    command = ["python", "-m", "simulations", "hosts", "--scenario", scenario, "--seed", str(seed)]
    return Outcome(
        seed=seed,
        scenario=scenario,
        nodes=nodes,
        virtual_seconds=round(seconds, 3),
        wall_seconds=round(wall_s, 3),
        events=journal.facts_count,
        violations=tuple(journal.checkers.violations),
        trace_hash="",
        allocations=journal.given_count,
        failures_by_reason=dict(sorted(journal.failures.items())),
        gossip_bytes_per_node_per_second=round(sent / nodes / seconds, 1),
        convergence_seconds=percentiles(stage.watcher.spells),
        ring_runs_max=stage.watcher.samples.runs_max,
        ring_runs_final=stage.watcher.samples.runs_final,
        reached=reached,
        faults={},
        unavailable=tuple(stage.unavailable),
        replay=shlex.join([*command, "--nodes", str(stage.nodes), "--minutes", minutes]),
        commit=commit(),
        tail=tail,
        phases=stage.phases.phases(),
        during_scenario=stage.phases.figures(),
        guarantees=journal.checkers.guarantees.results(journal.checkers.violations),
        chart=chart,
    )


def _count_landmarks(directory: Path) -> dict[str, int]:
    """
    Counts the landmarks (notable code paths) in the daemons' logs, omitting those that never occurred.

    Some landmarks are only visible in a simulation, so a count of zero would be misleading.
    """
    counts: Counter[str] = Counter()
    for log in sorted(directory.glob("*/agent.log")):
        for line in log.read_text(errors="replace").splitlines():
            try:
                counts[json.loads(line)["event"]] += 1
            except (ValueError, KeyError, TypeError):
                continue  # a traceback, or a line truncated when the daemon was killed
    return {name: number for name, number in landmarks.reached(counts).items() if number}


@contextmanager
def _cleanup_stack() -> Iterator[ExitStack]:
    """
    Yields an exit stack that is unwound even if the run is interrupted.

    SIGINT and SIGTERM raise `KeyboardInterrupt` inside the `with` block, and are ignored during the cleanup.
    """
    numbers = (signal.SIGINT, signal.SIGTERM)
    if threading.current_thread() is not threading.main_thread():
        with ExitStack() as stack:  # only the main thread can install signal handlers
            yield stack
        return
    before = {number: signal.signal(number, signal.default_int_handler) for number in numbers}
    stack = ExitStack()
    try:
        yield stack
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_IGN)
        try:
            stack.close()
        finally:
            for number in numbers:
                signal.signal(number, before[number])


def _keep_directory(directory: Path) -> Path:
    """Renames a run's directory so that later runs do not remove it, and returns the new path."""
    return directory.rename(directory.with_name(directory.name.replace("-hosts-", "-kept-")))


def _remove_stale_directories() -> None:
    """Removes the directories left behind by runs that were killed."""
    for found in Path(tempfile.gettempdir()).glob("weaveipam-hosts-*"):
        match = _RUN_DIRECTORY.match(found.name)
        if match is not None and not Path("/proc", match[1]).exists():
            shutil.rmtree(found, ignore_errors=True)
