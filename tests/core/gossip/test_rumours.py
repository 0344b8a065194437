"""Which rumours travel on a packet."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from ring.ring import Peer
from weaveipam.core.gossip.rumours import MISSES_MAX, Rumours
from weaveipam.core.protocol.codec import encoded_size
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

BIG = 10_000


def rumour(name: str, refutation: int = 0, host: str = "192.0.2.1") -> Rumour:
    """A rumour that a member is alive."""
    return Rumour(Peer(name, 1), Endpoint(host, 6783), MemberState.ALIVE, refutation)


def names(told: tuple[Rumour, ...]) -> str:
    """The names in some rumours, which have one letter each."""
    return "".join(rumour.peer.name for rumour in told)


def test_a_rumour_is_sent_a_limited_number_of_times() -> None:
    """A rumour is dropped after it has been sent a limited number of times."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))

    assert ["a", "a", "a", "", ""] == [names(rumours.fill(BIG, 3)) for _ in range(5)]
    assert len(rumours) == 0


def test_new_rumours_come_first() -> None:
    """The rumours that were sent least often are chosen first, and among these the newest."""
    rumours = Rumours(encoded_size)
    for name in "abc":
        rumours.add(rumour(name))
    two = 2 * encoded_size(rumour("a"))

    assert ["cb", "ac", "ab", "ab", "c"] == [names(rumours.fill(two, 3)) for _ in range(5)]


def test_a_newer_rumour_replaces_the_older_one() -> None:
    """A newer rumour replaces the older one about the same member, and counts as not yet sent."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))
    rumours.fill(BIG, 2)
    rumours.add(rumour("a", 1))

    assert [(rumour("a", 1),), (rumour("a", 1),), ()] == [rumours.fill(BIG, 2) for _ in range(3)]


def test_a_smaller_cluster_needs_fewer_packets() -> None:
    """When the cluster shrinks, rumours that were sent often enough for its new size are dropped."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))
    for _ in range(4):
        rumours.fill(BIG, 8)

    assert rumours.fill(BIG, 4) == ()
    assert len(rumours) == 0


def test_a_large_rumour_does_not_block_small_ones() -> None:
    """A limited number of rumours that do not fit are skipped, so that they do not block smaller ones."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))
    for name in "bcdefghijklm"[:MISSES_MAX]:
        rumours.add(rumour(name, host="h" * 253))

    assert names(rumours.fill(100, 4)) == "a"


def test_a_burst_begins_with_the_first_rumour() -> None:
    """A burst's first rumour counts as sent once per packet, and is not sent again before the next burst."""
    rumours = Rumours(encoded_size)
    for name in "ab":
        rumours.add(rumour(name))

    assert rumours.lead(3, 4) == rumour("b")
    assert ["a", "a"] == [names(rumours.fill(BIG, 4)) for _ in range(2)]
    assert rumours.lead(3, 4) == rumour("a")
    assert names(rumours.fill(BIG, 4)) == "b"
    assert rumours.lead(3, 4) is None


def test_a_newer_rumour_after_a_burst_is_not_delayed() -> None:
    """A newer rumour about the same member as a burst's first rumour is not delayed."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))
    rumours.lead(1, 4)
    rumours.add(rumour("a", 1))

    assert rumours.fill(BIG, 4) == (rumour("a", 1),)


def test_a_burst_respects_the_limit() -> None:
    """A burst does not begin with a rumour that was already sent often enough."""
    rumours = Rumours(encoded_size)
    rumours.add(rumour("a"))
    for _ in range(4):
        rumours.fill(BIG, 8)

    assert rumours.lead(1, 4) is None
    assert len(rumours) == 0


@given(st.lists(st.integers(-10, 400), max_size=20), st.lists(st.sampled_from("abcdefgh"), max_size=12))
@settings(max_examples=50, deadline=None)  # a shared machine may be slow now and then
def test_rumours_fit_into_the_room(budgets: list[int], told: list[str]) -> None:
    """The chosen rumours fit into the available room, and none is returned twice."""
    rumours = Rumours(encoded_size)
    for index, name in enumerate(told):
        rumours.add(rumour(name, index, "h" * (1 + 7 * index)))

    for budget in budgets:
        filled = rumours.fill(budget, 4)
        assert sum(map(encoded_size, filled)) <= max(0, budget)
        assert len(set(names(filled))) == len(filled)
