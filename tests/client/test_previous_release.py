"""The fields that are derived from the sentences of daemons of the release before."""

from __future__ import annotations

import pytest

from weaveipam.client.errors import RefusedError
from weaveipam.client.previous_release import with_new_fields
from weaveipam.core.protocol.refusals import Cause

MEMBER, ADDRESS = Cause.UNKNOWN_MEMBER, Cause.UNUSABLE_ADDRESS


@pytest.mark.parametrize(
    ("message", "cause", "subject"),
    [
        ("not-found: there is no member a.b#1f. To list the members: weaveipam members", MEMBER, "a.b#1f"),
        ("not-found: there is no member x. Did you mean y? To list them: weaveipam members", MEMBER, "x"),
        ("invalid: 10.0.0.0 is set aside in pool p. Ask for another address.", ADDRESS, "10.0.0.0"),
        ("invalid: fd00::/64 is in pool p, not in pool q. Name that pool.", ADDRESS, "fd00::/64"),
        ("invalid: 10.0.0.9 is not in 10.0.1.0/24, this node's block of pool p, or", ADDRESS, "10.0.0.9"),
        ("exhausted: this node has reached the node_limit of pool p (2 of 2).", Cause.NODE_LIMIT, ""),
        ("invalid: a prefix length must be 0 to 32, not 33", "", ""),
        ("not-found: 10.0.0.0 is in no pool", "", ""),
    ],
)
def test_a_refusal_gets_its_cause(message: str, cause: str, subject: str) -> None:
    """The error has the cause and subject that a daemon of this release would send."""
    reason, _, detail = message.partition(": ")

    error = RefusedError.of({"type": reason, "detail": detail})

    assert (cause, subject, message) == (error.cause, error.subject, str(error))


def test_views_get_their_fields() -> None:
    """A roll call says whether it needs survivors, and a routing view which pools do not exist."""
    unrouted = {"p": "there is no pool p. To list the pools", "q": "pool q is in network red"}

    assert with_new_fields({"electors": [], "detail": "name all with --survivors"})["needs_survivors"]
    assert not with_new_fields({"electors": [], "detail": ""})["needs_survivors"]
    assert ["p"] == with_new_fields({"unrouted": unrouted})["missing"]


def test_fields_count_before_the_wording() -> None:
    """Fields that the daemon has sent stay as they are."""
    error = RefusedError.of({"type": "not-found", "detail": "there is no member x.", "cause": "later"})

    assert ("later", "") == (error.cause, error.subject)
    assert with_new_fields({"electors": [], "detail": "", "needs_survivors": True})["needs_survivors"]
