"""
Distributes runs over an existing Dask cluster.

All workers must have the same source code as this process. Otherwise a seed that fails on a worker might pass
when it is replayed locally.
"""

from __future__ import annotations

import queue
import sys
import threading
from collections.abc import Generator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from simulations.simulator.outcome import Outcome
from simulations.simulator.parallel import Runner, attempt, failed_outcome
from simulations.simulator.plan import Plan
from simulations.sources import commit, identity

REQUIREMENT = "distributed>=2024.8"
"""The requirement for the optional dependency. It must match pyproject.toml."""

CONNECT_TIMEOUT_S = 5
WORKER_WAIT_S = 60.0
"""Seconds to wait while the cluster has no workers, because an autoscaling cluster starts without any."""

_POLL_S = 1.0

_run_lock = threading.Lock()


class ClusterError(Exception):
    """The Dask cluster cannot be used. The message explains why."""


def run_on(
    scheduler: str,
    plans: Sequence[Plan],
    run: Runner,
    *,
    keep_chart: bool = False,
    worker_wait_s: float = WORKER_WAIT_S,
) -> Generator[Outcome]:
    """
    Runs plans on a Dask cluster, and yields each outcome as soon as it is available.

    If the caller stops iterating, the runs that have not started are cancelled.

    Args:
        scheduler: The scheduler's address, such as `tcp://10.0.0.1:8786`.
        plans: The plans, in order of submission.
        run: A module-level function that the workers can import.
        keep_chart: Whether to keep the chart data in the outcomes.
        worker_wait_s: Seconds to wait while there are no workers. The remaining runs then count as failed.

    Raises:
        ClusterError: the scheduler is unreachable, no worker ever appears, or the source code differs.
    """
    client = _connect(scheduler)
    try:
        _check_sources(client)
        yield from _collect_outcomes(
            client, plans, partial(attempt, run=run, keep_chart=keep_chart), worker_wait_s
        )
    finally:
        client.close()


def _connect(scheduler: str) -> Any:
    """Returns a `distributed.Client` that is connected to the scheduler."""
    try:
        from distributed import Client  # noqa: PLC0415 - an optional dependency, and slow to import
    except ImportError:
        raise ClusterError(
            f"--dask needs a package that is not installed. To install it, run: {sys.executable} -m pip "
            f"install '{REQUIREMENT}'"
        ) from None
    try:
        return Client(scheduler, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ClusterError(f"no Dask scheduler responds at {scheduler}: {error}") from None


def _check_sources(client: Any) -> None:
    """Rejects a cluster whose source code differs from ours, even on the scheduler, which unpickles tasks."""
    responses: dict[str, object] = client.run(identity, on_error="return")
    try:
        scheduler = client.run_on_scheduler(identity)
    except Exception as error:  # noqa: BLE001 - whatever came of importing our modules there
        scheduler = error
    for place, response in [("scheduler", scheduler), *sorted(responses.items())]:
        if not isinstance(response, str):
            raise ClusterError(f"weaveipam cannot be imported on the Dask cluster's {place}: {response}")
        if response != identity():
            raise ClusterError(
                f"the Dask cluster's {place} has {response}, but this machine has {identity()}"
            )


def _collect_outcomes(
    client: Any, plans: Sequence[Plan], job: Runner, worker_wait_s: float
) -> Generator[Outcome]:
    finished: queue.SimpleQueue[Any] = queue.SimpleQueue()
    pending = {client.submit(_run_on_worker, plan, job, identity(), pure=False): plan for plan in plans}
    to_retry: list[Plan] = []  # runs whose worker died, possibly because of another run
    try:
        for future in list(pending):
            future.add_done_callback(finished.put)
        idle_s = 0.0
        while pending and idle_s < worker_wait_s:
            try:
                future = finished.get(timeout=_POLL_S)
            except queue.Empty:
                idle_s = 0.0 if _has_workers(client) else idle_s + _POLL_S
                continue
            plan = pending.pop(future)
            if len(plans) > 1 and _lost_its_worker(future):
                to_retry.append(plan)
            else:
                yield _outcome(future, plan)
        if len(pending) == len(plans):
            raise ClusterError(f"the Dask cluster has had no worker for {worker_wait_s:g} s")
        for plan in pending.values():
            yield failed_outcome(plan, f"the Dask cluster had no worker for {worker_wait_s:g} s")
    finally:
        client.cancel(list(pending))
    # Retry each of these runs alone, so that only a run that kills its own worker is reported as failed.
    for plan in to_retry:
        yield from _collect_outcomes(client, (plan,), job, worker_wait_s)


def _lost_its_worker(future: Any) -> bool:
    """Returns whether the worker that was executing the run, or holding its outcome, has died."""
    from distributed import KilledWorker  # noqa: PLC0415 - as above

    return future.status == "lost" or (
        future.status == "error" and isinstance(future.exception(), KilledWorker)
    )


def _has_workers(client: Any) -> bool:
    try:
        return bool(client.nthreads())
    except OSError:
        return False


def _outcome(future: Any, plan: Plan) -> Outcome:
    if future.status == "finished":
        outcome = future.result()
        assert isinstance(outcome, Outcome)
        return replace(outcome, commit=commit())  # the source code is identical, even if the commit differs
    reason = (
        future.exception()
        if future.status == "error"
        else f"the task was {future.status}, which can happen when the scheduler exits"
    )
    return failed_outcome(plan, f"the Dask cluster returned no result: {reason}")


def _run_on_worker(plan: Plan, job: Runner, sources: str) -> Outcome:
    """Runs one plan on a worker. It checks the source code again, because the worker may have joined late."""
    if sources != identity():
        return failed_outcome(plan, f"the Dask worker had {identity()}, but the run requires {sources}")
    with _run_lock:  # a worker may have several threads, but runs in one process share cached values
        return job(plan)
