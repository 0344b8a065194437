"""
Measures `weaveipam peer remove`, for one dead node and for 90 % of the nodes in a single command.

A removal is a consensus decision. The node that receives the command is its *proposer*, and each attempt to
reach consensus is a *ballot*. The removed nodes' addresses become usable once all surviving nodes know the
decision and agree on the new owners.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import ceil
from random import Random

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Host
from simulations.scale.members import DEATH_WITHIN_S, MASS_FAILURE_SHARE
from simulations.scale.traffic import Traffic
from simulations.simulator.world.machine import RequestResult
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress, RemovePeers

REMOVED_WITHIN_S = 900.0
"""The most virtual seconds to wait for each stage of a removal."""
PAUSE_S = 10.0
"""Seconds between the mass failure and the command."""
POLL_S = 0.5
"""Seconds between progress checks, as in the real command."""


class _Command:
    """A simulated `weaveipam peer remove`, which polls one node until the removal is complete."""

    def __init__(self, fleet: Fleet, host: Host, names: Sequence[str], survivors: Sequence[str]) -> None:
        self.done = False
        self._fleet = fleet
        self._host = host
        self._request = RemovePeers(tuple(names), survivors=tuple(survivors))
        self._request_count = 0

    def ask(self) -> None:
        """Sends the request, and repeats it every `POLL_S` seconds until the removal is complete."""
        self._request_count += 1
        self._host.ask(self._request_count, self._request, self._on_response)

    def _on_response(self, result: RequestResult | None) -> None:
        assert result is not None
        progress = result.response
        assert isinstance(progress, DecisionProgress), progress
        self.done = {peer.name for peer in progress.removed}.issuperset(self._request.names)
        if not self.done:
            self._fleet.timeline.after(POLL_S, self.ask)


def reclaim(fleet: Fleet, rng: Random) -> Readings:
    """Crashes one node, and measures its removal until the survivors have taken over its addresses."""
    (victim,) = _power_off(fleet, rng, 1)
    others = len(fleet.hosts) - 1
    all_have_noticed = once_all_satisfy(
        fleet.running(), lambda host: host.gossip.members.alive_count == others - 1
    )
    assert fleet.run_until(all_have_noticed, DEATH_WITHIN_S, 0.1)
    return _measure_removal(fleet, rng, [victim])


def reclaim_most(fleet: Fleet, rng: Random) -> Readings:
    """Crashes 90 % of the nodes and measures their removal, while many nodes still consider them alive."""
    victims = _power_off(fleet, rng, ceil(MASS_FAILURE_SHARE * len(fleet.hosts)))
    fleet.run(PAUSE_S)
    return _measure_removal(fleet, rng, victims)


def _power_off(fleet: Fleet, rng: Random, count: int) -> Sequence[str]:
    """Powers off `count` random hosts, and returns their names."""
    victims = rng.sample(list(fleet.hosts.values()), count)
    for host in victims:
        host.lose_power()
    return [host.name for host in victims]


def _measure_removal(fleet: Fleet, rng: Random, names: Sequence[str]) -> Readings:
    """Removes the named nodes through a random survivor, and returns the time and traffic that it took."""
    survivors = fleet.running()
    before = [(_sent(fleet, host), _received(fleet, host)) for host in survivors]
    began, proposer = fleet.now, rng.choice(survivors)
    command = _Command(fleet, proposer, names, [host.name for host in survivors])
    command.ask()
    done = fleet.run_until(lambda: command.done, REMOVED_WITHIN_S)
    done_s = fleet.now - began
    decision_number = _decision_progress(proposer).number
    all_know_decision = fleet.run_until(
        once_all_satisfy(survivors, lambda host: _decision_progress(host).number == decision_number),
        REMOVED_WITHIN_S,
        0.05,
    )
    owners = {run.owner.name for run in fleet.runs(proposer)}
    converged = fleet.run_until(
        lambda: len({host.fingerprint for host in survivors}) == 1, REMOVED_WITHIN_S, 0.05
    )
    usable_s = fleet.now - began
    sent = [_sent(fleet, host).since(snapshot) for host, (snapshot, _) in zip(survivors, before, strict=True)]
    received = [
        _received(fleet, host).since(snapshot) for host, (_, snapshot) in zip(survivors, before, strict=True)
    ]
    return {
        "removed_s": done_s if done else None,
        "usable_s": usable_s
        if done and all_know_decision and converged and owners.isdisjoint(names)
        else None,
        "ballots": float(proposer.ballots),
        "packets": sum(traffic.packets for traffic in sent) / len(survivors),
        "packets_max": float(max(traffic.packets for traffic in sent)),
        "sent_bytes": sum(traffic.all_bytes for traffic in sent) / len(survivors),
        "sent_bytes_max": float(max(traffic.all_bytes for traffic in sent)),
        "received_bytes_max": float(max(traffic.all_bytes for traffic in received)),
    }


def once_all_satisfy(hosts: Sequence[Host], condition: Callable[[Host], bool]) -> Callable[[], bool]:
    """
    Returns a predicate that becomes true once every host has satisfied `condition` at some point.

    A host that has satisfied the condition is not checked again.
    """
    pending = list(hosts)

    def done() -> bool:
        while pending and condition(pending[-1]):
            pending.pop()
        return not pending

    return done


def _decision_progress(host: Host) -> DecisionProgress:
    response = host.show(GetDecisionProgress())
    assert isinstance(response, DecisionProgress)
    return response


def _sent(fleet: Fleet, host: Host) -> Traffic:
    return fleet.network.accounts[host.name].sent.copy()


def _received(fleet: Fleet, host: Host) -> Traffic:
    return fleet.network.accounts[host.name].received.copy()
