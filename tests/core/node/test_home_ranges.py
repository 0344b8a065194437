"""Which owners a node asks for free addresses of its home ranges, and how often."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.transfer import Need, SpaceRequest
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import Pool

NET = 10 << 24


def asked(cluster: Any) -> list[tuple[str, str]]:
    """The requests for a home range, as pairs of sender and receiver."""
    return [
        (name, send.target.host)
        for name, send in cluster.sent
        for message in codec.decode_packet(send.packet)[1]
        if isinstance(message, SpaceRequest) and message.need is Need.REFILL and message.within
    ]


@pytest.mark.slow
def test_owners_without_free_addresses_are_asked_rarely(three: Any) -> None:
    """An owner without free addresses is asked after ever longer pauses."""
    for address in range(NET + 248, NET + 256):
        want = Want(Family.V4, within=(Range(address, address + 1),))
        three.allocate("c", f"k{address}", Allocate(f"k{address}", wants=(want,)))
    home = Want(Family.V4, within=(Range(NET + 248, NET + 256),))
    three.ask("a", Allocate("k", wants=(home,)), wait_s=10)
    first = asked(three)
    three.sent.clear()
    three.run(100)
    three.sent.clear()
    three.run(200)

    assert {("a", "c")} == set(first)
    assert len(asked(three)) <= 6


def test_all_pieces_of_a_home_range_are_requested(
    cluster: Callable[..., Any], make_pool: Callable[..., Pool]
) -> None:
    """An owner with many pieces is asked again until it has granted all of them."""
    made = cluster()
    made.form("ab", make_pool("p", "10.0.0.0/22"))
    made.run(2)
    for address in range(NET + 512, NET + 768, 4):
        want = Want(Family.V4, within=(Range(address, address + 1),))
        made.allocate("b", f"k{address}", Allocate(f"k{address}", wants=(want,)))
    home = Want(Family.V4, within=(Range(NET + 512, NET + 768),))
    made.ask("a", Allocate("k", wants=(home,)), wait_s=2)

    made.run(5)
    free = made.status("a").pools[0].free
    assert free >= 3 * 64 - 1 + 512 - 8
