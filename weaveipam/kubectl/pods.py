"""Chooses the daemon pod in which a command runs."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from weaveipam.kubectl.invocation import (
    COMMANDS_WITH_OPTION,
    DEFAULT_NAMESPACE,
    EXIT_UNREACHABLE,
    Invocation,
    PluginError,
    capture,
    note,
)

PROBE_TIMEOUT_S, PROBES_MAX = 5.0, 3
"""The timeout in seconds for checking that a pod responds, and the maximum number of pods to check."""

_DAEMON_SELECTOR = "--selector=app.kubernetes.io/name=weaveipam"
_POD_TEMPLATE = (
    "{range .items[*]}{.spec.nodeName},{.metadata.name},{.metadata.deletionTimestamp},"
    '{.status.conditions[?(@.type=="Ready")].status},'
    '{.status.containerStatuses[?(@.name=="weaveipam")].state.running.startedAt}{"\\n"}{end}'
)


class Pod(NamedTuple):
    """A daemon pod whose container is running."""

    node: str
    name: str
    is_ready: bool


def choose_pod(invocation: Invocation) -> Pod:
    """
    Returns the pod on the node in `--node`, or else the first ready pod that responds.

    If no pod is ready, any running pod is used. The last candidate is returned without being probed.

    Raises:
        PluginError: the pods cannot be listed, or none is running.
    """
    pods = running_pods(invocation)
    if not pods:
        where = f" on node {invocation.node}" if invocation.node else ""
        raise PluginError(
            f"no weaveipam daemon is running{where} in namespace {invocation.namespace}. To list the pods: "
            f"kubectl -n {invocation.namespace} get pods -l app.kubernetes.io/name=weaveipam -o wide",
            EXIT_UNREACHABLE,
        )
    ready = [pod for pod in pods if pod.is_ready]
    *probed, last = (ready or pods)[: PROBES_MAX + 1]
    # Kubernetes shows a pod as ready for up to a minute after its node has lost power.
    chosen = next((pod for pod in probed if _responds(invocation, pod)), last)
    if not ready and not invocation.node:
        note(f"no daemon pod is ready, so this runs on {chosen.node}")
    return chosen


def running_pods(invocation: Invocation) -> list[Pod]:
    """Returns the running daemon pods, sorted by node so that consecutive commands reach the same daemon."""
    command = invocation.kubectl("get", "pods", _DAEMON_SELECTOR)
    if invocation.node:
        command.append(f"--field-selector=spec.nodeName={invocation.node}")
    result = capture([*command, f"--output=jsonpath={_POD_TEMPLATE}"])
    if result.returncode != 0:
        raise PluginError(
            "kubectl cannot list the daemon pods. If the API server is down, run this on a node instead:\n"
            "  crictl exec $(crictl ps --quiet --name '^weaveipam$') weaveipam status",
            EXIT_UNREACHABLE,
        )
    rows = [line.split(",") for line in result.stdout.decode().splitlines()]
    return sorted(
        Pod(node, name, ready == "True" and not deleted)
        for node, name, deleted, ready, started in rows
        if started
    )


def _responds(invocation: Invocation, pod: Pod) -> bool:
    with suppress(subprocess.TimeoutExpired):
        if capture(invocation.in_pod(pod.name, "true"), PROBE_TIMEOUT_S, subprocess.DEVNULL).returncode == 0:
            return True
    note(f"cannot run commands on {pod.node}; trying the next node")
    return False


def run_on_any_pod(invocation: Invocation, command: Sequence[str], flags: tuple[str, ...]) -> int | None:
    """
    Runs a command that changes nothing with a single kubectl, which is much quicker than `choose_pod`.

    Returns its exit status, or None if kubectl has not reached a pod in time.
    """
    kubectl = invocation.in_pod("daemonset/weaveipam", *command, flags=flags)
    # A slow reader, such as a pager, must not cause a timeout after a part of the output is written.
    stdout = None if "--tty" in flags else subprocess.PIPE
    with subprocess.Popen(kubectl, stdout=stdout, stderr=subprocess.PIPE) as process:  # noqa: S603 - no shell
        try:
            output, errors = process.communicate(timeout=PROBE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.terminate()
            return None
    if process.returncode != 0 and b"command terminated with exit code" not in errors:
        return None
    with suppress(BrokenPipeError), open(1, "wb", closefd=False) as file:
        file.write(output or b"")
    sys.stderr.buffer.write(errors)
    return process.returncode


def with_namespace_for_command(invocation: Invocation) -> Invocation | None:
    """Returns an invocation that passes `-n NAME` on to the command, or None if it cannot be meant for it."""
    command = next(iter(invocation.words), "")
    if invocation.namespace == DEFAULT_NAMESPACE or command not in COMMANDS_WITH_OPTION["--namespace"]:
        return None
    if any(argument.partition("=")[0] == "--namespace" for argument in invocation.arguments):
        return None
    at, arguments = invocation.positions[0] + 1, invocation.arguments
    return replace(
        invocation,
        namespace=DEFAULT_NAMESPACE,
        arguments=[*arguments[:at], f"--namespace={invocation.namespace}", *arguments[at:]],
        positions=[index + (index >= at) for index in invocation.positions],
    )


def assign_namespace(invocation: Invocation) -> Invocation:
    """Passes `-n NAME` from before the command on to it, unless the daemons are in that namespace."""
    passed_on = with_namespace_for_command(invocation)
    if passed_on is None:
        return invocation
    # A namespace in which the user may not list pods counts as having no daemons.
    listing = invocation.kubectl("get", "pods", _DAEMON_SELECTOR, "--output=name")
    return invocation if capture(listing, stderr=subprocess.DEVNULL).stdout else passed_on
