"""Hosts whose pods reach each other by routes: each runs `weaveipam routes` and pods of the plugin `ptp`."""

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
"""Ethernet's MTU without the overhead of vxlan."""
_END_S = 10.0


class Pod(NamedTuple):
    """A pod on a host."""

    host: str
    attachment: Attachment
    addresses: tuple[str, ...]


class RoutesProcess(Closable):
    """`weaveipam routes` beside a daemon; ended by `close`, or at the end of a `with`."""

    def __init__(self, daemon: Daemon, arguments: Sequence[str]) -> None:
        """Takes the daemon and further arguments; starts nothing yet."""
        self._daemon = daemon
        self._command = [*WEAVEIPAM, "routes", "--socket", str(daemon.socket), *arguments]
        self.log = daemon.plan.directory / "routes.log"
        self._process: Process | None = None

    @property
    def pid(self) -> int | None:
        """Of the running process; None if there is none."""
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    def start(self, prefix: Sequence[str] = ()) -> None:
        """Starts the process, through another program if a prefix is given, and returns at once."""
        assert self.pid is None, "it runs already"
        self._process = self._daemon.launch([*prefix, *self._command], self.log)

    def kill(self) -> None:
        """`kill -9`, and waits until the process is gone."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        """Ends the process, by force if necessary; may be called repeatedly."""
        if self._process is not None and self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
            try:
                self._process.wait(_END_S)
            except subprocess.TimeoutExpired:
                self.kill()

    def events(self) -> list[dict[str, Any]]:
        """The events that it has logged so far."""
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        return [json.loads(line) for line in lines if line.startswith("{")]


class RoutedCluster(Closable):
    """Hosts with a daemon, a routes process and pods each; `close` removes all of it."""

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
        Builds the hosts; nothing runs yet.

        Args:
            directory: For all files.
            program: The CNI program.
            hosts: The segment of each, and its number there.
            ranges: Of the pool `pods`.
            arguments: Of the routes processes, besides the pool.
            family: Of the nodes' own addresses, 4 or 6.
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
        Starts daemons and routes processes, and waits until all routes are set.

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
        Waits until the routes of a host are set.

        Raises:
            DaemonError: they were not, in time.
        """
        daemon = self.daemons[name]
        daemon.wait(lambda: read_state(str(daemon.socket)).ready, "in all routes")

    def namespace(self, name: str) -> str:
        """The namespace of a host."""
        namespace = self.lab.place(name).namespace
        assert namespace is not None
        return namespace

    def add_pod(self, host: str, args: str = "") -> Pod:
        """
        A new pod on a host. `args` are the `CNI_ARGS` of its runtime.

        Raises:
            PluginError: a plugin refused.
        """
        attachment = Attachment(f"pod-{next(self._number)}", self.lab.add_pod(), args=args)
        return Pod(host, attachment, addresses_of(self._runtime(host).add(attachment)))

    def remove_pod(self, pod: Pod) -> None:
        """
        Releases a pod's addresses; its namespace stays.

        Raises:
            PluginError: a plugin refused.
        """
        self._runtime(pod.host).delete(pod.attachment)

    def close(self) -> None:
        """Ends everything; may be called repeatedly."""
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
