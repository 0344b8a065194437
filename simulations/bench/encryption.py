"""Measures the cost of encrypting and decrypting a gossip datagram, for each key size and without a key."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from statistics import median
from time import perf_counter

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from weaveipam.core.gossip.seal import Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing
from weaveipam.errors import PeerError

ROUNDS = 100
PACKETS = 100
"""The number of packets per round and operation."""
CONTENT = bytes((codec.WIRE_VERSION,)) + bytes(DATAGRAM_BYTES_MAX - 33)
"""The plaintext of a datagram, which is close to the maximum size once it is encrypted."""
KEY_RINGS = {
    "no key": UNSEALED,
    "AES-128": KeyRing((Key(bytes(16)),)),
    "AES-256": KeyRing((Key(bytes(32)),)),
}
OPERATIONS = ("seal", "open", "refuse")
"""The row texts, which stand for encrypting, decrypting, and rejecting a forged datagram."""


def seconds_per_packet(job: Callable[[bytes], object], packets: Sequence[bytes]) -> float:
    """Calls `job` for each packet, and returns the average seconds per packet."""
    began = perf_counter()
    for packet in packets:
        job(packet)
    return (perf_counter() - began) / len(packets)


def expect_rejection(receiver: Seal) -> Callable[[bytes], None]:
    """Returns a function that tries to open a packet, and asserts that the receiver rejects it."""

    def attempt(packet: bytes) -> None:
        try:
            receiver.open(packet)
        except PeerError:
            return
        raise AssertionError("the receiver accepted a forged packet")

    return attempt


def time_round(ring: KeyRing, number: int) -> tuple[float, ...]:
    """Runs one round, and returns the seconds per datagram for each operation in `OPERATIONS`."""
    sender, receiver = Seal(ring, number.to_bytes(8, "big")), Seal(ring, bytes(8))
    contents = [CONTENT] * PACKETS
    packets = [sender.seal(content, stream=False) for content in contents]
    forged = [packet[:-1] + bytes((packet[-1] ^ 1,)) for packet in packets]
    return (
        seconds_per_packet(lambda content: sender.seal(content, stream=False), contents),
        seconds_per_packet(receiver.open, packets),
        seconds_per_packet(expect_rejection(Seal(ring, bytes(8))), forged),
    )


def measure(bench: Bench) -> list[Table]:
    """Times sealing, opening and rejecting a datagram with each key ring."""
    timings: dict[str, list[tuple[float, ...]]] = {name: [] for name in KEY_RINGS}
    for number in range(bench.scaled(ROUNDS)):
        for name, ring in KEY_RINGS.items():
            timings[name].append(time_round(ring, number))
    rows = [
        Row(
            text=work,
            unit="s",
            values=[median(times[index] for times in timings[name]) for name in KEY_RINGS],
        )
        for index, work in enumerate(OPERATIONS)
    ]
    text = f"Median time per datagram of {len(CONTENT):,} bytes. The rejected datagram has one flipped bit."
    return [Table(title="One datagram", text=text, columns=[*KEY_RINGS], rows=rows)]
