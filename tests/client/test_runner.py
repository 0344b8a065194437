"""Which requests are repeated."""

from __future__ import annotations

import pytest

from weaveipam import DaemonError, NoAnswerError, RefusedError, UnreachableError
from weaveipam.client.runner import PAUSE_MAX_S, Retries

AWAY = UnreachableError("api.sock", "why")


def refusal(reason: str) -> RefusedError:
    """The error for a problem document of this type."""
    return RefusedError.of({"type": reason, "detail": "why"})


@pytest.mark.parametrize("error", [AWAY, refusal("not-ready"), refusal("overloaded")])
def test_pauses_grow_up_to_a_limit(error: DaemonError) -> None:
    """Requests to a daemon that is down or busy are retried, with pauses that grow up to a limit."""
    retries = Retries(3600, None)

    pauses = [retries.pause_s(error) for _ in range(10)]

    assert pauses == sorted(pauses)
    assert pauses[0] < pauses[-1] == PAUSE_MAX_S


@pytest.mark.parametrize(
    ("retry_s", "wait_s", "error"),
    [
        (0, None, AWAY),
        (3600, 0, refusal("not-ready")),
        (3600, None, refusal("exhausted")),
        (3600, None, NoAnswerError("api.sock", "why")),
    ],
)
def test_other_errors_are_raised(retry_s: float, wait_s: float | None, error: DaemonError) -> None:
    """An error is raised if the time is up, the caller does not want to wait, or a retry would not help."""
    with pytest.raises(type(error)):
        Retries(retry_s, wait_s).pause_s(error)
