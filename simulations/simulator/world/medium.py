"""The state that all ports of a simulated network share: time, randomness, links and listeners."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from math import log
from random import Random
from typing import Protocol

from simulations.simulator.world.links import Links, Quality
from simulations.simulator.world.timeline import Timeline
from weaveipam.core.protocol.values import Endpoint


class Incoming(Protocol):
    """A connection, as seen by the process that accepted it."""

    @property
    def idle(self) -> bool:
        """Whether the connection has no packets in flight."""
        ...

    def refuse(self) -> None:
        """Resets the connection. The process that opened it notices only if the reset reaches it."""
        ...


@dataclass(slots=True, eq=False)
class Listener:
    """The listening port of one process."""

    machine: str
    endpoint: Endpoint
    deliver: Callable[[bytes, Endpoint], None]
    attached: bool = True
    incoming: dict[Incoming, None] = field(default_factory=dict)
    """The accepted connections as an ordered set, starting with the least recently used."""


class Medium:
    """The state that all ports of one network share."""

    def __init__(self, timeline: Timeline, rng: Random, links: Links, counters: Counter[str]) -> None:
        self.timeline = timeline
        self.rng = rng
        self.links = links
        self.counters = counters
        """The counts of network events, such as lost datagrams and connection resets."""
        self.sent_bytes: dict[str, int] = {}
        """The payload bytes that each machine has sent, excluding headers and retransmissions."""
        self.listeners: dict[Endpoint, Listener] = {}
        self.machines: dict[Endpoint, str] = {}
        """The name of the machine that has each endpoint, or that had it last."""
        self.powered_off: set[str] = set()
        """The machines that are powered off. The set is never iterated, so its order cannot affect a run."""
        self.connections = count()
        """A counter that numbers the connections."""

    def delay_s(self, link: Quality) -> float:
        """Returns a random one-way delay for a link, in seconds."""
        if link.jitter_s:
            return link.delay_s - log(1.0 - self.rng.random()) * link.jitter_s
        return link.delay_s
