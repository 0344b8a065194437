"""The checker `progress` finds a connected majority that does not decide, or denies a new pool."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.checkers.base import Checker
from simulations.checkers.progress import Progress, decision_s

Tell = Callable[[Checker, str], list[str]]

ASKED = "reachable 1.0; at 0; add 1 p 10.1.0.0/24; add 2 q 10.2.0.0/24; "
BOUND_S = decision_s(1.0)
MADE = "changed 1 p 10.1.0.0/24; "

FOUND = {
    "no decision": ASKED + f"at {BOUND_S + 1}; look n1",
    "a late one": ASKED + f"at {BOUND_S + 1}; " + MADE,
    "no second one": ASKED + MADE + f"at {BOUND_S + 3}; look n1",
    "a refusal": ASKED + "refused 1 not-ready",
    "a new pool is denied": ASKED + MADE + "ask 3 n2 k pool=p; refused 3 no-such-pool",
}
FINE = {
    "one after the other": ASKED + f"at {BOUND_S}; " + MADE + f"at {2 * BOUND_S}; look n1",
    "nobody asks": f"reachable 1.0; at {2 * BOUND_S}; look n1",
    "amid faults": f"add 1 p 10.1.0.0/24; at {2 * BOUND_S}; look n1; refused 1 not-ready",
    "a pool is asked for too early": ASKED + "ask 3 n2 k pool=p; " + MADE + "refused 3 no-such-pool",
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_a_lack_of_progress_is_found(tell: Tell, story: str) -> None:
    """A connected majority that makes no progress causes one violation."""
    assert len(tell(Progress(), story)) == 1


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_progress_is_fine(tell: Tell, story: str) -> None:
    """Each decision gives the next one its full time, and only a connected majority is judged."""
    assert tell(Progress(), story) == []
