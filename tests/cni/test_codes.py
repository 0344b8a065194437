"""The CNI error for each refusal."""

from __future__ import annotations

import pytest

from cni.codes import Code, error_for_refusal
from weaveipam.core.protocol.requests import Reason, Refusal


@pytest.mark.parametrize("reason", list(Reason))
def test_every_refusal_says_once_what_helps(reason: Reason) -> None:
    """The details of each error give advice, unless the daemon's message always ends with that advice."""
    error = error_for_refusal(Refusal(reason, "no"))
    assert "no" == error.message
    assert bool(error.details) == (reason not in {Reason.IN_USE, Reason.NOT_OWNER})


def test_an_address_in_no_pool_is_a_mistake_in_the_configuration() -> None:
    """For an address in no pool, ADD fails as for a wrong range, and CHECK as for a missing address."""
    refusal = Refusal(Reason.NOT_FOUND, "10.9.9.9 is in no pool")
    assert Code.BAD_CONFIG is error_for_refusal(refusal, is_static=True).code
    assert Code.NOTHING_HELD is error_for_refusal(refusal).code
