"""Waiting for the loop of another thread."""

from __future__ import annotations

import threading

from support.patience import PATIENCE_S
from weaveipam.routing.rounds import Rounds


def test_a_round_that_has_begun_does_not_count() -> None:
    """`await_next` skips a round in progress, which may have read the kernel before an operator's change."""
    woken, inside = threading.Event(), threading.Event()
    rounds, ended = Rounds(woken.set), []

    def loop() -> None:
        for number in range(2):
            with rounds.track_round():
                inside.set()
                woken.wait(PATIENCE_S)
                ended.append(number)

    threading.Thread(target=loop).start()
    inside.wait(PATIENCE_S)

    assert rounds.await_next(PATIENCE_S)
    assert ended == [0, 1]
    assert not rounds.await_next(0)
