"""
Seeded random faults for the nodes of a `Segment`.

This command runs seeds on all cores:

    PYTHONPATH=tests/lib .venv/bin/python -m support.announcer_faults 1-1000
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from random import Random

from support.failover import Segment
from weaveipam.core.protocol.fitness import ADDRESS_FILTERED
from weaveipam.core.protocol.node_profile import HANDOVER_S, Address
from weaveipam.daemon.kubernetes.services.homes import OFFER_S, SETTLE_S
from weaveipam.routing.services import messages
from weaveipam.routing.services.filter_watch import MEMORY_S

ROUNDS = 3
CALM_S = 45.0
VERDICT_S = 60.0
"""Seconds within which a fault must be reported, and broken addresses must have moved."""


class Faults:
    """
    The faults for one node. Each lasts until its generator resumes, and yields a fitting duration.

    `_HARMLESS` and `_LOCAL` say which addresses a fault may move.
    """

    def __init__(self, segment: Segment, name: str, rng: Random) -> None:
        self._segment = segment
        self._name = name
        self._host = segment.hosts[name]
        self._some = "".join(rng.sample(segment.names, rng.randrange(len(segment.names)) + 1))
        self._short_s = rng.uniform(1.5, 2.4)
        self._long_s = rng.choice([4, 10, 40, 150]) * rng.uniform(0.5, 1)

    def gap(self) -> Iterator[float]:
        return self._cut(self._some, self._short_s)

    def isolation(self) -> Iterator[float]:
        return self._cut(self._name, self._long_s)

    def partition(self) -> Iterator[float]:
        return self._cut(self._some, self._long_s)

    def flapping_link(self) -> Iterator[float]:
        return self._unplug(self._short_s)

    def unplugged_link(self) -> Iterator[float]:
        return self._unplug(self._long_s)

    def restarted_link(self) -> Iterator[float]:
        self._host.change_device(is_up=False, has_carrier=False)
        yield from self.reapplied_address()
        self._host.change_device(is_up=True, has_carrier=True)

    def reapplied_address(self) -> Iterator[float]:
        self._host.set_address(exists=False)
        yield self._short_s
        self._host.set_address(exists=True)

    def policy_routing(self) -> Iterator[float]:
        self._host.uses_policy_table = True
        self._host.change_device()
        yield VERDICT_S
        self._host.uses_policy_table = False
        self._host.change_device()

    def binding_proxy(self) -> Iterator[float]:
        for host in self._segment.hosts.values():
            host.bound = self._segment.addresses.values()
        yield VERDICT_S
        for host in self._segment.hosts.values():
            host.bound = ()

    def dead_link(self) -> Iterator[float]:
        return self._join(self._segment.dead_links, self._long_s)

    def deafness(self) -> Iterator[float]:
        return self._join(self._segment.deaf, self._long_s)

    def stall(self) -> Iterator[float]:
        return self._join(self._segment.stalled, min(self._long_s, 35))

    def power(self) -> Iterator[float]:
        self._segment.power_off(self._name)
        return self._start_after(4 + self._long_s)

    def pod_restart(self) -> Iterator[float]:
        if self._host.announcer and not self._host.support.responds:
            self._host.announcer.note_exit(self._segment.cluster.now)
            self._segment.run(HANDOVER_S)
        self._segment.stop(self._name)
        return self._start_after(min(self._long_s, 35))

    def daemon_restart(self) -> Iterator[float]:
        self._segment.stop_daemon(self._name)
        return self._start_after(min(self._long_s, 35))

    def daemon_outage(self) -> Iterator[float]:
        self._segment.stop_daemon(self._name)
        return self._start_after(40 + self._long_s)

    def routes_restart(self) -> Iterator[float]:
        self._host.stop()
        return self._start_after(min(self._long_s, 35))

    def foreign_change(self) -> Iterator[float]:
        self._host.flush()
        yield self._short_s

    def new_mac_address(self) -> Iterator[float]:
        self._host.change_device(hardware=f"{self._host.device.hardware}+")
        yield self._short_s

    def new_mode(self) -> Iterator[float]:
        self._segment.mode = "local" if self._segment.mode == "layer2" else "layer2"
        yield self._short_s

    def slowness(self) -> Iterator[float]:
        usual = self._host.delays
        self._host.delays = usual | {messages.SetRules: 20, messages.SendReport: self._short_s}
        yield self._long_s
        self._host.delays = usual

    def scaling(self) -> Iterator[float]:
        self._segment.endpoints = dict.fromkeys(self._segment.endpoints, self._some)
        yield self._short_s

    def drain(self) -> Iterator[float]:
        self._segment.drain(self._name, self._some[0])
        yield 10
        self._segment.cordoned.discard(self._name)

    def dead_proxy(self) -> Iterator[float]:
        self._segment.proxies[self._name] = "closed"
        yield self._long_s
        self._segment.proxies[self._name] = "healthy"

    def outdated_proxy(self) -> Iterator[float]:
        for service in self._segment.addresses:
            self._segment.change(service, backends=self._segment.elections)
        return self.dead_proxy()

    def lost_rules(self) -> Iterator[float]:
        return self._join(self._segment.flushed, self._long_s)

    def lost_default_route(self) -> Iterator[float]:
        self._host.set_default_route(exists=False)
        yield self._long_s
        self._host.set_default_route(exists=True)

    def lost_api_server(self) -> Iterator[float]:
        return self._join(self._segment.unwatching, self._long_s)

    def port_security(self) -> Iterator[float]:
        return self._join(self._segment.filtered, self._long_s)

    def _cut(self, names: str, seconds: float) -> Iterator[float]:
        self._segment.cluster.cut = {*names}
        yield seconds
        self._segment.cluster.cut = set()

    def _unplug(self, seconds: float) -> Iterator[float]:
        self._host.change_device(has_carrier=False)
        yield seconds
        self._host.change_device(has_carrier=True)

    def _join(self, group: set[str], seconds: float) -> Iterator[float]:
        group.add(self._name)
        yield seconds
        group.discard(self._name)

    def _start_after(self, seconds: float) -> Iterator[float]:
        yield seconds
        self._segment.start(self._name)


Kind = Callable[[Faults], Iterator[float]]
_STOPS = (Faults.power, Faults.daemon_outage, Faults.pod_restart, Faults.daemon_restart)
_HARMLESS = (
    *(Faults.gap, Faults.flapping_link, Faults.stall, Faults.slowness, Faults.scaling, Faults.new_mode),
    *(Faults.pod_restart, Faults.daemon_restart, Faults.routes_restart),
    *(Faults.foreign_change, Faults.new_mac_address, Faults.dead_proxy, Faults.lost_api_server),
    *(Faults.restarted_link, Faults.reapplied_address, Faults.policy_routing, Faults.binding_proxy),
)
"""The faults that must move no address."""
BREAKING = (Faults.outdated_proxy, Faults.lost_rules, Faults.lost_default_route, Faults.port_security)
"""The faults after which a running node must give up all its addresses."""
UNFIT = (*BREAKING, Faults.dead_proxy, Faults.lost_api_server)
_LOCAL = (
    *BREAKING,
    Faults.isolation,
    Faults.unplugged_link,
    Faults.dead_link,
    Faults.deafness,
    Faults.drain,
    *_STOPS[:2],
)
"""The faults that may move the addresses of their own node."""
_ALL = (*_HARMLESS, *_LOCAL, Faults.partition, Faults.partition)


def run_seed(seed: int) -> str:
    """Runs some rounds of faults, and returns the first violation with its history, or an empty string."""
    rng = Random(seed)
    segment = Segment(
        "abcdefg"[: rng.choice([2, 3, 3, 3, 4, 4, 5, 7])], seed, mode=rng.choice(["layer2", "local"])
    )
    for host in segment.hosts.values():
        slow = messages.ReadHost, messages.Hold, messages.SendReport, messages.SetRules
        host.delays = {kind: rng.choice([0, 0.002, 0.03]) for kind in slow}
        host.support = messages.KernelSupport(rng.random() < 0.8, rng.random() < 0.8)
    segment.proxies = dict.fromkeys(segment.names, "healthy")
    segment.settings["rebalance"] = False  # so that every move needs a fault as its cause
    segment.run(5)
    in_process = "".join(name for name, host in segment.hosts.items() if not host.support.responds)
    history = [f"seed {seed}, nodes {segment.names}, {segment.mode}, in process: {in_process}"]
    try:
        # Consecutive seeds start with each kind of fault in turn, so that a few dozen seeds miss none.
        checks: list[Callable[..., None]] = [partial(_check_fault, kind=_ALL[seed % len(_ALL)])]
        checks += rng.choices(
            [_overlap_faults, _check_fault, _check_verdict, _disturb_moves], [5, 4, 3, 2], k=ROUNDS - 1
        )
        for check in checks:
            segment.changes.clear()
            check(segment, rng, history)
            if any(kind == ADDRESS_FILTERED for _, kind in segment.findings()):
                assert any("port_security" in line for line in history), "a filter is imagined"
                segment.run(2 * MEMORY_S[0] + CALM_S)
            segment.assert_calm()
            assert {0} == segment.outages(), "an outage is reported"
            assert not segment.findings(), f"there are findings: {segment.findings()}"
    except AssertionError as error:
        changes = (f"{at:.2f} {name} {verb} {address}" for at, name, verb, address in segment.changes)
        return "\n  ".join([*history, *changes, f"{segment.cluster.now:.2f} {error}"])
    return ""


def _check_fault(segment: Segment, rng: Random, history: list[str], kind: Kind | None = None) -> None:
    """Asserts that one fault moves no address without a cause, and that the last holder drops none."""
    kind, name = kind or rng.choice(_ALL), rng.choice(segment.names)
    own = {*segment.hosts[name].places}
    movable = own if kind in _LOCAL else () if kind in _HARMLESS else segment.addresses.values()
    if kind in {Faults.pod_restart, Faults.routes_restart} and not segment.hosts[name].support.responds:
        movable = own
    for seconds in kind(Faults(segment, name, rng)):
        history.append(f"{segment.cluster.now:.2f} {kind.__name__} of {name} for {seconds:.1f} s")
        segment.run(min(4, seconds))
        assert kind is not Faults.power or all(map(segment.holders, segment.names)), "the failover is late"
        segment.run(seconds - min(4, seconds))
    segment.run(CALM_S)
    holders = dict.fromkeys(segment.addresses.values(), 1)
    for _, _, verb, address in segment.changes:
        holders[address] += 1 if verb == "takes" else -1
        assert address in movable, f"{address} has moved without a cause"
        is_lost = kind in {Faults.daemon_outage, Faults.unplugged_link}
        assert is_lost or holders[address] > (kind is Faults.power), f"the last holder has dropped {address}"


def _check_verdict(segment: Segment, rng: Random, history: list[str]) -> None:
    """Asserts that unfit nodes lose exactly their broken addresses, get no new one, and get none back."""
    kind, names = rng.choice(UNFIT), rng.sample(segment.names, rng.choice([1, 1, 2, len(segment.names)]))
    if kind is Faults.port_security:  # only a holder can notice it
        names = [name for name in names if segment.hosts[name].places]
    has_fit_node = len(names) < len(segment.names)
    broken = [it for name in names for it in segment.hosts[name].places if kind in BREAKING and has_fit_node]
    history.append(f"{segment.cluster.now:.2f} {kind.__name__} of {''.join(names)} lasts")
    faults = [kind(Faults(segment, name, rng)) for name in names]
    for fault in faults:
        next(fault)
    segment.run(VERDICT_S)
    assert not has_fit_node or {*names} == dict(segment.findings()).keys(), "the wrong nodes are reported"
    if has_fit_node and names:
        segment.add_service(service := f"new-{len(history)}", "".join(names))
        broken.append(segment.addresses[service])
        segment.run(3)
    assert all(name not in names for _, name, verb, _ in segment.changes if verb == "takes"), (
        "an unfit node took it"
    )
    assert sorted(broken) == _taken(segment), "the wrong addresses have moved"
    assert not has_fit_node or {0} == segment.outages(), "a completed failover counts as an outage"
    for fault in faults:
        next(fault, None)
    segment.run(CALM_S)
    assert sorted(broken) == _taken(segment), "an address has moved after the repair"


def _taken(segment: Segment) -> list[Address]:
    return sorted(address for _, _, verb, address in segment.changes if verb == "takes")


def _disturb_moves(segment: Segment, rng: Random, history: list[str]) -> None:
    """Starts faults while addresses are about to return to their homes, or are doing so."""
    segment.power_off(name := rng.choice(segment.names))
    segment.run(15)
    segment.start(name)
    segment.run(CALM_S)
    segment.settings["rebalance"] = True
    history.append(f"{segment.cluster.now:.2f} rebalancing is enabled after a reboot of {name}")
    segment.run(SETTLE_S + rng.choice([-1, 0, 0, OFFER_S]) + rng.uniform(0, 0.3))
    _overlap_faults(segment, rng, history)
    segment.settings["rebalance"] = False
    segment.run(CALM_S)


def _overlap_faults(segment: Segment, rng: Random, history: list[str]) -> None:
    """Starts a few faults one after the other, and ends them in any order."""
    running, stopped = [], set()
    for kind in rng.sample(_ALL, rng.choice([2, 3])):
        if (name := rng.choice(segment.names)) in stopped and kind in _STOPS:
            continue
        stopped.add(name)
        history.append(f"{segment.cluster.now:.2f} {kind.__name__} of {name} begins")
        running.append((kind.__name__, fault := kind(Faults(segment, name, rng))))
        segment.run(next(fault) * rng.random())
    for description, fault in rng.sample(running, len(running)):
        history.append(f"{segment.cluster.now:.2f} {description} ends")
        next(fault, None)
        segment.run(rng.uniform(0, 5))
    segment.run(CALM_S)


if __name__ == "__main__":
    first, last = map(int, sys.argv[1].split("-"))
    with ProcessPoolExecutor() as pool:
        sys.exit("\n".join(filter(None, pool.map(run_seed, range(first, last + 1)))) or None)
