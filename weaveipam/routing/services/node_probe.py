"""
Asks other nodes for their own addresses by ARP or neighbour discovery, to notice a power cut.

Their kernels answer, also while their processes are busy or stopped. The packets go to one hardware address,
so no other host gets them, and no proxy answers.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address
from weaveipam.routing.services.address_probe import ProbeSockets
from weaveipam.routing.services.gratuitous_arp import unsent_report
from weaveipam.system.log import PlainLog

EVERY_S = 0.2
"""Seconds between two probes of a node that announces."""
AGAIN_S = 0.05
"""The same after a probe without an answer."""
PROBES = 7
"""Probes without an answer after which a node is silent. They are counted, as this process may be late."""
UNHEARD_S = 10.0
"""Seconds between two probes of a node that has never answered. The network may drop such packets."""
LINGER_S = 30.0
"""Seconds for which a silent node is asked after the daemon has dropped it, as other daemons may be later."""


class Target(NamedTuple):
    """A link of another node."""

    node: str
    address: Address
    hardware: str
    device: int
    """This host's interface on that segment."""
    source: Address
    """This host's address there."""


@dataclass(slots=True)
class _State:
    due_at: float
    named_at: float
    """When the daemon named it last."""
    unanswered: int = 0
    was_heard: bool = False
    is_silent: bool = False


class NodeProbes:
    """The probes for the nodes that this host watches."""

    def __init__(self, log: PlainLog) -> None:
        self._log = log
        self._states: dict[Target, _State] = {}
        self._sockets: dict[tuple[int, int], ProbeSockets] = {}
        """By device and family."""
        self.silent: tuple[Address, ...] = ()
        """The addresses of the nodes that have stopped answering. Other threads may read it."""
        self.silences = 0
        """How often a node has become silent."""

    def keep(self, targets: Mapping[Target, bool], devices: Collection[int], now: float) -> float:
        """
        Reads answers, and sends the probes that are due. Returns when it must be called again.

        Args:
            targets: Each with whether it announces. If not, it is asked only until it has answered once.
            devices: This host's interfaces that are up.
            now: The time.
        """
        for target in targets:
            self._states.setdefault(target, _State(now, now)).named_at = now
        self._states = {
            target: state
            for target, state in self._states.items()
            if target.device in devices
            and (target in targets or (state.is_silent and now < state.named_at + LINGER_S))
        }
        due_at, report = math.inf, None
        for key in {*self._sockets, *map(_key, self._states)}:
            states = {target: state for target, state in self._states.items() if _key(target) == key}
            try:
                due_at = min(due_at, self._keep_segment(key, states, targets, now))
            except OSError as error:  # gossip finds the node later
                due_at, report = min(due_at, now + UNHEARD_S), unsent_report(error)
                self._states.update((target, _State(now, now)) for target in states)
                self._close(key)
        self._log.update("node probes", report)
        self.silent = tuple(target.address for target, state in self._states.items() if state.is_silent)
        return due_at

    def _keep_segment(
        self, key: tuple[int, int], states: Mapping[Target, _State], needed: Mapping[Target, bool], now: float
    ) -> float:
        answered = (
            {address for (_, address), _ in self._sockets[key].answers()}
            if states and key in self._sockets
            else ()
        )
        due_at = math.inf
        for target, state in states.items():
            if target.address in answered:
                self._note_answer(target, state)
            if state.was_heard and not state.is_silent and not needed.get(target):
                state.unanswered = 0
                continue
            if now >= state.due_at:
                self._ask(target, state, now)
            due_at = min(due_at, state.due_at)
        if due_at == math.inf:
            self._close(key)
        return due_at

    def _note_answer(self, target: Target, state: _State) -> None:
        if state.is_silent or not state.was_heard:
            self._log(Report.info("node-answers", node=target.node, address=str(target.address)))
        if not state.was_heard:
            state.due_at = -math.inf
        state.unanswered, state.was_heard, state.is_silent = 0, True, False

    def _ask(self, target: Target, state: _State, now: float) -> None:
        if state.was_heard and state.unanswered == PROBES and not state.is_silent:
            state.is_silent = True
            self.silences += 1
            self._log(Report.info("node-silent", node=target.node, address=str(target.address)))
        if _key(target) not in self._sockets:
            self._sockets[_key(target)] = ProbeSockets(*_key(target), only_replies=True)
        self._sockets[_key(target)].ask_host(target.address, target.hardware, target.source)
        state.unanswered += 1
        if state.unanswered > PROBES:
            state.due_at = now + (EVERY_S if state.was_heard else UNHEARD_S)
        else:
            state.due_at = now + (EVERY_S if state.unanswered == 1 else AGAIN_S)

    def _close(self, key: tuple[int, int]) -> None:
        if key in self._sockets:
            self._sockets.pop(key).close()

    def close(self) -> None:
        """Closes the sockets."""
        for key in [*self._sockets]:
            self._close(key)


def _key(target: Target) -> tuple[int, int]:
    return target.device, target.address.version
