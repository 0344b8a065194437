"""Each member learns the profiles of all others, through real nodes."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, pool
from weaveipam.core.protocol.messages.profiles import ProfileQuery, ProfileSummary, ProfileUpdate
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import GetMembers

NAMES = "abcd"


@pytest.fixture
def made() -> Cluster:
    """Four daemons."""
    formed = Cluster()
    formed.form(NAMES, pool("pods", "10.1.0.0/22"))
    formed.run(5)
    return formed


def seen(made: Cluster, of: str, by: str = NAMES) -> set[bytes]:
    """The profiles that some daemons show for a member."""
    views = [view for name in by for view in made.answer(name, GetMembers()).members]
    return {view.profile for view in views if view.peer.name == of}


@pytest.mark.slow
def test_a_change_is_pushed(made: Cluster) -> None:
    """A changed profile, even an empty one, is pushed without any comparison of fingerprints."""
    made.lose(ProfileSummary, ProfileQuery)
    for content in (b"b", b"a" * 20_000, b""):
        made.answer("a", SetProfile(content))
        made.run(1)

        assert {content} == seen(made, "a")


@pytest.mark.slow
def test_lost_pushes_are_pulled(made: Cluster) -> None:
    """A lost push is pulled, because the fingerprint on acks shows the difference."""
    made.lose(ProfileUpdate)
    made.answer("a", SetProfile(b"one"))
    made.answer("b", SetProfile(b"two"))
    made.run(20)

    assert ({b"one"}, {b"two"}) == (seen(made, "a"), seen(made, "b"))


@pytest.mark.slow
@pytest.mark.parametrize("content", [None, b"a", b"z"])
def test_a_restart(made: Cluster, content: bytes | None) -> None:
    """After a restart, the old profile stays until the new process publishes one with a reset version."""
    made.answer("a", SetProfile(b"m"))
    made.run(1)
    made.crash("a")
    made.start("a")
    if content is not None:
        made.answer("a", SetProfile(content))
    made.run(20)

    assert {content or b"m"} == seen(made, "a")


@pytest.mark.slow
def test_only_changed_members_are_listed(made: Cluster) -> None:
    """A member list with `after` has only the members that have changed."""
    first = made.answer("a", GetMembers())
    assert () == made.answer("a", GetMembers(first.revision)).members

    made.answer("b", SetProfile(b"new"))
    made.run(1)
    changes = made.answer("a", GetMembers(first.revision))
    assert (True, [b"new"]) == (changes.is_partial, [view.profile for view in changes.members])

    made.crash("c")
    made.run(30)
    changes = made.answer("a", GetMembers(changes.revision))
    assert (True, ["c"]) == (changes.is_partial, [view.peer.name for view in changes.members])
