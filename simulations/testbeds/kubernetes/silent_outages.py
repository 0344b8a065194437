"""
Checks that `weaveipam check --all` reports a problem whenever a client has waited a minute for an address.

A client is a pod or a LoadBalancer Service. An outage is *silent* if a client stays unserved while `check`
reports nothing.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from simulations.testbeds.background import repeating
from simulations.testbeds.hosts.processes import WEAVEIPAM
from simulations.testbeds.kubernetes import observe
from simulations.testbeds.kubernetes.cluster import Cluster

UNSERVED_S = 60.0
"""Seconds without an address after which a client is overdue."""
RETRY_S = 20.0
"""
Seconds for which `check` may report nothing about an overdue client, because the kubelet retries late.

A problem can already be fixed while the pod is still waiting for the kubelet's next attempt.
"""
_PAUSE_S = 5.0
"""Seconds between two observations."""
_CHECK_S = 60.0
"""The timeout for one run of `check`, in seconds."""
_EXIT_PROBLEMS = 4
"""The exit status with which `check` reports problems."""


class SilenceDetector:
    """Detects silent outages from periodic observations of the clients and of `check`."""

    def __init__(self) -> None:
        self._since: dict[str, float] = {}
        """The time since which each client has been unserved."""
        self._quiet_since: dict[str, float] = {}
        """The time since which `check` has reported nothing, for each overdue client."""

    def note_unserved(self, clients: Collection[str], now: float) -> list[str]:
        """Records the clients that are currently unserved, and returns those that are overdue."""
        self._since = {client: self._since.get(client, now) for client in clients}
        return [client for client, since in self._since.items() if now - since >= UNSERVED_S]

    def note_check(self, overdue: Collection[str], now: float, *, is_quiet: bool) -> list[str]:
        """Records whether `check` reported nothing, and returns a message for each violation."""
        unreported = overdue if is_quiet else ()
        self._quiet_since = {client: self._quiet_since.get(client, now) for client in unreported}
        return [
            f"{client} has had no address for over a minute, but `check --all` reports no problem"
            for client, since in self._quiet_since.items()
            if now - since >= RETRY_S
        ]


@contextmanager
def watching(cluster: Cluster) -> Iterator[set[str]]:
    """Monitors the cluster from a thread, and yields a set of violations that is complete after the block."""
    violations: set[str] = set()
    detector = SilenceDetector()

    def poll() -> None:
        with suppress(OSError):  # a fault has stopped the API server, or all daemons
            overdue = detector.note_unserved(_unserved(cluster), time.monotonic())
            is_quiet = bool(overdue) and not problems(cluster)
            violations.update(detector.note_check(overdue, time.monotonic(), is_quiet=is_quiet))

    with repeating(poll, _PAUSE_S):
        yield violations


def problems(cluster: Cluster) -> list[str]:
    """Returns the findings of `check --all` from the first daemon that responds, or raises `OSError`."""
    why = "no node is running"
    for node in (node for node in tuple(cluster.nodes) if node.is_up):
        socket = node.root / observe.DAEMON_SOCKET
        command = [*WEAVEIPAM, "--socket", str(socket), "check", "--all", "-o", "json"]
        with suppress(subprocess.TimeoutExpired):
            result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=_CHECK_S)
            if result.returncode in {0, _EXIT_PROBLEMS}:
                return [
                    f"check reports {finding['kind']}: {finding['detail']}"
                    for finding in json.loads(result.stdout)
                ]
            why = result.stderr.strip()
    raise OSError(f"`check --all` fails: {why}")


def _unserved(cluster: Cluster) -> list[str]:
    """Returns the LoadBalancer Services, and the pods on running nodes, that are waiting for an address."""
    running = {node.name for node in tuple(cluster.nodes) if node.is_up}
    clients = []
    for item in observe.objects(cluster, "pods,services", "--request-timeout=5s"):
        metadata, spec, status = item["metadata"], item["spec"], item["status"]
        if item["kind"] == "Service":
            is_waiting = spec["type"] == "LoadBalancer" and not status["loadBalancer"].get("ingress")
        else:
            is_starting = status["phase"] == "Pending" and spec.get("nodeName") in running
            is_waiting = is_starting and not spec.get("hostNetwork") and not status.get("podIP")
        if is_waiting and "deletionTimestamp" not in metadata:
            clients.append(f"{item['kind']} {metadata['namespace']}/{metadata['name']}")
    return clients
