"""
A test bed for routed pod networks, in which every host runs a daemon and `weaveipam routes`.

Pods are connected to their host with the `ptp` plugin, so traffic between hosts depends on the routes that
weaveipam installs.
"""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from cni.conflists import PROGRAM
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS, Attachment, ConflistRunner, addresses_of
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, Process
from simulations.testbeds.hosts.segments import Segments
from weaveipam.routing.state import read_state

POD_MTU = 1450
"""The Ethernet MTU minus the VXLAN overhead."""
_EXIT_TIMEOUT_S = 10.0


class Pod(NamedTuple):
    """A test pod, with its host and its addresses."""

    host: str
    attachment: Attachment
    addresses: tuple[str, ...]


class RoutesProcess(Closable):
    """The `weaveipam routes` process for one daemon. Closing this object stops the process."""

    def __init__(self, daemon: Daemon, arguments: Sequence[str]) -> None:
        """Prepares the command line with the given extra arguments, without starting the process."""
        self._daemon = daemon
        self._command = [*WEAVEIPAM, "routes", "--socket", str(daemon.socket), *arguments]
        self.log = daemon.plan.directory / "routes.log"
        self._process: Process | None = None

    @property
    def pid(self) -> int | None:
        """The PID of the process, or None if it is not running."""
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    def start(self, prefix: Sequence[str] = ()) -> None:
        """Starts the process without waiting for it. `prefix` is an optional wrapper command."""
        assert self.pid is None, "the process is already running"
        self._process = self._daemon.launch([*prefix, *self._command], self.log)

    def kill(self) -> None:
        """Kills the process with SIGKILL, and waits until it has exited."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        """Stops the process, by force if necessary. Safe to call more than once."""
        if self._process is not None and self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
            try:
                self._process.wait(_EXIT_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.kill()

    def events(self) -> list[dict[str, Any]]:
        """Returns the JSON log entries that the process has written so far."""
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        return [json.loads(line) for line in lines if line.startswith("{")]


def log_tails(routes: Mapping[str, RoutesProcess]) -> str:
    """Returns the end of the log of each routes process that has been started, under its node's name."""
    logs = {name: process.log for name, process in routes.items() if process.log.exists()}
    return "\n".join(f"{name}:\n{log.read_text()[-1500:]}" for name, log in logs.items())


class RoutedCluster(Closable):
    """A set of hosts, each with a daemon, a routes process and pods. Closing it removes all of them."""

    def __init__(
        self,
        directory: Path,
        program: Path,
        hosts: Mapping[str, tuple[int, int]],
        ranges: Sequence[str],
        arguments: Sequence[str] = (),
        family: int = 4,
    ) -> None:
        """
        Creates the hosts, without starting any process.

        Args:
            directory: The directory for all of the cluster's files.
            program: The path of the CNI plugin.
            hosts: The segment number and host number of each host, keyed by name. See `Segments.add`.
            ranges: The ranges of the pool, which is named `pods`.
            arguments: Extra arguments for the routes processes, in addition to `--pool`.
            family: The IP version of the hosts' gossip addresses, 4 or 6.
        """
        self.lab = Segments(1 + max(segment for segment, _ in hosts.values()))
        for name, (segment, number) in hosts.items():
            self.lab.add(name, segment, number, family=family)
        plans = plan_cluster(list(hosts), self.lab, directory, (f"pods={','.join(ranges)}",))
        self.cluster = Cluster(plans, program)
        self.daemons = self.cluster.daemons
        self.routes = {
            name: RoutesProcess(daemon, ["--pool", "pods", *arguments])
            for name, daemon in self.daemons.items()
        }
        plugins = directory / "plugins"
        plugins.mkdir()
        shutil.copy(program, plugins / PROGRAM)
        self._paths = (plugins, DEBIAN_PLUGINS)
        self._versions = {6 if ":" in text else 4 for text in ranges}
        self._runtimes: dict[str, ConflistRunner] = {}
        self._number = count(1)

    def start(self) -> None:
        """
        Starts the daemons and the routes processes, and waits until all routes are installed.

        Raises:
            DaemonError: a daemon or its routes were not ready in time.
        """
        self.cluster.start()
        for routes in self.routes.values():
            routes.start()
        for name in self.routes:
            self.wait_ready(name)

    def wait_ready(self, name: str) -> None:
        """
        Waits until a host's routes are installed.

        Raises:
            DaemonError: the routes were not installed in time.
        """
        daemon = self.daemons[name]
        daemon.wait(lambda: read_state(str(daemon.socket)).ready, "in all routes")

    def namespace(self, name: str) -> str:
        """Returns the name of a host's network namespace."""
        namespace = self.lab.place(name).namespace
        assert namespace is not None
        return namespace

    def add_pod(self, host: str, args: str = "") -> Pod:
        """
        Creates a pod on a host and connects it to the network. `args` is passed as `CNI_ARGS`.

        Raises:
            PluginError: a plugin failed.
        """
        attachment = Attachment(f"pod-{next(self._number)}", self.lab.add_pod(), args=args)
        return Pod(host, attachment, addresses_of(self._runtime(host).add(attachment)))

    def remove_pod(self, pod: Pod) -> None:
        """
        Disconnects a pod and releases its addresses, but keeps its namespace.

        Raises:
            PluginError: a plugin failed.
        """
        self._runtime(pod.host).delete(pod.attachment)

    def close(self) -> None:
        """Stops all processes and removes the network. Safe to call more than once."""
        for routes in self.routes.values():
            routes.close()
        self.cluster.close()
        self.lab.close()

    def _runtime(self, host: str) -> ConflistRunner:
        if host not in self._runtimes:
            daemon = self.daemons[host]
            defaults = [{"dst": {4: "0.0.0.0/0", 6: "::/0"}[version]} for version in sorted(self._versions)]
            ipam = {"type": PROGRAM, "socket": str(daemon.cni_socket), "routes": defaults}
            path = daemon.plan.directory / "routed.conflist"
            plugins = [{"type": "ptp", "mtu": POD_MTU, "ipam": ipam}]
            path.write_text(json.dumps({"cniVersion": "0.4.0", "name": "routed", "plugins": plugins}))
            self._runtimes[host] = ConflistRunner(path, self._paths, daemon.plan.place.namespace)
        return self._runtimes[host]
