"""
Checks that moves for balance are complete and free, on the nodes of a `Segment` with seeded random changes.

This command runs seeds on all cores:

    PYTHONPATH=tests/lib .venv/bin/python -m support.balance 1-100
"""

from __future__ import annotations

import itertools
import sys
from concurrent.futures import ProcessPoolExecutor
from random import Random

from support.failover import Segment, home_among
from weaveipam.daemon.kubernetes.services.homes import OFFER_S, SETTLE_S

ROUNDS = 4
DRAINED_S = 150.0
"""Seconds within which a node without connections stops draining an address."""


class Clients:
    """Open TCP connections. Follows their packets after every step, and fails if a node would reset one."""

    def __init__(self, segment: Segment) -> None:
        self._segment = segment
        segment.observers.append(self._check)

    def connect(self, *services: str) -> None:
        """Opens a connection to each Service."""
        for service in services:
            self._segment.hosts[self._entry(service)].connections.add(self._segment.addresses[service])

    def close(self) -> None:
        """Closes all connections."""
        for host in self._segment.hosts.values():
            host.connections.clear()

    def origins(self, service: str) -> list[str]:
        """The nodes that have a connection to a Service."""
        address = self._segment.addresses[service]
        return [name for name, host in self._segment.hosts.items() if address in host.connections]

    def path(self, service: str) -> str:
        """The nodes that an unknown packet passes. The last one resets it, unless the path is a loop."""
        segment, path = self._segment, self._entry(service)
        while len(path) == len({*path}) and path[-1] not in segment.off:
            target = segment.hosts[path[-1]].forwarding.get(segment.addresses[service])
            if target is None:
                break
            path += next(name for name, host in segment.hosts.items() if host.address == target)
        return path

    def _entry(self, service: str) -> str:
        return self._segment.announced[self._segment.addresses[service]][0]

    def _check(self) -> None:
        for service in self._segment.addresses:
            for origin in self.origins(service):
                path = self.path(service)
                is_dropped = len(path) > len({*path}) or path[-1] in self._segment.off
                assert origin in path or is_dropped, f"{path} resets a connection to {service} on {origin}"


def expected_home(segment: Segment, service: str, preferred: str = "") -> str:
    """The home of an address while all nodes are healthy, computed without the election's code."""
    is_local = segment.changed.get(service, {}).get("is_local")
    nodes = {*(segment.endpoints[service] if is_local else segment.names)}
    return home_among(nodes.intersection(preferred) or nodes, segment.addresses[service])


def run_seed(seed: int) -> str:
    """Runs some rounds of changes, and returns the first violation with its history, or an empty string."""
    rng = Random(seed)
    names = "abcde"[: rng.choice([2, 3, 3, 4, 5])]
    preferred = rng.choice(["", "", names[0], names[:2]])
    segment = Segment(names, seed, mode=rng.choice(["layer2", "local"]))
    segment.prefer(preferred)
    for service in ("web", "local", "dns"):
        segment.add_service(service, rng.choice(names))
    segment.change("local", is_local=True)
    segment.change("dns", ports=["53/TCP", "53/UDP"])
    segment.run(10)
    run = _Run(segment, rng, preferred, [f"seed {seed}, nodes {names}, preferred {preferred!r}"])
    try:
        for change in rng.choices([run.drain, run.drain, run.reboot, run.roll_out, run.scale], k=ROUNDS):
            name = rng.choice(names)
            run.history.append(f"{segment.cluster.now:.2f} {change.__name__} {name}")
            run.clients.connect(*(it for it in segment.addresses if rng.random() < 0.5))
            change(name)
            run.wait(rng.choice([10, 60, SETTLE_S + 30]))
        run.settle()
    except AssertionError as error:
        changes = (f"{at:.2f} {name} {verb} {address}" for at, name, verb, address in segment.changes)
        return "\n  ".join([*run.history, *changes, f"{segment.cluster.now:.2f} {error}"])
    return ""


class _Run:
    """The changes of one seed, and the checks between them."""

    def __init__(self, segment: Segment, rng: Random, preferred: str, history: list[str]) -> None:
        self._segment = segment
        self._rng = rng
        self._preferred = preferred
        self.history = history
        self.clients = Clients(segment)

    def drain(self, name: str) -> None:
        self._segment.drain(name, self._rng.choice(self._segment.names.replace(name, "")))
        self._segment.run(15)
        self._segment.cordoned.clear()

    def reboot(self, name: str) -> None:
        for service in self._segment.addresses:  # a connection depends on each node that forwards it
            if name in (path := self.clients.path(service)):
                for origin in path[path.index(name) :]:
                    self._segment.hosts[origin].connections.discard(self._segment.addresses[service])
        self._segment.endpoints["local"] = self._segment.names.replace(name, "")
        self._segment.power_off(name)
        self._segment.run(self._rng.choice([20, 100]))
        self._segment.start(name)
        self._segment.run(10)

    def roll_out(self, _name: str) -> None:
        self._segment.restart(self._segment.names)

    def scale(self, name: str) -> None:
        self._segment.endpoints = dict.fromkeys(self._segment.endpoints, name + self._segment.names[0])
        self._segment.run(10)

    def wait(self, seconds: float) -> None:
        """Asserts that, while nothing changes, addresses only go home, and leave each node one at a time."""
        segment, known = self._segment, len(self._segment.changes)
        segment.run(seconds)
        services = {address: service for service, address in segment.addresses.items()}
        drops: dict[str, list[float]] = {}
        for at, name, verb, address in segment.changes[known:]:
            assert services[address] != "dns", "a UDP address has moved for balance"
            if verb == "drops":
                drops.setdefault(name, []).append(at)
            else:
                assert name == self._home(services[address]), f"{address} has moved, but not home"
        gaps = [later - earlier for times in drops.values() for earlier, later in itertools.pairwise(times)]
        assert min(gaps, default=OFFER_S) > OFFER_S / 2, "a node has given up two addresses at once"

    def settle(self) -> None:
        """Asserts that all connections get through, and that without any, all addresses go home."""
        segment = self._segment
        for service in segment.addresses:
            assert {*self.clients.origins(service)} <= {*self.clients.path(service)}, f"{service} is cut off"
        self.clients.close()
        self.wait(DRAINED_S + SETTLE_S)
        for _ in range(2**ROUNDS):
            if not self._away():
                break
            self.wait(SETTLE_S)
        assert not self._away(), f"{self._away()} are not at home"
        self.wait(DRAINED_S)
        assert not any(host.forwarding for host in segment.hosts.values()), "a forwarding rule is left"
        known = len(segment.changes)
        segment.restart(segment.names)
        segment.run(SETTLE_S + 30)
        assert not segment.changes[known:], "a restart has moved an address"
        segment.assert_calm()

    def _away(self) -> list[str]:
        services = self._segment.addresses.keys() - {"dns"}
        return sorted(it for it in services if self._segment.holders(it) != self._home(it))

    def _home(self, service: str) -> str:
        return expected_home(self._segment, service, self._preferred)


if __name__ == "__main__":
    first, last = map(int, sys.argv[1].split("-"))
    with ProcessPoolExecutor() as pool:
        sys.exit("\n".join(filter(None, pool.map(run_seed, range(first, last + 1)))) or None)
