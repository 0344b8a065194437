"""
A cluster of real daemons, with the CNI plugin on each host and a log of the plugin's responses.

Tests detect duplicate IPs from this log alone, so they do not depend on what the daemons report about
themselves.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.conflist import Attachment, addresses_of, call_plugin
from simulations.testbeds.hosts.place import Network, within
from simulations.testbeds.hosts.processes import READY_TIMEOUT_S, Daemon, DaemonPlan, HttpError
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.daemon.keyring import KeyringFile

CNI_NETWORK = "demo"
"""The network name in the CNI configurations with which `HostRuntime` calls the plugin."""


@dataclass(slots=True)
class ResponseLog:
    """Tracks each container's addresses, as reported by the CNI plugin. This class is thread-safe."""

    duplicates: list[str] = field(default_factory=list)
    """A message for each duplicate IP, and each container whose addresses changed. Must stay empty."""
    assigned_count: int = 0
    """The total number of addresses assigned so far, not counting repeated responses."""
    _held: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The addresses of each container, keyed by container ID."""
    _holders: dict[str, str] = field(default_factory=dict)
    """The ID of the container that holds each address, keyed by address."""
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def record_allocation(self, container: str, addresses: Sequence[str]) -> None:
        """Records the addresses assigned to a container. Call it as soon as the response arrives."""
        with self._lock:
            for address in addresses:
                holder = self._holders.setdefault(address, container)
                if holder != container:
                    self.duplicates.append(f"{address} was allocated to {container}, but {holder} has it")
            if container not in self._held:
                self.assigned_count += len(addresses)
            elif self._held[container] != tuple(addresses):
                self.duplicates.append(f"{container} had {self._held[container]}, but received {addresses}")
            self._held[container] = tuple(addresses)

    def record_release(self, container: str) -> None:
        """Forgets a container. Call it before the DEL, because the address can be reused immediately."""
        with self._lock:
            for address in self._held.pop(container, ()):
                del self._holders[address]

    def held(self) -> dict[str, tuple[str, ...]]:
        """Returns a copy of the current addresses, keyed by container ID."""
        with self._lock:
            return dict(self._held)


class HostRuntime:
    """A minimal container runtime for one host, which only calls the IPAM plugin, as a main plugin would."""

    def __init__(self, program: Path, socket: Path, namespace: str | None, responses: ResponseLog) -> None:
        self._program = program
        self._socket = socket
        self._namespace = namespace
        self._responses = responses
        self._results: dict[str, dict[str, Any]] = {}

    def add(self, container: str) -> tuple[str, ...]:
        """
        Runs ADD for a container, records the assigned addresses in the response log, and returns them.

        Raises:
            PluginError: the plugin reported an error.
        """
        result = self.call("ADD", container)
        addresses = addresses_of(result)
        self._responses.record_allocation(container, addresses)
        self._results[container] = result
        return addresses

    def check(self, container: str) -> None:
        """
        Runs CHECK to verify that a container still has the addresses from its ADD.

        Raises:
            PluginError: the check failed.
        """
        self.call("CHECK", container, prevResult=self._results[container])

    def delete(self, container: str) -> None:
        """
        Runs DEL to release a container's addresses.

        Raises:
            PluginError: the plugin reported an error.
        """
        self._responses.record_release(container)
        self.call("DEL", container)
        self._results.pop(container, None)

    def containers(self) -> list[str]:
        """Returns the sorted IDs of the containers that were added on this host and not yet deleted."""
        return sorted(self._results)

    def call(self, verb: str, container: str | None, **extra: Any) -> dict[str, Any]:
        """Runs one CNI command with extra configuration fields, without updating the response log."""
        ipam = {"type": "weaveipam", "socket": str(self._socket)}
        config = {"cniVersion": "1.0.0", "name": CNI_NETWORK, "type": "bridge", "ipam": ipam, **extra}
        attachment = None if container is None else Attachment(container, f"/var/run/netns/{container}")
        directories = [self._program.parent]
        return within(
            self._namespace, lambda: call_plugin(self._program, verb, attachment, config, directories)
        )


class Cluster(Closable):
    """A set of named daemons, each with a `HostRuntime`. Closing the cluster stops all of them."""

    def __init__(
        self, plans: Iterable[DaemonPlan], program: Path, responses: ResponseLog | None = None
    ) -> None:
        """Prepares the cluster, without starting its daemons."""
        self.responses = responses if responses is not None else ResponseLog()
        self.daemons = {plan.name: Daemon(plan) for plan in plans}
        self.runtimes = {
            name: HostRuntime(program, daemon.cni_socket, daemon.plan.place.namespace, self.responses)
            for name, daemon in self.daemons.items()
        }

    def start(self) -> None:
        """
        Starts every daemon, and waits until all are ready and know the cluster's first consensus decision.

        Raises:
            DaemonError: a daemon exited, or was not ready in time.
        """
        for daemon in self.daemons.values():
            daemon.start()
        first = next(iter(self.daemons.values()))
        first.wait(self._all_ready, "ready, with all others", READY_TIMEOUT_S)
        first.wait(self._all_have_decided, "past the first decision, with all others", READY_TIMEOUT_S)

    def _all_have_decided(self) -> bool:
        return all(daemon.ask("GET", "/v1/decisions")["decisions"] for daemon in self.daemons.values())

    def _all_ready(self) -> bool:
        """
        Returns whether every daemon is ready to allocate.

        Raises `DaemonError` if a daemon has exited, because the others might wait for it forever.
        """
        for daemon in self.daemons.values():
            daemon.assert_running()
        return all(daemon.ask("GET", "/readyz") is not None for daemon in self.daemons.values())

    def close(self) -> None:
        """Stops every daemon. Safe to call more than once."""
        for daemon in self.daemons.values():
            daemon.send_sigterm()
        for daemon in self.daemons.values():
            daemon.close()

    def rings(self) -> list[Any]:
        """Returns each daemon's copy of the ring, in the order of `daemons`."""
        return [daemon.ask("GET", "/v1/ring") for daemon in self.daemons.values()]

    def states(self, viewer: str) -> dict[str, str]:
        """Returns the state of each member as seen by the daemon `viewer`, keyed by member name."""
        members = self.daemons[viewer].ask("GET", "/v1/members")
        return {member["name"]: member["state"] for member in members}

    def agrees(self) -> bool:
        """Returns whether all daemons have the same ring, and all see each other as alive."""
        try:
            rings = self.rings()
            states = [self.states(name) for name in self.daemons]
        except (HttpError, OSError):
            return False
        alive = dict.fromkeys(self.daemons, "alive")
        return all(ring == rings[0] for ring in rings) and all(state == alive for state in states)

    def wait_agreed(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """
        Waits until the cluster has converged, as defined by `agrees`.

        Raises:
            DaemonError: the cluster did not converge in time.
        """
        next(iter(self.daemons.values())).wait(self.agrees, "in agreement with the others", timeout_s)


def plan_cluster(
    names: Sequence[str], network: Network, directory: Path, pools: tuple[str, ...]
) -> list[DaemonPlan]:
    """
    Returns plans for daemons that form one cluster, in which every daemon is a seed and joins all others.

    The daemons share an encryption key. It is stored in `directory`, and generated if it does not exist yet.
    """
    keyring = directory / "keyring"
    if not keyring.exists():
        KeyringFile(keyring).write(KeyRing((Key(secrets.token_bytes(16)),)))
    places = {name: network.place(name) for name in names}
    return [
        DaemonPlan(
            name=name,
            directory=directory / name,
            place=places[name],
            join=tuple(place.advertise for other, place in places.items() if other != name),
            seeds=tuple(sorted(names)),
            pools=pools,
            keyring=keyring,
        )
        for name in names
    ]
