"""Which statements of other daemons are merged."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.state.trust import EPOCH_MAX

ME, OTHER = Peer("me", 1), Peer("other", 1)
V4 = RingId("default", Family.V4)
SIZE = 32
BIRTH = ClusterGenesis(
    bytes(16), (ME, OTHER), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, SIZE), 27, None, ()),)),)
)


@pytest.fixture
def local() -> LocalState:
    """A daemon that knows only the first division."""
    made = LocalState(ME, AllocationSettings())
    made.join_cluster(BIRTH)
    return made


def test_statements_that_overlap_are_refused(local: LocalState) -> None:
    """Overlapping statements are rejected, because no correct daemon sends them."""
    runs = (Run(0, 4, Token(0, 1), OTHER, OTHER), Run(2, 6, Token(0, 1), OTHER, OTHER))
    assert local.trusted(Ownership(V4, runs)) is None


def test_statements_outside_the_pools_are_left_out(local: LocalState) -> None:
    """Statements outside the pools are ignored, because their sender knows other pools."""
    runs = (Run(0, SIZE + 1, Token(0, 1), OTHER, OTHER),)
    inside = (Run(0, SIZE, Token(0, 1), OTHER, OTHER),)
    assert local.trusted(Ownership(V4, runs)) == Ring.of(inside)
    assert local.trusted(Ownership(RingId("other", Family.V4), runs)) == Ring.of(())


def test_unknown_decisions_are_not_trusted(local: LocalState) -> None:
    """Statements of an unknown decision are merged only once the decision is known here."""
    said = Ownership(V4, (Run(0, SIZE, Token(1, 0), OTHER, OTHER),))
    assert local.trusted(said) == Ring.of(())
    local.trust.update(frozenset(), (), frozenset(), 1)
    assert local.trusted(said) == Ring.of(said.runs)


def test_members_being_removed_are_not_trusted(local: LocalState) -> None:
    """New statements of a member that is being removed are ignored, regardless of their sender."""
    said = Ownership(V4, (Run(0, SIZE, Token(0, 1), ME, OTHER),))
    local.trust.update(frozenset((OTHER,)), (), frozenset(), 0)
    assert local.trusted(said) == Ring.of(())


@pytest.mark.parametrize("has_promised", [False, True])
def test_a_promise_stops_late_grants_of_removed_members(local: LocalState, *, has_promised: bool) -> None:
    """After its promise, a member ignores a removed member's grants to itself, but no other statement."""
    removed = Peer("removed", 1)
    late = Run(0, 4, Token(0, 1), ME, removed)
    others = (Run(4, 8, Token(0, 1), OTHER, removed), Run(8, 12, Token(0, 1), ME, OTHER))
    local.trust.update(frozenset(), (), frozenset((removed,)), 1)
    local.trust.follow_absences((), has_promised=has_promised)

    trusted = local.trusted(Ownership(V4, (late, *others)))

    assert Ring.of(others if has_promised else (late, *others)) == trusted


def test_removed_members_get_nothing(local: LocalState) -> None:
    """Members that are removed, or are being removed, get no addresses."""
    trust, removed = local.trust, Peer("gone", 1)
    trust.update(frozenset((OTHER,)), (), frozenset((removed,)), 1)

    assert [trust.is_excluded(peer) for peer in (ME, OTHER, removed)] == [False, True, True]
    assert [trust.is_removed(peer) for peer in (ME, OTHER, removed)] == [False, False, True]


def test_statements_of_closed_members_still_count(local: LocalState) -> None:
    """
    A closed member's statements still count, because new members must learn who owns its addresses.

    However, nothing counts that the closed member itself sends.
    """
    said = Ownership(V4, (Run(0, SIZE, Token(0, 1), ME, OTHER),))
    local.trust.update(frozenset(), (OTHER,), frozenset(), 1)

    assert local.trusted(said) == Ring.of(said.runs)
    assert local.trust.is_excluded(OTHER)
    assert not local.trust.is_removed(OTHER)
    assert [local.trust.learns_from(peer) for peer in (ME, OTHER)] == [True, False]


@pytest.mark.parametrize("epoch", [EPOCH_MAX + 1, (1 << 64) - 1])
def test_an_epoch_near_the_end_is_not_trusted(local: LocalState, epoch: int) -> None:
    """An epoch near the maximum is not trusted, because its owner could not raise it any more."""
    run = Run(4, 8, Token(0, epoch), ME, OTHER)

    assert local.trusted(Ownership(V4, (run,))) is None
    assert local.trusted(Ownership(V4, (run._replace(token=Token(0, EPOCH_MAX)),))) is not None
