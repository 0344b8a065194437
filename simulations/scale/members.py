"""Measures membership gossip: failure detection, recovery, false positives and idle traffic."""

from __future__ import annotations

import time
from collections.abc import Collection
from dataclasses import replace
from math import ceil
from pathlib import Path
from random import Random
from resource import getpagesize

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Host
from simulations.simulator.world.machine import Machine
from weaveipam.core.protocol.effects import Report

DEATH_WITHIN_S = 120.0
"""The most virtual seconds to wait until a crash is detected."""
RETURN_WITHIN_S = 120.0
"""The most virtual seconds to wait until restarted nodes are seen as alive."""
SLOW_NODE_SHARE = 0.3
"""The fraction of the nodes that are slow in the `slowed` measurement."""
DELAYED_PACKET_SHARE = 0.1
"""The fraction of a slow node's incoming packets that are delayed."""
DELAY_RANGE_S = (0.5, 5.0)
"""The minimum and maximum delay of such a packet, in seconds. Delays are uniformly distributed."""
MASS_FAILURE_SHARE = 0.9
"""The fraction of the nodes that lose power together in a mass failure."""
DOWNTIME_S = 5.0
"""Seconds for which the nodes stay down in a mass restart."""
START_SPREAD_S = 1.0
"""Seconds over which the starts of a mass restart are spread."""


class _DeathTracker:
    """Tracks which nodes consider which members dead, based on the nodes' log reports."""

    def __init__(self, fleet: Fleet) -> None:
        self.believers: dict[str, set[str]] = {}
        """For each member's name, the names of the nodes that currently consider it dead."""
        self.dead: set[str] = set()
        """The members that any node has ever declared dead."""
        self.declared_count = 0
        """The number of times that any node has declared a member dead."""
        for host in fleet.hosts.values():
            host.on_report = self._on_report

    def _on_report(self, host: Machine, report: Report) -> None:
        if report.event not in {"member-dead", "member-alive", "member-joined"}:
            return
        name = str(dict(report.fields)["peer"]).partition("#")[0]
        believers = self.believers.setdefault(name, set())
        if report.event == "member-dead":
            self.declared_count += 1
            self.dead.add(name)
            believers.add(host.name)
        else:
            believers.discard(host.name)

    def believers_of(self, name: str) -> Collection[str]:
        """Returns the nodes that currently consider the member dead."""
        return self.believers.get(name, ())


def idle(fleet: Fleet, _rng: Random, seconds: float) -> Readings:
    """Measures the traffic of an idle cluster, and the CPU time and memory needed to simulate it."""
    count = len(fleet.hosts)
    sent_before = {name: account.sent.copy() for name, account in fleet.network.accounts.items()}
    received_before = {name: account.received.copy() for name, account in fleet.network.accounts.items()}
    cpu_s = time.process_time()
    fleet.run(seconds)
    cpu_s = time.process_time() - cpu_s
    sent = [account.sent.since(sent_before[name]) for name, account in fleet.network.accounts.items()]
    received = [
        account.received.since(received_before[name]) for name, account in fleet.network.accounts.items()
    ]
    node_seconds = count * seconds
    return {
        "sent_bytes_per_s": sum(traffic.all_bytes for traffic in sent) / node_seconds,
        "sent_bytes_per_s_max": max(traffic.all_bytes for traffic in sent) / seconds,
        "received_bytes_per_s": sum(traffic.all_bytes for traffic in received) / node_seconds,
        "packets_per_s": sum(traffic.packets for traffic in sent) / node_seconds,
        "cpu_s_per_s": cpu_s / seconds,
        "rss_bytes_per_pair": resident_bytes() / count**2,
        "rss_bytes": float(resident_bytes()),
    }


