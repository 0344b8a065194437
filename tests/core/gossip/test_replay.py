"""Protection against replays: each packet is new once."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.gossip.replay import SESSIONS_MAX, WINDOW, ReplayWindows

SESSION = b"session."


@given(st.lists(st.integers(0, 3 * WINDOW), min_size=1, max_size=60))
def test_window_against_a_set(counters: list[int]) -> None:
    """A counter is refused if a set of all earlier counters has it, or if it is older than the window."""
    windows, seen = ReplayWindows(), set[int]()
    for counter in counters:
        old = bool(seen) and counter <= max(seen) - WINDOW

        assert (windows.refusal(SESSION, counter) is not None) == (old or counter in seen)
        if not old and counter not in seen:
            windows.note(SESSION, counter)
            seen.add(counter)


def test_sessions_are_bounded() -> None:
    """If there are too many sessions the one that was silent for longest is dropped."""
    windows = ReplayWindows()
    sessions = [number.to_bytes(8, "big") for number in range(SESSIONS_MAX)]
    for session in (*sessions, sessions[0], SESSION):
        windows.note(session, 1 + (session in windows))

    assert [True, False, True] == [session in windows for session in (sessions[0], sessions[1], SESSION)]
