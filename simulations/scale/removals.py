"""Measure removals: of one dead node, and of nine tenths that crashed at once, in one command."""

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
"""Maximum time until a removal is done."""
PAUSE_S = 10.0
"""Seconds between the crash of many nodes and the command."""
POLL_S = 0.5
"""Seconds between two progress checks, as in the command."""


class _Command:
    """`weaveipam peer remove` at one node, repeated until it is done."""

    def __init__(self, fleet: Fleet, host: Host, names: Sequence[str], survivors: Sequence[str]) -> None:
        self.done = False
        self._fleet = fleet
        self._host = host
        self._request = RemovePeers(tuple(names), survivors=tuple(survivors))
        self._asked = 0

    def ask(self) -> None:
        """Ask now, and repeat until it is done."""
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
    """Crash a node; measure its removal until all others know it and own its addresses."""
    (victim,) = _victims(fleet, rng, 1)
    others = len(fleet.hosts) - 1
    dead = once_all(fleet.running(), lambda host: host.gossip.members.alive_count == others - 1)
    assert fleet.run_until(dead, DEATH_WITHIN_S, 0.1)
    return _removed(fleet, rng, [victim])


def reclaim_most(fleet: Fleet, rng: Random) -> Readings:
    """As `reclaim`, for nine tenths at once; many nodes still consider them alive at the command."""
    victims = _victims(fleet, rng, ceil(MASS * len(fleet.hosts)))
    fleet.run(PAUSE_S)
    return _removed(fleet, rng, victims)


def _victims(fleet: Fleet, rng: Random, count: int) -> Sequence[str]:
    """Names of hosts that have just lost their power."""
    victims = rng.sample(list(fleet.hosts.values()), count)
    for host in victims:
        host.lose_power()
    return [host.name for host in victims]


def _removed(fleet: Fleet, rng: Random, names: Sequence[str]) -> Readings:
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
    """Whether each host has satisfied a condition, at any time; checks only those that have not yet."""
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
