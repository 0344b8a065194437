"""
A simulated, unreliable network that carries datagrams and streams between the ports of machines.

It replaces `weaveipam.daemon.transport.transport` and everything below it. All random numbers come from one
generator, so the same seed always produces the same behaviour.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from random import Random

from simulations.simulator.world import datagrams, streams
from simulations.simulator.world.datagrams import Datagrams
from simulations.simulator.world.links import Links, Quality
from simulations.simulator.world.medium import Listener, Medium
from simulations.simulator.world.streams import Streams
from simulations.simulator.world.timeline import Timeline
from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.streams import StreamLimits

__all__ = ["Network", "Port", "Quality"]

COUNTERS = (*datagrams.COUNTERS, *streams.COUNTERS)
"""The keys that are always present in `Network.counters`."""


class Network:
    """A network on which packets travel between ports in virtual time."""

    def __init__(self, timeline: Timeline, rng: Random, quality: Quality | None = None) -> None:
        self.counters: Counter[str] = Counter(dict.fromkeys(COUNTERS, 0))
        """The counts of network events, by the names in `COUNTERS`."""
        self._links = Links(quality or Quality())
        self._medium = Medium(timeline, rng, self._links, self.counters)
        self._datagrams = Datagrams(self._medium)
        self.sent_bytes = self._medium.sent_bytes
        """
        The payload bytes that each machine has sent on both channels, without headers and retransmissions.
        """

    @property
    def quality(self) -> Quality:
        """The quality of links between machines that are not impaired. It can be changed at any time."""
        return self._links.quality

    @quality.setter
    def quality(self, quality: Quality) -> None:
        self._links.quality = quality

    def attach(self, name: str, endpoint: Endpoint, deliver: Callable[[bytes, Endpoint], None]) -> Port:
        """
        Opens a port at an unused endpoint, and marks the machine as powered on.

        Args:
            name: The name of the machine.
            endpoint: The address at which other machines reach the port.
            deliver: Called with each packet that arrives, and its source. The source is the sender's endpoint
                for a datagram, and an ephemeral port on the sender's host for a stream.
        """
        medium = self._medium
        assert endpoint not in medium.listeners, f"{endpoint} is already in use"
        listener = Listener(name, endpoint, deliver)
        medium.listeners[endpoint] = listener
        medium.machines[endpoint] = name
        medium.powered_off.discard(name)
        medium.sent_bytes.setdefault(name, 0)
        return Port(medium, listener, self._datagrams)

    def cut(self, sources: Collection[str], targets: Collection[str]) -> None:
        """
        Blocks all traffic from `sources` to `targets`, in addition to the existing cuts.

        Datagrams that are in flight still arrive. Stream packets wait, and are lost if the cut lasts too
        long.
        """
        self._links.cut(sources, targets)

    def heal(self) -> None:
        """Removes all cuts."""
        self._links.heal()

    @property
    def drained_at(self) -> float:
        """The virtual time at which all datagrams that are now queued on slow links will have been sent."""
        return self._datagrams.drained_at

    @property
    def is_cut(self) -> bool:
        """Whether the traffic between any two machines is blocked."""
        return self._links.is_cut

    def reaches(self, source: str, target: str) -> bool:
        """Returns whether `source` can send to `target`. A machine can always reach itself."""
        return self._links.reaches(source, target)

    def quality_between(self, source: str, target: str) -> Quality:
        """Returns the quality of the link from `source` to `target`, including impairments."""
        return self._links.between(source, target)

    def impair(self, names: Collection[str], quality: Quality | None) -> None:
        """Degrades all links of these machines to `quality` or worse. None removes the impairment."""
        self._links.impair(names, quality)


class Port:
    """The port of one process. `Network.attach` opens it, and `close` or `abort` closes it."""

    def __init__(self, medium: Medium, listener: Listener, shared: Datagrams) -> None:
        self._medium = medium
        self._listener = listener
        self._datagrams = shared
        self._streams = Streams(medium, listener, StreamLimits())

    @property
    def endpoint(self) -> Endpoint:
        """The address at which other machines reach this port."""
        return self._listener.endpoint

    def send(self, effect: Send) -> None:
        """Sends a packet, which may be lost. It never blocks or raises, and a closed port sends nothing."""
        if not self._listener.attached:
            return
        if effect.channel is Channel.DATAGRAM:
            self._datagrams.send(self._listener, effect.target, effect.packet)
        else:
            self._streams.send(effect.packet, effect.target)

    def close(self) -> None:
        """Closes the port after a clean exit. Sent packets can still arrive. It is safe to call twice."""
        if self._detach():
            self._streams.close()

    def abort(self, *, silent: bool = False) -> None:
        """
        Closes the port of a killed process. It is safe to call twice.

        Packets that have already left the machine can still arrive.

        Args:
            silent: Whether the machine has also lost power, so that its peers get no connection reset until
                it opens a port again.
        """
        if silent:
            self._medium.powered_off.add(self._listener.machine)
        if self._detach():
            self._streams.abort(silent=silent)

    def _detach(self) -> bool:
        """Detaches the port from the network, and returns whether it was attached."""
        attached = self._listener.attached
        if attached:
            self._listener.attached = False
            del self._medium.listeners[self._listener.endpoint]
        return attached
