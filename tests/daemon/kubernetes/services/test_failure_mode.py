"""What a node announces while its election fails."""

from __future__ import annotations

import pytest

from weaveipam.daemon.kubernetes.services.announcement_table import AnnouncementTable, Summary
from weaveipam.daemon.kubernetes.services.failure_mode import SAME_BUG_S, FailureMode, State

LATE = SAME_BUG_S + 1


@pytest.mark.parametrize(
    ("failures", "state"),
    [
        ([(0, False)], State.HOLDING),
        ([(0, True)], State.YIELDING),
        ([(0, True), (1, False), (LATE, False)], State.HOLDING),
        ([(0, False), (LATE, True)], State.YIELDED),
        ([(0, True), (LATE, True), (LATE + 1, False)], State.YIELDED),
    ],
)
def test_the_last_result_stays_only_while_no_other_node_can_have_acted(
    failures: list[tuple[float, bool]], state: State
) -> None:
    """Each failure has its time, and whether the election of another node still runs."""
    mode, result = FailureMode("a"), AnnouncementTable(Summary("a", known=True, why=""))
    restarted = AnnouncementTable(Summary("a", known=False, why="starting"))
    mode.succeed(result)

    for now, has_successor in failures:
        mode.fail(100 + now, has_successor=has_successor)

    assert mode.state is state
    assert mode.table(restarted).is_known is (state is State.HOLDING)
    mode.succeed(restarted)
    assert mode.table(restarted) is restarted
