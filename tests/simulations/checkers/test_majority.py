"""The checker `majority` finds requests that fail or are slow although a quorum is connected."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.checkers.base import Checker
from simulations.checkers.majority import Majority

Tell = Callable[[Checker, str], list[str]]

ADD = "add 1 amber 10.0.0.0/28; "

FOUND = {
    "a client is refused": "connected; ask 1 n1 a; refused 1 not-ready",
    "a client waits long": "connected; ask 1 n1 a; at 3.1; given 1 10.0.0.1",
    "a client has no answer": "connected; ask 1 n1 a; at 4; look n1; look n1",
    "a client has no answer at the end": "connected; ask 1 n1 a; at 4; disconnected",
    "a new name is refused": "ask 1 n1 a name=old; connected; ask 2 n1 b name=new; refused 2 not-ready",
    "a pool is refused": "connected; " + ADD + "refused 1 not-ready",
    "a pool takes long": "connected; " + ADD + "at 3.1; changed 1 amber 10.0.0.0/28",
}
FINE = {
    "a client is served in time": "connected; ask 1 n1 a; at 3; given 1 10.0.0.1; at 9; look n1",
    "a pool is made in time": "connected; " + ADD + "changed 1 amber 10.0.0.0/28; at 9; look n1",
    "it was asked before": "ask 1 n1 a; connected; refused 1 not-ready",
    "it was asked afterwards": "connected; disconnected; ask 1 n1 a; refused 1 not-ready",
    "the client has released": "connected; ask 1 n1 a; back 2 n1 a; refused 1 conflict",
    "the name is older": "ask 1 n1 a name=old; connected; ask 2 n1 b name=old; refused 2 not-ready",
    "the change takes addresses": "connected; change 1 amber; refused 1 not-ready",
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_what_a_majority_fails_to_do_is_found(tell: Tell, story: str) -> None:
    """A request that is refused or late causes one violation."""
    (text,) = tell(Majority(), story)

    assert text.startswith("a quorum is connected")


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_other_requests_may_fail(tell: Tell, story: str) -> None:
    """A request causes no violation if it completes in time, or may need a node that is down."""
    assert tell(Majority(), story) == []
