"""Traces of events: equal events give equal hashes, and the last events are readable."""

from __future__ import annotations

import pytest

from ring.ring import Peer
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import TAIL_EVENTS, Trace
from weaveipam.core.gossip.seal import Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.messages.transfer import GrantAck
from weaveipam.core.protocol.values import Endpoint

Event = tuple[float, str, str, object]
STORY: list[Event] = [(0.0, "n1", "start", "x"), (0.1 + 0.2, "n1", "send", b"bytes"), (1.0, "n2", "wake", "")]


def traced(events: list[Event]) -> Trace:
    """A trace of these events."""
    timeline = Timeline()
    trace = Trace(lambda: timeline.now)
    for when, machine, event, detail in events:
        timeline.at(when, trace.note, machine, event, detail)
    timeline.run(1e9)
    return trace


def test_equal_stories_have_equal_hashes() -> None:
    """The hash of a trace depends only on its events."""
    assert traced(STORY).digest() == traced(list(STORY)).digest()


@pytest.mark.parametrize(
    "other",
    [
        STORY[:2],
        [*STORY, STORY[2]],
        [(0.0, "n2", "start", "x"), *STORY[1:]],
        [(0.0, "n1", "stop", "x"), *STORY[1:]],
        [(0.0, "n1", "start", "y"), *STORY[1:]],
        [(1e-12, "n1", "start", "x"), *STORY[1:]],
        [STORY[0], (0.1 + 0.2, "n1", "send", b"bites"), STORY[2]],
        [STORY[0], (0.3, "n1", "send", b"bytes"), STORY[2]],
        [(0.0, "n1", "start x", ""), *STORY[1:]],
    ],
    ids=["shorter", "longer", "machine", "event", "detail", "time", "packet", "last bit of a time", "split"],
)
def test_any_difference_shows(other: list[Event]) -> None:
    """Any difference in an event, time, machine or detail changes the hash of a trace."""
    assert traced(STORY).digest() != traced(other).digest()


def test_the_tail_is_that_of_the_first_time() -> None:
    """The tail has the last events before the first `freeze`, the oldest first. Its length has a limit."""
    timeline = Timeline()
    trace = Trace(lambda: timeline.now)
    assert not trace.tail
    for number in range(TAIL_EVENTS + 5):
        trace.note("n1", "event", number)
    trace.freeze()
    trace.note("n1", "later")
    trace.freeze()

    assert len(trace.tail) == TAIL_EVENTS
    assert trace.tail[-1].split() == ["0.000000", "n1", "event", str(TAIL_EVENTS + 4)]
    assert trace.tail[0].split()[-1] == "5"


def test_packets_are_shown_as_what_they_say() -> None:
    """A line has the sender and the messages of a packet. Invalid packets are marked."""
    sender = Peer("n1", 7)
    header = Header(UNFORMED, sender, Endpoint("192.0.2.1", 1))
    packet = codec.encode_packet(header, [GrantAck(5)])
    trace = Trace(lambda: 1.5)
    trace.note("n2", "receive", packet)
    trace.note("n2", "receive", b"nonsense")
    trace.note("n2", "report", "word " * 200)
    trace.freeze()

    said, nonsense, long = list(trace.tail)
    assert f"from {sender}: GrantAck(grant=5)" in said
    assert "8 bytes, " in nonsense
    assert long.endswith("...")


def test_sealed_packets_are_shown_too() -> None:
    """Encrypted packets are readable if the trace has the key."""
    ring = KeyRing((Key(bytes(16)),))
    content = codec.encode_content(Header(UNFORMED, Peer("n1", 7), Endpoint("n1", 1)), [GrantAck(5)])
    packet = Seal(ring, b"a sender").seal(content, stream=False)
    trace = Trace(lambda: 1.5)
    trace.keyring = ring
    trace.note("n1", "send", packet)
    trace.note("n2", "receive", packet)
    trace.freeze()

    assert [True, True] == ["GrantAck(grant=5)" in line for line in trace.tail]
