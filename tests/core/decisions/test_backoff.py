"""The pause of a proposer that has lost a ballot."""

from __future__ import annotations

from random import Random

from weaveipam.core.decisions.backoff import ROUND_TRIPS, SPREAD, Backoff
from weaveipam.core.state.settings import AllocationSettings

SETTINGS = AllocationSettings()


def after_round_trip(seconds: float) -> Backoff:
    """The state after one ballot with this round trip."""
    back_off = Backoff(SETTINGS, Random(1))
    back_off.note_start(100.0)
    back_off.note_response(100.0 + seconds)
    return back_off


def test_the_winner_has_time_to_finish() -> None:
    """The loser of a ballot pauses for several round trips, so that the winner has time to finish."""
    assert after_round_trip(1.0).next_pause_s() > ROUND_TRIPS


def test_pauses_grow_up_to_a_limit_until_a_decision() -> None:
    """Pauses grow up to a limit, however many ballots are lost, and a decision resets them."""
    back_off = after_round_trip(0.0)

    pauses = [back_off.next_pause_s() for _ in range(2000)]
    back_off.reset()

    assert SETTINGS.member_check_s <= min(pauses[10:]) <= max(pauses) <= 2 * SETTINGS.member_check_s
    assert back_off.next_pause_s() <= SPREAD * SETTINGS.repeat_s


def test_a_partition_is_no_round_trip() -> None:
    """A first reply that arrives after a minute is not taken for the round-trip time."""
    assert after_round_trip(60.0).next_pause_s() <= SPREAD * SETTINGS.repeat_s
