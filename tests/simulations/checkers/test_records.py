"""The checker of durable records reports each broken statement, unless a loss excuses it."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.base import Address
from simulations.checkers.records import Records
from simulations.simulator.facts import (
    ElectorsReport,
    Fact,
    Holding,
    KeyReleased,
    KeyRequested,
    RecordKind,
    RecordRequested,
    RecordResult,
    RecordsLost,
    Refused,
    Replicated,
)
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId

ONE, TWO = (((RingId("default", Family.V4), Range(start, start + 1)),) for start in (1, 2))
PEERS = tuple(Peer(name, 1) for name in ("n1", "n2", "n3"))


def told(
    when: float, addresses: tuple[Address, ...], key: str = "vm", kind: RecordKind = "ordinary"
) -> list[Fact]:
    """A successful request at n1. Without addresses, it is a release."""
    return [RecordRequested(when, key, kind, "n1", bool(addresses)), RecordResult(when, key, addresses)]


def healthy(when: float, *held: tuple[Address, ...]) -> Replicated:
    """A healthy cluster in which n1 lists these addresses for `vm`."""
    return Replicated(when, when - 5, tuple(Holding("n1", "vm", addresses) for addresses in held))


def tags(*facts: Fact) -> list[str]:
    """The tags of the violations in a cluster that was healthy at first."""
    checker = Records()
    return [text[1 : text.index("]")] for fact in (healthy(0), *facts) for text in checker.on_fact(fact)]


REPLICATED = (*told(1, ONE), healthy(10, ONE))
LOSS = RecordsLost(11, "n1")


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ([*told(12, ONE), healthy(20, ONE)], []),
        (told(12, TWO), ["changed/ordinary/replaced"]),
        (told(12, ONE, "other"), ["taken/ordinary/replaced"]),
        ([healthy(20), healthy(21)], ["missing/ordinary/replaced"]),
        ([healthy(20, ONE, TWO)], ["leftover/ordinary/replaced"]),
        ([*told(12, ()), healthy(20, ONE)], ["revived/ordinary/replaced"]),
    ],
)
def test_a_replicated_statement_survives_one_loss(facts: list[Fact], expected: list[str]) -> None:
    """Each way to break a statement is reported once, with its own tag."""
    assert tags(*REPLICATED, LOSS, *facts) == expected


@pytest.mark.parametrize("is_healthy", [False, True])
def test_only_a_healthy_cluster_must_respond(is_healthy: bool) -> None:
    """A daemon may reject a repeated request while the cluster recovers."""
    rejected = (
        RecordRequested(12, "vm", "ordinary", "n1", True),
        RecordResult(12, "vm", None, is_healthy=is_healthy),
    )

    assert tags(*REPLICATED, LOSS, *rejected) == ["refused/ordinary/replaced"] * is_healthy


@pytest.mark.parametrize(
    ("kind", "other", "is_excused"),
    [
        ("sticky", Holding("n2", "old", ONE, is_reported=True), True),
        ("sticky", Holding("n2", "old", ONE), False),
        ("sticky", Holding("n2", "old", TWO, is_reported=True), False),
        ("ordinary", Holding("n2", "old", ONE, is_reported=True), False),
    ],
)
def test_only_a_reported_duplicate_excuses_a_rejected_name(
    kind: RecordKind, other: Holding, is_excused: bool
) -> None:
    """A pod must not start with an address that a key from an old disk may still be using."""
    audit = Replicated(10, 5, (Holding("n1", "vm", ONE), other))
    rejected = RecordRequested(12, "vm", kind, "n3", True), RecordResult(12, "vm", None, is_healthy=True)

    assert tags(*told(1, ONE, kind=kind), audit, *rejected) == [f"refused/{kind}/none"] * (not is_excused)


def test_an_unreplicated_statement_is_lost_only_with_its_own_disk() -> None:
    """The loss of another disk excuses nothing."""
    assert not tags(*told(1, ONE), LOSS, healthy(20))
    assert tags(*told(1, ONE), RecordsLost(11, "n2"), healthy(20)) == ["missing/ordinary/replaced"]


def test_a_loss_without_redundancy_excuses_only_the_keys_of_the_lost_disks() -> None:
    """After a loss, the cluster needs time to replicate again. A disk that survives keeps its keys."""
    earlier = RecordsLost(10.5, "n2")
    assert not tags(*REPLICATED, earlier, LOSS, healthy(20))
    assert tags(*REPLICATED, earlier, healthy(10.8, ONE), LOSS, healthy(20))
    assert tags(*REPLICATED, earlier, RecordsLost(11, "n3"), healthy(20)) == ["missing/ordinary/replaced"]


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_only_a_snapshot_excuses_a_replicated_release(is_snapshot: bool) -> None:
    """Two empty disks cannot bring a released key back."""
    losses = RecordsLost(10.5, "n2", older=is_snapshot), LOSS

    assert bool(tags(*told(1, ()), healthy(10), *losses, healthy(20, ONE))) != is_snapshot


def test_a_stale_daemon_excuses_only_its_own_keys_until_the_cluster_is_healthy() -> None:
    """A restored daemon that serves alone does not silence the checker for other keys, or for later ones."""
    stale_n1, stale_n2 = (RecordsLost(11, name, older=True, isolated=True) for name in ("n1", "n2"))

    assert not tags(*REPLICATED, stale_n1, *told(12, TWO), healthy(20))
    assert tags(*REPLICATED, stale_n2, *told(12, TWO)) == ["changed/ordinary/rolled-back"]
    assert tags(stale_n1, healthy(20), *told(21, ONE), *told(22, TWO)) == ["changed/ordinary/rolled-back"]


@pytest.mark.parametrize("is_replicated", [False, True])
def test_a_replicated_ttl_survives_one_loss(is_replicated: bool) -> None:
    """A change of the TTL can be lost while the addresses must stay, but only until it is replicated."""
    renewal = RecordRequested(11, "vm", "ordinary", "n1", True, 60), RecordResult(11, "vm", ONE, ttl_s=60)
    audit = Replicated(20, 15 if is_replicated else 10, (Holding("n1", "vm", ONE, 60),))

    found = tags(*REPLICATED, *renewal, audit, RecordsLost(21, "n1"), healthy(30, ONE))

    assert found == ["outdated/ordinary/replaced"] * is_replicated


@pytest.mark.parametrize("electors", [1, 3])
def test_a_quorum_of_two_disks_replicates_immediately(electors: int) -> None:
    """A cluster-wide key survives from its response onwards, unless one elector is a quorum."""
    elected = ElectorsReport(0, "n1", PEERS[0], 1, PEERS[:electors])

    assert bool(tags(elected, *told(1, ONE, kind="cluster"), LOSS, healthy(20))) == (electors == 3)


def test_an_operator_cannot_hide_a_revived_key() -> None:
    """A second release that finds a key whose first release was replicated is a violation."""
    allocated = KeyRequested(1, 1, "n1", PEERS[0], "k1", True, True, body=Allocate("k1", durable=True))
    first = KeyRequested(2, 2, "n1", PEERS[0], "k1", False), KeyReleased(2, 2, ONE)
    second = KeyRequested(12, 3, "n2", PEERS[1], "k1", False), KeyReleased(12, 3, ONE)

    facts = allocated, Refused(1, 1, "not-ready", ""), *first, healthy(10), LOSS, *second

    assert tags(*facts) == ["revived/ordinary/replaced"]
