"""
A cluster of real daemons, with the CNI program on each host, and a log of its answers.

Checks only use this log, and nothing that daemons say about themselves.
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
"""Name of the network in configurations that call our program directly."""


@dataclass(slots=True)
class ResponseLog:
    """The addresses of each container by the answers of the CNI program. Any thread may use it."""

    duplicates: list[str] = field(default_factory=list)
    """A sentence for each address that two containers had at once. Must stay empty."""
    answers_count: int = 0
    """Number of addresses in all answers."""
    _held: dict[str, tuple[str, ...]] = field(default_factory=dict)
    _holders: dict[str, str] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def given(self, container: str, addresses: Sequence[str]) -> None:
        """Adds an answer. Call it as soon as the answer arrives."""
        with self._lock:
            for address in addresses:
                holder = self._holders.setdefault(address, container)
                if holder != container:
                    self.duplicates.append(f"{address} was given to {container}, but {holder} has it")
            if container not in self._held:
                self.answers_count += len(addresses)
            elif self._held[container] != tuple(addresses):
                self.duplicates.append(f"{container} had {self._held[container]}, was told {addresses}")
            self._held[container] = tuple(addresses)

    def returned(self, container: str) -> None:
        """Removes a container. Call it before its DEL, because another one may get the address at once."""
        with self._lock:
            for address in self._held.pop(container, ()):
                del self._holders[address]

    def held(self) -> dict[str, tuple[str, ...]]:
        """The present addresses of each container. A copy."""
        with self._lock:
            return dict(self._held)


class HostRuntime:
    """What a container runtime's main plugin does on one host: calls the IPAM program, and nothing else."""

    def __init__(self, program: Path, socket: Path, namespace: str | None, responses: ResponseLog) -> None:
        self._program = program
        self._socket = socket
        self._namespace = namespace
        self._answers = responses
        self._results: dict[str, dict[str, Any]] = {}

    def add(self, container: str) -> tuple[str, ...]:
        """
        The addresses of a container, which are added to the log.

        Raises:
            PluginError: the program refused.
        """
        result = self.call("ADD", container)
        addresses = addresses_of(result)
        self._answers.given(container, addresses)
        self._results[container] = result
        return addresses

    def check(self, container: str) -> None:
        """
        Asks whether the container still has what it was given.

        Raises:
            PluginError: it has not.
        """
        self.call("CHECK", container, prevResult=self._results[container])

    def delete(self, container: str) -> None:
        """
        Gives a container's addresses back.

        Raises:
            PluginError: the program refused.
        """
        self._answers.returned(container)
        self.call("DEL", container)
        self._results.pop(container, None)

    def containers(self) -> list[str]:
        """Containers that were added here and not deleted since, sorted."""
        return sorted(self._results)

    def call(self, verb: str, container: str | None, **extra: Any) -> dict[str, Any]:
        """The program's answer to one verb, with further configuration keys; the log stays unchanged."""
        ipam = {"type": "weaveipam", "socket": str(self._socket)}
        config = {"cniVersion": "1.0.0", "name": CNI_NETWORK, "type": "bridge", "ipam": ipam, **extra}
        attachment = None if container is None else Attachment(container, f"/var/run/netns/{container}")
        directories = [self._program.parent]
        return within(
            self._namespace, lambda: call_plugin(self._program, verb, attachment, config, directories)
        )


class Cluster(Closable):
    """Daemons by name; all are ended by `close`, or at the end of a `with`."""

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
        Starts every daemon, and waits until all are ready and know the first decision.

        If a seed runs 0.2.0, that decision needs all daemons, so a fault must not come before it.

        Raises:
            DaemonError: one was not, in time.
        """
        for daemon in self.daemons.values():
            daemon.start()
        first = next(iter(self.daemons.values()))
        first.wait(self._all_ready, "ready, with all others", READY_TIMEOUT_S)
        first.wait(self._all_have_decided, "past the first decision, with all others", READY_TIMEOUT_S)

    def _all_have_decided(self) -> bool:
        return all(daemon.ask("GET", "/v1/decisions")["decisions"] for daemon in self.daemons.values())

    def _all_ready(self) -> bool:
        """Whether all can allocate; raises DaemonError if one has ended, as the others might wait forever."""
        for daemon in self.daemons.values():
            daemon.demand_running()
        return all(daemon.ask("GET", "/readyz") is not None for daemon in self.daemons.values())

    def close(self) -> None:
        """Ends every daemon; may be called repeatedly."""
        for daemon in self.daemons.values():
            daemon.ask_to_end()
        for daemon in self.daemons.values():
            daemon.close()

    def rings(self) -> list[Any]:
        """The ring that each daemon shows, in order of the daemons."""
        return [daemon.ask("GET", "/v1/ring") for daemon in self.daemons.values()]

    def states(self, viewer: str) -> dict[str, str]:
        """The state of each member by name, as one daemon sees it."""
        members = self.daemons[viewer].ask("GET", "/v1/members")
        return {member["name"]: member["state"] for member in members}

    def agrees(self) -> bool:
        """Whether all daemons hold the same ring, and each sees all others alive."""
        try:
            rings = self.rings()
            states = [self.states(name) for name in self.daemons]
        except (HttpError, OSError):
            return False
        alive = dict.fromkeys(self.daemons, "alive")
        return all(ring == rings[0] for ring in rings) and all(state == alive for state in states)

    def wait_agreed(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """
        Waits until all agree.

        Raises:
            DaemonError: they did not, in time.
        """
        next(iter(self.daemons.values())).wait(self.agrees, "in agreement with the others", timeout_s)


def plan_cluster(
    names: Sequence[str], network: Network, directory: Path, pools: tuple[str, ...]
) -> list[DaemonPlan]:
    """
    Daemons that form one ring together: each is a seed, knows all others, and has the same key.

    The key is a file in the directory, which is created if it is missing.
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
