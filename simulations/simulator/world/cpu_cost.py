"""
Estimates the CPU time that a daemon needs to process a batch.

The costs are rough figures from profiling the real daemon on one server core. They determine how long a slow
machine stays busy, so that a daemon that sends more traffic slows down both itself and its peers.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.protocol.effects import Effect, Persist, Send

BATCH_S = 500e-6
"""The cost of waking the process and running one iteration of its event loop."""
REQUEST_S = 150e-6
"""The cost of serving one client request."""
PACKET_S = 120e-6
"""The cost of receiving and decrypting one packet, or of encrypting and sending it."""
RECEIVED_BYTE_S = 0.5e-6
"""The cost per byte of decoding messages and comparing them with the daemon's state."""
SENT_BYTE_S = 0.2e-6
"""The cost per byte of encoding messages."""
RECORD_S = 100e-6
"""The cost of applying one change, and of writing or deleting its record."""


class Processor:
    """The CPU of one machine."""

    def __init__(self) -> None:
        self.slowness = 0.0
        """
        The virtual seconds for which one second of work keeps the daemon busy. If 0, work takes no time.
        """
        self.worked_s = 0.0
        """The total seconds of work that were done while `slowness` was not 0."""
        self._inputs_s = 0.0

    def take_request(self) -> None:
        """Adds the cost of a request to the current batch."""
        self._inputs_s += REQUEST_S

    def take_packet(self, packet: bytes) -> None:
        """Adds the cost of a received packet to the current batch."""
        self._inputs_s += PACKET_S + RECEIVED_BYTE_S * len(packet)

    def finish(self, effects: Sequence[Effect]) -> float:
        """Ends the batch with these effects, and returns for how many seconds the daemon is busy."""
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
