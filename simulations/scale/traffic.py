"""
A simulated network that counts each machine's traffic, in constant time per packet.

Byte counts include only the payload: of UDP for datagrams, and of TCP for streams.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import astuple, dataclass, field

from simulations.simulator.world.network import Network, Port
from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.values import Endpoint


@dataclass(slots=True)
class Traffic:
    """Packet and byte counters for datagrams and for streams."""

    datagrams: int = 0
    datagram_bytes: int = 0
    streamed: int = 0
    """The number of packets on streams."""
    streamed_bytes: int = 0

    @property
    def all_bytes(self) -> int:
        """The total bytes in datagrams and streams."""
        return self.datagram_bytes + self.streamed_bytes

    @property
    def packets(self) -> int:
        """The total number of packets in datagrams and streams."""
        return self.datagrams + self.streamed

    def note(self, size_bytes: int, *, stream: bool) -> None:
        """Counts one packet."""
        if stream:
            self.streamed += 1
            self.streamed_bytes += size_bytes
        else:
            self.datagrams += 1
            self.datagram_bytes += size_bytes

    def copy(self) -> Traffic:
        """Returns a snapshot of the current counts."""
        return Traffic(*astuple(self))

    def since(self, before: Traffic) -> Traffic:
        """Returns the traffic since the snapshot `before` was taken."""
        return Traffic(*(now - earlier for now, earlier in zip(astuple(self), astuple(before), strict=True)))


@dataclass(slots=True)
class Account:
    """The traffic that one machine has sent and received."""

    sent: Traffic = field(default_factory=Traffic)
    received: Traffic = field(default_factory=Traffic)


class CountingNetwork(Network):
    """A network that keeps a traffic account for each machine, and a total."""

    def __init__(self, *args: object, **options: object) -> None:
        super().__init__(*args, **options)  # type: ignore[arg-type]  # forwarded to Network unchanged
        self.accounts: dict[str, Account] = {}
        self.total = Traffic()
        """The traffic that all machines have sent."""
        self.outside: dict[Endpoint, Callable[[Endpoint, Send], None]] = {}
        """
        Handlers for packets to endpoints outside the simulation. Each receives the source and the packet.
        """

    def attach(self, name: str, endpoint: Endpoint, deliver: Callable[[bytes, Endpoint], None]) -> Port:
        """Attaches a machine like `Network.attach`, and counts the traffic through its port."""
        account = self.accounts.setdefault(name, Account())

        def arrived(packet: bytes, source: Endpoint) -> None:
            # A stream comes from an ephemeral port, whereas a datagram comes from the sender's listening
            # port.
            account.received.note(len(packet), stream=source.port != endpoint.port)
            deliver(packet, source)

        port = super().attach(name, endpoint, arrived)
        return _CountingPort(port, (account.sent, self.total), self.outside)


class _CountingPort(Port):
    """A wrapper around a port that counts outgoing packets, and diverts those for outside endpoints."""

    def __init__(
        self,
        port: Port,
        counts: Sequence[Traffic],
        outside: Mapping[Endpoint, Callable[[Endpoint, Send], None]],
    ) -> None:
        self._port = port
        self._counts = counts
        self._outside = outside

    @property
    def endpoint(self) -> Endpoint:
        return self._port.endpoint

    def send(self, effect: Send) -> None:
        size_bytes, stream = len(effect.packet), effect.channel is Channel.STREAM
        for count in self._counts:
            count.note(size_bytes, stream=stream)
        handler = self._outside.get(effect.target)
        if handler is None:
            self._port.send(effect)
        else:
            handler(self.endpoint, effect)

    def close(self) -> None:
        self._port.close()

    def abort(self, *, silent: bool = False) -> None:
        self._port.abort(silent=silent)
