"""
The processor time that a batch costs a daemon, by what it contains.

The figures are rough, from profiles of the real daemon on one core of a server. They decide how long a slow
machine is busy, so that a daemon that sends more keeps itself and others busy for longer.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.protocol.effects import Effect, Persist, Send

BATCH_S = 500e-6
"""To wake the process and run its event loop once."""
REQUEST_S = 150e-6
PACKET_S = 120e-6
"""To receive and decrypt one packet, or to encrypt and send it."""
RECEIVED_BYTE_S = 0.5e-6
"""To decode messages, and compare them with what the daemon knows."""
SENT_BYTE_S = 0.2e-6
RECORD_S = 100e-6
"""To apply one change, and write or delete its record."""


class Processor:
    """The processor of one machine."""

    def __init__(self) -> None:
        self.slowness = 0.0
        """Seconds that one second of work keeps the daemon busy. 0: work takes no time."""
        self.worked_s = 0.0
        """Seconds of work while the machine was slow."""
        self._inputs_s = 0.0

    def take_request(self) -> None:
        """Add a request to the current batch."""
        self._inputs_s += REQUEST_S

    def take_packet(self, packet: bytes) -> None:
        """Add a packet to the current batch."""
        self._inputs_s += PACKET_S + RECEIVED_BYTE_S * len(packet)

    def finish(self, effects: Sequence[Effect]) -> float:
        """End the batch that has these effects. Returns how long it keeps the daemon busy, in seconds."""
        seconds, self._inputs_s = BATCH_S + self._inputs_s, 0.0
        if not self.slowness:
            return 0.0
        for effect in effects:
            if type(effect) is Send:
                seconds += PACKET_S + SENT_BYTE_S * len(effect.packet)
            elif type(effect) is Persist:
                seconds += RECORD_S * (len(effect.put) + len(effect.delete))
        self.worked_s += seconds
        return self.slowness * seconds
