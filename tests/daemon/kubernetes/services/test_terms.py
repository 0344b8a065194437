"""The terms that decide which of two holders keeps an address."""

from __future__ import annotations

import pytest

from weaveipam.daemon.kubernetes.services.terms import BASE, YIELDING, advance_terms

ADDRESS = "192.0.2.200"


@pytest.mark.parametrize(
    ("own", "rivals", "is_isolated", "expected"),
    [
        pytest.param(None, [3, 5], False, 6, id="a takeover outranks all holders"),
        pytest.param(None, [], False, BASE + 1, id="and a restarted one that it does not know"),
        pytest.param(2, [3], False, 2, id="a holder does not outbid its successor"),
        pytest.param(3, [2], True, YIELDING, id="a node that is cut off yields"),
        pytest.param(2, [YIELDING], True, 2, id="unless its rival has yielded"),
        pytest.param(YIELDING, [2], False, YIELDING, id="it still yields after the partition"),
        pytest.param(YIELDING, [], False, BASE, id="until it has no rival"),
    ],
)
def test_the_next_term(own: int | None, rivals: list[int], expected: int, *, is_isolated: bool) -> None:
    """
    The next term of an address follows from its own and its rivals' terms.

    Only held addresses have one.
    """
    terms = {"192.0.2.201": 7} | ({} if own is None else {ADDRESS: own})
    others = {ADDRESS: max(rivals)} if rivals else {}

    assert {ADDRESS: expected} == advance_terms(terms, [ADDRESS], others, is_isolated=is_isolated)
