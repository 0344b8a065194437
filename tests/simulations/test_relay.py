"""The relay between daemons, with plain sockets in place of the daemons."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator

import pytest

from simulations.testbeds.hosts.relay import Relay
from support.patience import PATIENCE_S


def split(endpoint: str) -> tuple[str, int]:
    """The host and port of an endpoint."""
    host, _, port = endpoint.rpartition(":")
    return host, int(port)


class Party:
    """The sockets of a daemon, bound and used as the daemon would."""

    def __init__(self, relay: Relay, name: str) -> None:
        self.bind, self.advertise = (split(endpoint) for endpoint in relay.place(name)[:2])
        self.datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.datagrams.bind(self.bind)
        self.datagrams.settimeout(PATIENCE_S)
        self.listener = socket.create_server(self.bind)
        self.listener.settimeout(PATIENCE_S)

    def connect(self, other: Party) -> socket.socket:
        """Connects to the relay's address of another party."""
        return socket.create_connection(other.advertise, timeout=PATIENCE_S, source_address=(self.bind[0], 0))

    def close(self) -> None:
        """Closes the sockets."""
        self.datagrams.close()
        self.listener.close()


@pytest.fixture
def relay() -> Iterator[Relay]:
    """A relay for a, b and c."""
    with Relay(["a", "b", "c"]) as running:
        yield running


@pytest.fixture
def parties(relay: Relay) -> Iterator[dict[str, Party]]:
    """The sockets of a, b and c."""
    made = {name: Party(relay, name) for name in "abc"}
    yield made
    for party in made.values():
        party.close()


def reaches(source: Party, target: Party) -> bool:
    """Whether a datagram arrives."""
    source.datagrams.sendto(b"ping", target.advertise)
    return target.datagrams.recvfrom(100)[0] == b"ping"


def is_dropped(relay: Relay, source: Party, target: Party) -> bool:
    """Whether a datagram is missing after the relay has handled it."""
    source.datagrams.sendto(b"lost", target.advertise)
    relay.heal("b")  # b is never cut off. The relay reads its sockets before it answers
    return not select.select([target.datagrams], [], [], 0)[0]


def test_datagrams_arrive_from_the_senders_stand_in(parties: dict[str, Party]) -> None:
    """A datagram arrives from the relay's address for the sender, which is where a reply must go."""
    parties["a"].datagrams.sendto(b"hello", parties["b"].advertise)

    assert parties["b"].datagrams.recvfrom(100) == (b"hello", parties["a"].advertise)


def test_cut_drops_datagrams_of_one_party_only(relay: Relay, parties: dict[str, Party]) -> None:
    """No datagram reaches or leaves an isolated party. The other parties are not affected."""
    a, b, c = parties["a"], parties["b"], parties["c"]
    relay.cut("c")

    assert (reaches(a, b), is_dropped(relay, a, c), is_dropped(relay, c, a)) == (True, True, True)


def test_heal_lets_datagrams_pass_again(relay: Relay, parties: dict[str, Party]) -> None:
    """After `heal`, datagrams pass in both directions."""
    a, c = parties["a"], parties["c"]
    relay.cut("c")
    dropped = is_dropped(relay, a, c)
    relay.heal("c")

    assert (dropped, reaches(a, c), reaches(c, a)) == (True, True, True)


def test_streams_carry_bytes_both_ways_and_their_end(parties: dict[str, Party]) -> None:
    """Bytes pass in both directions, and so does the end of the stream."""
    with parties["a"].connect(parties["b"]) as near, parties["b"].listener.accept()[0] as far:
        near.sendall(b"x" * 100_000)
        near_sent = far.recv(100_000, socket.MSG_WAITALL)
        far.sendall(b"y")
        far_sent = near.recv(1)
        near.close()

        assert (near_sent, far_sent, far.recv(1)) == (b"x" * 100_000, b"y", b"")


def test_a_stream_comes_from_the_senders_stand_in(parties: dict[str, Party]) -> None:
    """The receiver sees the relay's address of the sender as the source."""
    with parties["a"].connect(parties["b"]), parties["b"].listener.accept()[0] as far:
        assert far.getpeername()[0] == parties["a"].advertise[0]


def test_cut_breaks_connections_in_both_directions(relay: Relay, parties: dict[str, Party]) -> None:
    """A cut breaks all connections of a party at both ends, whichever side opened them."""
    a, c = parties["a"], parties["c"]
    with (
        a.connect(c) as to_c,
        c.listener.accept()[0] as at_c,
        c.connect(a) as to_a,
        a.listener.accept()[0] as at_a,
    ):
        relay.cut("c")
        ends = []
        for end in (to_c, at_c, to_a, at_a):
            end.settimeout(PATIENCE_S)
            try:
                ends.append(end.recv(1))
            except ConnectionError:
                ends.append(b"")

        assert ends == [b""] * 4


def test_no_new_connection_passes_a_cut(relay: Relay, parties: dict[str, Party]) -> None:
    """A new connection to an isolated party ends without data, and the party never sees it."""
    a, c = parties["a"], parties["c"]
    relay.cut("c")
    c.listener.setblocking(False)
    with a.connect(c) as near:
        try:
            got = near.recv(1)
        except ConnectionError:
            got = b""

    assert got == b""
    with pytest.raises(BlockingIOError):
        c.listener.accept()


def test_strangers_are_not_passed_on(parties: dict[str, Party]) -> None:
    """The relay drops datagrams from unknown addresses."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
        stranger.sendto(b"who am i", parties["a"].advertise)
        parties["b"].datagrams.sendto(b"after", parties["a"].advertise)

    assert parties["a"].datagrams.recvfrom(100)[0] == b"after"


def test_two_relays_live_side_by_side(relay: Relay) -> None:
    """A second relay uses other addresses than the first."""
    with Relay(["a"]) as other:
        assert other.place("a").bind != relay.place("a").bind
