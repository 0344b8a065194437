"""Runs a fault injection test: starts a cluster, installs weaveipam, and checks it after each fault."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

from simulations.testbeds.kubernetes import checks, install, silent_outages, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.faults import FAULTS
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.outages import NODES_MIN, OUTAGES
from simulations.testbeds.kubernetes.steps import FaultError

PODS_PER_NODE = 3

_SHOWN_MAX = 10
"""The maximum number of messages that are reported for one check."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of a run."""

    seed: int
    nodes: int
    faults: Sequence[str]
    """The names of the `FAULTS` from which the run chooses at random."""
    count: int
    """The number of faults to inject."""
    manifests: Path
    images: Path | None
    proxy_mode: str = "iptables"


def choose_faults(plan: Plan) -> list[str]:
    """Returns the run's faults in order. Every fault that has enough nodes occurs before any is repeated."""
    rng = Random(f"{plan.seed} order")
    order: list[str] = []
    kinds = sorted(name for name in plan.faults if plan.nodes >= NODES_MIN or name not in OUTAGES)
    while kinds and len(order) < plan.count:
        order += rng.sample(kinds, len(kinds))
    return order[: plan.count]


def play(cluster: Cluster, plan: Plan, say: Callable[[str], None]) -> list[str]:
    """
    Runs a plan, and returns a message for each problem found. The cluster is left running.

    Args:
        cluster: A cluster that has not been started yet.
        plan: The parameters of the run.
        say: A callback that receives a progress message for each step.

    Raises:
        CannotStartError: the cluster did not start, or rejected the manifests.
    """
    cluster.start(plan.nodes, say, plan.images, with_image=True, variant=Variant(plan.proxy_mode))
    elapsed_s = install.install(cluster, plan.manifests)
    say(f"every node is Ready, {elapsed_s:.1f} s after `kubectl apply`")
    with silent_outages.watching(cluster) as unreported:
        problems = _run_faults(cluster, plan, say)
    return problems + _label_problems("during the run", sorted(unreported))


def _run_faults(cluster: Cluster, plan: Plan, say: Callable[[str], None]) -> list[str]:
    rng = Random(plan.seed)
    pods_count = PODS_PER_NODE * plan.nodes
    workload.start(cluster, pods_count)
    problems = _label_problems("after the start", checks.wait_healthy(cluster, pods_count))
    for name in choose_faults(plan):
        if problems:
            return problems
        say(f"all checks passed: {pods_count} pods reach each other and their Service")
        try:
            FAULTS[name](cluster, rng, say)
        except (FaultError, OSError) as error:
            return _label_problems(f"during the fault {name}", [str(error)])
        _replace_pods(cluster, rng)
        problems = _label_problems(f"after the fault {name}", checks.wait_healthy(cluster, pods_count))
    if not problems:
        say("all checks passed; searching for leaked addresses")
        problems = _label_problems(
            "at the end", checks.wait_no_leaks(cluster) or checks.wait_no_findings(cluster)
        )
    return problems


def keep_logs(cluster: Cluster, directory: Path) -> None:
    """Saves the logs of the control plane, nodes and pods, and a listing of objects and events."""
    directory.mkdir(parents=True)
    shutil.copytree(cluster.layout.logs, directory / "control-plane")
    for node in cluster.nodes:
        shutil.copytree(node.logs, directory / node.name)
        pods = node.directory / "disk" / "var" / "log" / "pods"
        if pods.exists():
            shutil.copytree(pods, directory / node.name / "pods")
    for name, kinds in {"objects.txt": "nodes,pods,services,daemonsets", "events.txt": "events"}.items():
        response = cluster.control.kubectl(["get", kinds, "--all-namespaces", "--output=wide"], quiet=True)
        (directory / name).write_text(response.stdout + response.stderr)


def _replace_pods(cluster: Cluster, rng: Random) -> None:
    """Deletes a third of the workload's pods, so that their replacements need new allocations."""
    names = cluster.control.kubectl(["get", "pods", f"--selector=app={workload.NAME}", "--output=name"])
    pods = sorted(names.stdout.split())
    if pods:
        chosen = rng.sample(pods, len(pods) // 3)
        cluster.control.kubectl(["delete", "--wait=false", *chosen])


def _label_problems(when: str, messages: Sequence[str]) -> list[str]:
    """Prefixes each message with the phase of the run, and truncates the list to `_SHOWN_MAX` messages."""
    shown = [f"{when}: {message}" for message in messages[:_SHOWN_MAX]]
    if len(messages) > _SHOWN_MAX:
        shown.append(f"{when}: and {len(messages) - _SHOWN_MAX} more")
    return shown
