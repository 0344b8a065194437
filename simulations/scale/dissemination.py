"""
Measures how fast an ownership change reaches all nodes, and how much traffic it causes.

A *statement* is one such change: an entry of the ring that assigns a range to an owner. Nodes *push* a new
statement to a few random members, which pass it on. If a node misses all pushes, it later notices that its
ring differs from another member's, and fetches the statement. This repair is called *anti-entropy*.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from math import ceil
from random import Random
from typing import TypeAlias

from simulations.scale.fleet import Fleet, Host
from simulations.scale.policies import SelectiveGossip
from weaveipam.core.protocol.records import Owned

Readings: TypeAlias = dict[str, float | list[float] | None]
"""
The results of one run by name. Each is a number, a list of samples, or None if the event never happened.
"""

STATEMENTS = 20
"""The number of statements per run. They are spread one after the other."""
STATEMENTS_LARGE = 5
"""The number of statements per run with `LARGE` or more nodes, where each takes minutes to simulate."""
LARGE = 2500
WITHIN_S = 60.0
"""The most virtual seconds to wait until the last node has a statement."""
PAUSE_S = 1.0
"""The minimum seconds between two statements. This must cover the time during which nodes retransmit one."""
BASELINE_S = 10.0
"""Seconds for which the idle traffic is measured beforehand, so that it can be subtracted."""


def statements(nodes: int) -> int:
    """Returns the number of statements per run for a cluster of this size."""
    return STATEMENTS if nodes < LARGE else STATEMENTS_LARGE


class Wave:
    """Publishes one statement from `author`, and records when each node persists it."""

    def __init__(self, fleet: Fleet, author: Host) -> None:
        self._fleet = fleet
        self._began = fleet.now
        self._reached: set[str] = set()
        self.times_s: list[float] = []
        """The seconds from publication until each node had the statement, in ascending order."""
        for host in fleet.hosts.values():
            host.on_owned = self._on_owned
        self._statement = fleet.publish_change(author)
        """The first address and the epoch of the statement, which together identify it."""

    def _on_owned(self, host: Host, owned: Owned) -> None:
        if (owned.run.start, owned.run.token.epoch) == self._statement and host.name not in self._reached:
            self._reached.add(host.name)
            self.times_s.append(self._fleet.now - self._began)

    def has(self, host: Host) -> bool:
        """Returns whether the host has persisted the statement."""
        return host.name in self._reached

    def at(self, share: float) -> float | None:
        """Returns the seconds until this fraction of the running nodes had the statement, or None."""
        count = ceil(share * len(self._fleet.running()))
        return self.times_s[count - 1] if len(self.times_s) >= count else None


def spread(fleet: Fleet, rng: Random, loss: float) -> Readings:
    """Spreads statements from random nodes, one at a time, while the fraction `loss` of datagrams is lost."""
    count = len(fleet.hosts)
    hosts = list(fleet.hosts.values())
    fleet.network.quality = replace(fleet.network.quality, loss=loss)
    idle = fleet.network.total.copy()
    fleet.run(BASELINE_S)
    idle = fleet.network.total.since(idle)
    before, began = fleet.network.total.copy(), fleet.now
    waves: list[Wave] = []
    for _ in range(statements(count)):
        wave = Wave(fleet, rng.choice(hosts))
        fleet.run_until(lambda wave=wave: wave.at(1.0) is not None, WITHIN_S)  # type: ignore[misc]  # binds this wave
        fleet.run(PAUSE_S + rng.random())
        waves.append(wave)
    sent, baseline_periods = fleet.network.total.since(before), (fleet.now - began) / BASELINE_S
    divisor = statements(count) * count
    return {
        "half_s": _samples(waves, 0.5),
        "most_s": _samples(waves, 0.99),
        "last_s": _samples(waves, 1.0),
        "missed": float(sum(wave.at(1.0) is None for wave in waves)),
        # Subtract the idle traffic, and report the remainder per statement and node.
        "copies": (sent.datagrams - baseline_periods * idle.datagrams) / divisor,
        "copy_bytes": (sent.datagram_bytes - baseline_periods * idle.datagram_bytes) / divisor,
        "streamed_bytes": sent.streamed_bytes / divisor,
    }


def _samples(waves: list[Wave], share: float) -> list[float]:
    """Returns the seconds in which each statement reached a fraction of the nodes, if it did."""
    return [round(at, 6) for at in (wave.at(share) for wave in waves) if at is not None]


def missed(fleet: Fleet, rng: Random) -> Readings:
    """Withholds the pushes of a statement from one node, and measures the time and traffic of the repair."""
    hosts = list(fleet.hosts.values())
    author, skipped = rng.sample(hosts, 2)
    for host in hosts:
        assert isinstance(host.gossip, SelectiveGossip)
        host.gossip.skip_member(skipped.settings.endpoint)
    fleet.run(rng.random())
    counter = _ByteCounter(fleet, skipped)
    fleet.run(BASELINE_S)
    idle_bytes_per_s = counter.bytes() / BASELINE_S
    before, began = counter.bytes(), fleet.now
    wave = Wave(fleet, author)
    fleet.run_until(lambda: wave.has(skipped), WITHIN_S, 0.001)
    repaired_bytes = counter.bytes() - before - idle_bytes_per_s * (fleet.now - began)
    fleet.run(2 * PAUSE_S)
    after_bytes = counter.bytes() - before - idle_bytes_per_s * (fleet.now - began)
    return {
        "repaired_s": wave.times_s[-1] if wave.has(skipped) else None,
        "repaired_bytes": max(0.0, repaired_bytes),
        "after_bytes": max(0.0, after_bytes),
    }


class _ByteCounter:
    """A counter of the bytes that one host sends and receives."""

    def __init__(self, fleet: Fleet, host: Host) -> None:
        self._account = fleet.network.accounts[host.name]
        self._before = self._sum()

    def _sum(self) -> int:
        return self._account.sent.all_bytes + self._account.received.all_bytes

    def bytes(self) -> int:
        """Returns the bytes sent and received since the counter was created."""
        return self._sum() - self._before


Measure: TypeAlias = Callable[[Fleet, Random], Readings]
"""A function that performs one run on its own copy of a settled cluster."""
