"""Suspicion timeouts. `tests/core/papers` compares them with Lifeguard."""

from __future__ import annotations

import math

from hypothesis import given, settings
from hypothesis import strategies as st

from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.gossip.suspicions import Suspicions

SETTINGS = GossipSettings()
LEAST, MOST = SETTINGS.suspicion_s(100, 3), SETTINGS.suspicion_s(100, 0)


def suspicions(*names: str) -> Suspicions:
    """Suspicions of these members in a cluster of 100. One begins each second, from 0 s on."""
    made = Suspicions(SETTINGS)
    for at, name in enumerate(names):
        made.begin(name, "accuser", 100, at)
    return made


def test_without_suspects_there_is_no_deadline() -> None:
    """Without suspects there is no deadline, and nothing is due."""
    assert suspicions().wake_at == math.inf
    assert suspicions().due(1e9, unhealthy=False) == []


def test_suspects_are_due_in_the_order_of_their_deadlines() -> None:
    """Suspects become due in the order of their deadlines, and each is returned once."""
    made = suspicions("a", "b", "c")
    made.expire_soon("c", 1.0)

    assert made.wake_at == 2 + LEAST
    assert made.due(MOST, unhealthy=False) == ["c", "a"]
    assert made.wake_at == 1 + MOST
    assert made.due(1e9, unhealthy=False) == ["b"]
    assert len(made) == 0


def test_a_suspicion_can_end() -> None:
    """A suspicion that has ended neither becomes due nor can be confirmed."""
    made = suspicions("a", "b")
    made.end("a")
    made.end("unknown")

    assert not made.confirm("a", "other", 1.0)
    assert made.due(1e9, unhealthy=False) == ["b"]


def test_a_new_suspicion_has_the_longest_time() -> None:
    """A new suspicion has the longest timeout, and earlier accusers of the same member count again."""
    made = suspicions("a")
    for accuser in "xyz":
        made.confirm("a", accuser, 1.0)
    made.begin("a", "x", 100, 5.0)

    assert made.wake_at == 5.0 + MOST
    assert made.confirm("a", "accuser", 1.0)


def test_an_unnamed_accuser_does_not_count() -> None:
    """An unnamed accuser does not count, so the first named accuser is not a confirmation either."""
    made = Suspicions(SETTINGS)
    made.begin("a", "", 100, 0.0)

    assert not made.confirm("a", "", 1.0)
    assert made.confirm("a", "x", 1.0)
    assert made.wake_at == MOST

    made.confirm("a", "y", 1.0)

    assert made.wake_at == SETTINGS.suspicion_s(100, 1)


def test_postponing_keeps_the_order() -> None:
    """After a stall all suspects have more time, also those that are confirmed later."""
    made = suspicions("a", "b")
    made.postpone(100.0, 200.0)

    assert made.wake_at == 100.0 + MOST

    made.expire_soon("b", 1.0)

    assert made.wake_at == 101.0 + LEAST


def test_a_late_confirmation_causes_no_missed_deadline() -> None:
    """If the shorter time is over, the suspect is due now, and not in the past."""
    made = suspicions("a")
    for accuser in "xyz":
        made.confirm("a", accuser, MOST - 1)

    assert made.wake_at == MOST - 1
    assert made.due(MOST - 1, unhealthy=False) == ["a"]


def test_an_ill_daemon_waits_longer() -> None:
    """A daemon with a bad health score gives suspects the longest timeout, despite any confirmations."""
    made = suspicions("a")
    made.expire_soon("a", 1.0)
    now = 0.0
    seen: list[str] = []
    while not seen:
        now = made.wake_at
        seen = made.due(now, unhealthy=True)

    assert seen == ["a"]
    assert MOST <= now < MOST + SETTINGS.probe_interval_s


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["begin", "confirm", "end", "conclude"]),
        st.sampled_from("abcd"),
        st.sampled_from("xyz"),
    )
)


@given(STEPS)
@settings(max_examples=50, deadline=None)  # a shared machine may be slow now and then
def test_the_next_deadline_is_the_earliest(steps: list[tuple[str, str, str]]) -> None:
    """The next deadline is always that of a suspect, and all suspects eventually become due."""
    made, running = suspicions(), set()
    for at, (kind, name, accuser) in enumerate(steps):
        if kind == "begin":
            made.begin(name, accuser, 100, at)
            running.add(name)
        elif kind == "confirm":
            made.confirm(name, accuser, 1.0)
        elif kind == "conclude":
            made.expire_soon(name, at)
        else:
            made.end(name)
            running.discard(name)
    due: list[str] = []
    while made.wake_at < math.inf:
        before = made.wake_at
        due += made.due(before, unhealthy=False)
        assert made.wake_at > before

    assert sorted(due) == sorted(running)


def test_outdated_deadlines_do_not_pile_up() -> None:
    """A member that is suspected repeatedly needs no more memory than one suspicion."""
    made = suspicions()
    for at in range(10_000):
        made.begin("a", "x", 100, at)
        made.end("a")

    assert len(made._deadlines) < 100
