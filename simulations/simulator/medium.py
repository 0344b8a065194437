"""What all ports of one simulated network share: time, random numbers, links, and listeners."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from math import log
from random import Random
from typing import Protocol

from simulations.simulator.links import Links, Quality
from simulations.simulator.timeline import Timeline
from weaveipam.core.protocol.values import Endpoint


class Incoming(Protocol):
    """A connection as its target process sees it."""

    @property
    def idle(self) -> bool:
        """Whether no packet is in flight on it."""
        ...

    def refuse(self) -> None:
        """Reset the connection; the process that opened it learns of this if the reset gets through."""
        ...


@dataclass(slots=True, eq=False)
class Listener:
    """The open port of one process."""

    machine: str
    endpoint: Endpoint
    deliver: Callable[[bytes, Endpoint], None]
    attached: bool = True
    incoming: dict[Incoming, None] = field(default_factory=dict)
    """The known connections to it, the longest idle one first."""


class Medium:
    """The state that all ports of one network share."""

    def __init__(self, timeline: Timeline, rng: Random, links: Links, counters: Counter[str]) -> None:
        self.timeline = timeline
        self.rng = rng
        self.links = links
        self.counters = counters
        """Counters of what went wrong."""
        self.sent_bytes: dict[str, int] = {}
        """By machine; packets alone, without headers and retransmissions."""
        self.listeners: dict[Endpoint, Listener] = {}
        self.machines: dict[Endpoint, str] = {}
        """The machine that has each endpoint, or had it last."""
        self.dark: set[str] = set()
        """Machines without power; used only for lookups, never iterated."""
        self.connections = count()
        """Numbers of connections."""

    def delay_s(self, link: Quality) -> float:
        """Draw the delay of one way over the link."""
        if link.jitter_s:
            return link.delay_s - log(1.0 - self.rng.random()) * link.jitter_s
        return link.delay_s
