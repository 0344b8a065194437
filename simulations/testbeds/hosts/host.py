"""
A host in a scenario run, with its daemon, its disk and the CNI calls that a container runtime would make.

`load` uses a `Host` to add and delete pods, and `stage` uses it to inject faults such as crashes and power
failures.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pyroute2 import IPRoute

from cni.conflists import PROGRAM, Example
from cni.install import program_path
from ring.ring import Peer
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    addresses_of,
    call_plugin,
)
from simulations.testbeds.hosts.namespaces import processes_in
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan

_IFNAME = "eth0"

LEAVE_S = 30.0
"""Seconds to wait for a daemon to accept a request to leave, and then again for it to exit."""


@dataclass(slots=True)
class Pod:
    """A test pod, and the result of its CNI ADD."""

    container: str
    namespace: str | None
    """
    The path of the pod's network namespace, which the bridge plugin connects.

    None means that the pod only gets addresses, and no interface.
    """
    result: dict[str, Any] = field(default_factory=dict)

    @property
    def attachment(self) -> Attachment:
        """The attachment that is passed to the CNI plugin."""
        return Attachment(self.container, self.namespace or f"/var/run/netns/{self.container}", _IFNAME)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses in the ADD result."""
        return addresses_of(self.result)


class Host:
    """A host in its own network namespace. Its daemon does not run until `start` is called."""

    def __init__(self, name: str, plan: DaemonPlan) -> None:
        """
        Prepares the host's directory, with the CNI plugin and its configuration.

        Args:
            name: The host's name. On a cloned host, it differs from the daemon's name.
            plan: How to start the host's daemon.

        Raises:
            ConfigError: the CNI plugin has not been built.
        """
        self.name = name
        self.daemon = Daemon(plan)
        self.identity = Peer(plan.name, 0)
        """The most recent identity that the daemon has reported."""
        self.paused = False
        self.expected = False
        """Whether the daemon should be running, because it was started and not stopped deliberately."""
        self.lost: list[Pod] = []
        """Pods that died in a power failure. The runtime deletes them when the host is back up."""
        self.power_failure_count = 0
        """The number of power failures that the host has had."""
        programs = plan.directory / "bin"
        programs.mkdir(parents=True)
        self._program = programs / PROGRAM
        self._program.symlink_to(program_path())
        self._paths = (programs, DEBIAN_PLUGINS)
        document = Example(self.daemon.cni_socket).document()
        self._config = {
            "cniVersion": document["cniVersion"],
            "name": document["name"],
            **document["plugins"][0],
        }
        self.network: str = document["name"]
        """The name of the CNI network."""
        file = plan.directory / "pods.conflist"
        file.write_text(json.dumps(document))
        self._runner = ConflistRunner(file, self._paths, plan.place.namespace)

    @property
    def running(self) -> bool:
        """Whether the daemon's process exists and is not paused."""
        return self.daemon.pid is not None and not self.paused

    @property
    def data(self) -> Path:
        """The daemon's data directory."""
        return self.daemon.plan.directory / "data"

    @property
    def _spool(self) -> Path:
        """Where the CNI plugin queues deletions. A daemon replaces it with a link into its data directory."""
        return self.daemon.plan.directory / "spool"

    def key(self, pod: Pod) -> str:
        """Returns the key under which the daemon stores a pod's allocation."""
        return f"cni/{self.network}/{pod.container}/{_IFNAME}"

    # CNI calls

    def add(self, pod: Pod) -> None:
        """
        Runs ADD for a pod and stores the result in it. A pod without a namespace only gets addresses.

        Raises:
            PluginError: a plugin failed, or was killed.
        """
        if pod.namespace is not None:
            pod.result = self._runner.add(pod.attachment)
        else:
            pod.result = self._call("ADD", pod, {})

    def check(self, pod: Pod) -> None:
        """
        Runs CHECK to verify that the daemon still has the pod's allocation.

        Raises:
            PluginError: the allocation is missing or different, or the daemon did not respond.
        """
        self._call("CHECK", pod, {"prevResult": pod.result})

    def delete(self, pod: Pod) -> None:
        """
        Runs DEL for a pod.

        Raises:
            PluginError: a plugin failed, or was killed.
        """
        if pod.namespace is not None:
            self._runner.delete(pod.attachment)
        else:
            self._call("DEL", pod, {})

    def _call(self, verb: str, pod: Pod, extra: Mapping[str, Any]) -> dict[str, Any]:
        config = {**self._config, **extra}
        return within(
            self.daemon.plan.place.namespace,
            lambda: call_plugin(self._program, verb, pod.attachment, config, self._paths),
        )

    # Process control and faults

    def pause(self) -> None:
        """Suspends the daemon with SIGSTOP, if it is running."""
        self._signal(signal.SIGSTOP)
        self.paused = self.daemon.pid is not None

    def resume(self) -> None:
        """Resumes a suspended daemon with SIGCONT."""
        self._signal(signal.SIGCONT)
        self.paused = False

    def start(self) -> None:
        """Starts the daemon, which must not be running already."""
        self.daemon.start()
        self.expected = True

    def stop(self) -> None:
        """
        Sends SIGTERM, and waits until the daemon has exited.

        Raises:
            DaemonError: the daemon did not exit in time, and was killed.
        """
        self.resume()
        self.expected = False
        self.daemon.terminate()

    def leave(self) -> None:
        """
        Asks the daemon to leave the cluster, retrying until it accepts, and waits until it has exited.

        Raises:
            DaemonError: the daemon did not exit in time, and is still running.
        """
        self.daemon.wait(lambda: self.daemon.ask("POST", "/v1/leave") is not None, "about to leave", LEAVE_S)
        self.expected = False
        self.daemon.wait_for_exit(LEAVE_S)

    def kill(self) -> None:
        """Kills the daemon with SIGKILL, if it is running."""
        self.expected = False
        if self.daemon.pid is not None:
            self.daemon.kill()
        self.paused = False

    def lose_power(self) -> None:
        """Simulates a power failure by killing the daemon and any CNI plugins that are running."""
        namespace = self.daemon.plan.place.namespace
        assert namespace is not None
        self.expected = False
        for pid in processes_in([namespace]):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.kill()
        self.power_failure_count += 1

    def save(self, target: Path) -> None:
        """
        Takes a snapshot of the disk, which consists of the data directory and the queued deletions.

        The daemon is suspended during the copy, so the snapshot has what a `kill -9` would have left.
        """
        was_running = self.running
        self._signal(signal.SIGSTOP)
        shutil.rmtree(target, ignore_errors=True)
        for source in (self.data, self._spool):
            if source.exists() and not source.is_symlink():
                shutil.copytree(source, target / source.name)
        if was_running:
            self._signal(signal.SIGCONT)

    def restore(self, source: Path) -> None:
        """Restores the disk from a snapshot. The daemon must not be running."""
        if self._spool.is_symlink():
            self._spool.unlink()
        for target in (self.data, self._spool):
            shutil.rmtree(target, ignore_errors=True)
            if (source / target.name).exists():
                shutil.copytree(source / target.name, target)

    def _signal(self, number: signal.Signals) -> None:
        if self.daemon.pid is not None:
            os.kill(self.daemon.pid, number)


def addresses_in(namespace: str) -> tuple[str, ...]:
    """
    Returns the sorted IPv4 addresses of the pod interface in a network namespace.

    Raises:
        OSError: the namespace no longer exists.
    """
    return within(namespace, _addresses_here)


def _addresses_here() -> tuple[str, ...]:
    with IPRoute() as route:
        index = route.link_lookup(ifname=_IFNAME)
        found = route.get_addr(index=index[0], family=2) if index else ()
        return tuple(sorted(entry.get_attr("IFA_ADDRESS") for entry in found))
