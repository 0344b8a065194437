"""Runs a fault injection test or a measurement for the CLI, prints the result, and cleans up afterwards."""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from simulations.simulator.session import EXIT_HELD, EXIT_INTERRUPTED, EXIT_VIOLATED
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.measurements import measure
from simulations.testbeds.kubernetes.programs import CannotStartError
from simulations.testbeds.kubernetes.runner import Plan, keep_logs, play


def run_plan(plan: Plan, *, measuring: bool, keep: bool) -> int:
    """
    Runs a plan on a temporary cluster, and returns the command's exit status.

    Args:
        plan: The parameters of the run.
        measuring: Whether to take measurements instead of injecting faults.
        keep: Whether to leave the cluster running if a check fails.
    """
    cluster = Cluster(f"run-{os.getpid()}")
    problems: list[str] = []
    try:
        if measuring:
            results = measure(cluster, plan, progress())
            print("\n".join(measurement.line() for measurement in results))
            return EXIT_HELD if all(measurement.holds for measurement in results) else EXIT_VIOLATED
        problems = play(cluster, plan, progress())
    except CannotStartError as error:
        problems = [str(error)]
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return EXIT_INTERRUPTED
    finally:
        problems += _preserve_failure(cluster, keep=keep) if problems else []
        if cluster.exists and not (problems and keep):
            cluster.stop()
    if not problems:
        print(f"held: seed {plan.seed}, {plan.nodes} nodes, {plan.count} faults")
        return EXIT_HELD
    print("\n".join([f"FAILED: seed {plan.seed}, {plan.nodes} nodes", *problems]))
    return EXIT_VIOLATED


def progress() -> Callable[[str], None]:
    """Returns a function that prints a message to stderr, prefixed with the seconds since this call."""
    began = time.monotonic()
    return lambda text: print(f"{time.monotonic() - began:5.1f} s  {text}", file=sys.stderr, flush=True)


def _preserve_failure(cluster: Cluster, *, keep: bool) -> list[str]:
    """Saves a failed run's logs, detaches the cluster if `keep`, and returns messages that say so."""
    if not cluster.exists:
        return []
    logs = Path(tempfile.mkdtemp(prefix="weaveipam-kubernetes-")) / "logs"
    keep_logs(cluster, logs)
    messages = [f"The logs are in {logs}."]
    if keep:
        cluster.detach()
        messages.append(f"The cluster stays until `kubernetes down --name {cluster.layout.name}`.")
    return messages
