"""Measures `weaveipam peer remove`, for one dead node and for 90 % of the nodes in a single command."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import ceil
from random import Random

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Host
from simulations.scale.members import DEATH_WITHIN_S, MASS
from simulations.scale.traffic import Traffic
from simulations.simulator.machine import Answered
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
        self._asked = 0

    def ask(self) -> None:
        """Sends the request, and repeats it every `POLL_S` seconds until the removal is complete."""
        self._asked += 1
        self._host.ask(self._asked, self._request, self._heard)

    def _heard(self, answered: Answered | None) -> None:
        assert answered is not None
        view = answered.response
        assert isinstance(view, DecisionProgress), view
        self.done = {peer.name for peer in view.removed}.issuperset(self._request.names)
        if not self.done:
            self._fleet.timeline.after(POLL_S, self.ask)


def reclaim(fleet: Fleet, rng: Random) -> Readings:
    """Crashes one node, and measures its removal until all others know of it and own its addresses."""
    (victim,) = _victims(fleet, rng, 1)
    others = len(fleet.hosts) - 1
    dead = once_all(fleet.running(), lambda host: host.gossip.members.alive_count == others - 1)
    assert fleet.run_until(dead, DEATH_WITHIN_S, 0.1)
    return _removed(fleet, rng, [victim])


def reclaim_most(fleet: Fleet, rng: Random) -> Readings:
    """Crashes 90 % of the nodes and measures their removal, while many nodes still consider them alive."""
    victims = _victims(fleet, rng, ceil(MASS * len(fleet.hosts)))
    fleet.run(PAUSE_S)
    return _removed(fleet, rng, victims)


def _victims(fleet: Fleet, rng: Random, count: int) -> Sequence[str]:
    """Powers off `count` random hosts, and returns their names."""
    victims = rng.sample(list(fleet.hosts.values()), count)
    for host in victims:
        host.lose_power()
    return [host.name for host in victims]


def _removed(fleet: Fleet, rng: Random, names: Sequence[str]) -> Readings:
    """Removes the named nodes through a random survivor, and returns the time and traffic that it took."""
    left = fleet.running()
    before = [(_sent(fleet, host), _received(fleet, host)) for host in left]
    began, asked = fleet.now, rng.choice(left)
    command = _Command(fleet, asked, names, [host.name for host in left])
    command.ask()
    done = fleet.run_until(lambda: command.done, REMOVED_WITHIN_S)
    done_s = fleet.now - began
    decisions = _view(asked).number
    known = fleet.run_until(
        once_all(left, lambda host: _view(host).number == decisions), REMOVED_WITHIN_S, 0.05
    )
    owners = {run.owner.name for run in fleet.runs(asked)}
    same = fleet.run_until(lambda: len({host.fingerprint for host in left}) == 1, REMOVED_WITHIN_S, 0.05)
    usable_s = fleet.now - began
    sent = [_sent(fleet, host).since(was) for host, (was, _) in zip(left, before, strict=True)]
    received = [_received(fleet, host).since(was) for host, (_, was) in zip(left, before, strict=True)]
    return {
        "removed_s": done_s if done else None,
        "usable_s": usable_s if done and known and same and owners.isdisjoint(names) else None,
        "ballots": float(asked.ballots),
        "packets": sum(traffic.packets for traffic in sent) / len(left),
        "packets_max": float(max(traffic.packets for traffic in sent)),
        "sent_bytes": sum(traffic.all_bytes for traffic in sent) / len(left),
        "sent_bytes_max": float(max(traffic.all_bytes for traffic in sent)),
        "received_bytes_max": float(max(traffic.all_bytes for traffic in received)),
    }


def once_all(hosts: Sequence[Host], holds: Callable[[Host], bool]) -> Callable[[], bool]:
    """
    Returns a predicate that becomes true once every host has satisfied `holds` at some point.

    A host that has satisfied the condition is not checked again.
    """
    open_ends = list(hosts)

    def done() -> bool:
        while open_ends and holds(open_ends[-1]):
            open_ends.pop()
        return not open_ends

    return done


def _view(host: Host) -> DecisionProgress:
    response = host.show(GetDecisionProgress())
    assert isinstance(response, DecisionProgress)
    return response


def _sent(fleet: Fleet, host: Host) -> Traffic:
    return fleet.network.accounts[host.name].sent.copy()


def _received(fleet: Fleet, host: Host) -> Traffic:
    return fleet.network.accounts[host.name].received.copy()