def resident_bytes() -> int:
    """Returns the resident memory of this process, in bytes."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * getpagesize()


def crash(fleet: Fleet, rng: Random) -> Readings:
    """Crashes one node, restarts it once all others have noticed, and times the detection of both events."""
    deaths = _DeathTracker(fleet)
    host = rng.choice(list(fleet.hosts.values()))
    others = len(fleet.hosts) - 1
    fleet.run(rng.random())
    host.lose_power()
    began = fleet.now
    is_detected = fleet.run_until(lambda: bool(deaths.believers_of(host.name)), DEATH_WITHIN_S)
    first_s = fleet.now - began
    is_known_to_all = fleet.run_until(lambda: len(deaths.believers_of(host.name)) == others, DEATH_WITHIN_S)
    known_to_all_s = fleet.now - began
    false_deaths = deaths.declared_count - len(deaths.believers_of(host.name))
    host.start()
    began = fleet.now
    has_returned = fleet.run_until(
        lambda: not deaths.believers_of(host.name) and _sees_all(fleet, host), RETURN_WITHIN_S
    )
    return {
        "first_s": first_s if is_detected else None,
        "dead_to_all_s": known_to_all_s if is_known_to_all else None,
        "false_deaths": float(false_deaths),
        "alive_to_all_s": fleet.now - began if has_returned else None,
    }


def _sees_all(fleet: Fleet, host: Host) -> bool:
    return host.gossip.members.alive_count == len(fleet.hosts) - 1


def lossy(fleet: Fleet, _rng: Random, seconds: float) -> Readings:
    """Counts false failure detections while a tenth of all datagrams are lost."""
    deaths = _DeathTracker(fleet)
    fleet.network.quality = replace(fleet.network.quality, loss=0.1)
    return _false_deaths(fleet, deaths, seconds)


def slowed(fleet: Fleet, rng: Random, seconds: float) -> Readings:
    """Counts false failure detections while some nodes receive some of their packets late."""
    deaths = _DeathTracker(fleet)
    hosts = list(fleet.hosts.values())
    for host in rng.sample(hosts, ceil(SLOW_NODE_SHARE * len(hosts))):
        host.next_delay_s = lambda: (
            rng.uniform(*DELAY_RANGE_S) if rng.random() < DELAYED_PACKET_SHARE else 0.0
        )
    return _false_deaths(fleet, deaths, seconds)


def _false_deaths(fleet: Fleet, deaths: _DeathTracker, seconds: float) -> Readings:
    before = fleet.network.total.copy()
    suspicions = sum(host.reports["member-suspect"] for host in fleet.hosts.values())
    fleet.run(seconds)
    sent = fleet.network.total.since(before)
    suspicions = sum(host.reports["member-suspect"] for host in fleet.hosts.values()) - suspicions
    return {
        "seconds": seconds,
        "false_deaths": float(len(deaths.dead)),
        "believed": float(deaths.declared_count),
        "suspicions_per_node": suspicions / len(fleet.hosts),
        "sent_bytes_per_s": sent.all_bytes / seconds / len(fleet.hosts),
    }


def mass_restart(fleet: Fleet, rng: Random) -> Readings:
    """Power-cycles 90 % of the nodes, and measures the time until every node sees all others again."""
    hosts = list(fleet.hosts.values())
    victims = rng.sample(hosts, ceil(MASS_FAILURE_SHARE * len(hosts)))
    for host in victims:
        host.lose_power()
    fleet.run(DOWNTIME_S)
    before, began = fleet.network.total.copy(), fleet.now
    for host in victims:
        fleet.timeline.after(rng.uniform(0.0, START_SPREAD_S), host.start)
    fleet.run(START_SPREAD_S)
    unchecked = iter(hosts)
    lagging = next(unchecked, None)

    def done() -> bool:
        """Returns whether every node sees all others, resuming at the node that failed the last check."""
        nonlocal lagging, unchecked
        while lagging is not None and _sees_all(fleet, lagging):
            lagging = next(unchecked, None)
        if lagging is None and not all(_sees_all(fleet, host) for host in hosts):
            unchecked = iter(hosts)
            lagging = next(unchecked)
        return lagging is None

    has_converged = fleet.run_until(done, RETURN_WITHIN_S, 0.1)
    return {
        "all_see_all_s": fleet.now - began if has_converged else None,
        "sent_bytes_per_node": fleet.network.total.since(before).all_bytes / len(hosts),
    }
