"""The problems that `weaveipam check` finds in the state of a daemon."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import EMPTY, Peer
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.records import Lent
from weaveipam.core.protocol.requests.conflicts import ReportPodMismatches, UnallocatedPod
from weaveipam.core.protocol.requests.network import NodeNetwork, ReportNetwork
from weaveipam.core.protocol.values import Allocation, ClusterGenesis, Loan, Pool, PoolRange, RingId
from weaveipam.core.requests.views import pool_uses
from weaveipam.core.state.audit import audit, pod_problems, unreachable_owners
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings

ME, OTHER = Peer("me", 1), Peer("other", 1)
V4 = RingId("default", Family.V4)
POOLS = tuple(
    Pool(
        name,
        "default",
        (PoolRange(Family.V4, Range(start, start + 32), 27, None, (Range(start, start + 1),)),),
    )
    for name, start in (("blue", 0), ("green", 32))
)
BIRTH = ClusterGenesis(bytes(16), (ME, OTHER), POOLS)


def made() -> LocalState:
    """A daemon with half of two neighbouring pools. One address is in use, and another is lent."""
    local = LocalState(ME, AllocationSettings())
    local.join_cluster(BIRTH)
    taken = local.pools.take(PoolSlice("blue", V4), 1, (), cooling=False)
    assert taken is not None
    assigned = local.pools.assigned(V4, taken.range)
    local.add_allocation(Allocation("k", "default", (assigned,), durable=False))
    local.lend([Lent(Loan(V4, Range(5, 6), "l"), OTHER)], 100.0)
    return local


def test_nothing_is_wrong_with_what_is_right() -> None:
    """A correct state has no problems."""
    assert audit(made()) == []


def test_owners_that_are_not_there_are_named() -> None:
    """Each unreachable owner is reported with the number of addresses that the pools count too."""
    assert {OTHER: 32} == unreachable_owners(made(), {ME})
    assert {ME: 30} == unreachable_owners(made(), {OTHER})
    assert 30 == sum(use.unreachable for use in pool_uses(made(), {OTHER}))
    assert {} == unreachable_owners(made(), {ME, OTHER})


def test_pods_that_are_gone_are_reported_until_their_release() -> None:
    """
    Vanished pods are reported until their release, with a command that works on any host.

    Keys without addresses do not count.
    """
    local = made()
    local.vanished = ReportPodMismatches(("released", "k"))
    (problem,) = pod_problems(local)

    assert "pod-gone" == problem.kind
    assert "seem to be gone: 0.0.0.1. " in problem.detail
    assert problem.detail.endswith(": weaveipam release --node me --address 0.0.0.1")
    local.vanished = ReportPodMismatches(("released",))
    assert [] == pod_problems(local)


def test_pods_without_an_allocation_are_reported() -> None:
    """Pods without an allocation are reported with each address, and with any key that also has it."""
    local = made()
    pods = (UnallocatedPod("shop/web", "0.0.0.9"), UnallocatedPod("shop/db", "0.0.0.1", "k"))
    local.vanished = ReportPodMismatches((), pods)
    problem, symptom = pod_problems(local)

    assert ("pod-unallocated", "duplicate-ip") == (problem.kind, symptom.kind)
    assert "to them: shop/web (0.0.0.9), shop/db (0.0.0.1, also of k). Other" in problem.detail


def test_the_cause_of_unallocated_pods_comes_before_their_deletion() -> None:
    """While another plugin's file sorts first, deleting the pods would only make new duplicates."""
    local = made()
    local.vanished = ReportPodMismatches((), (UnallocatedPod("shop/db", "0.0.0.1", "shop/web"),))
    local.inspections.store_report(ReportNetwork(NodeNetwork(findings=(Problem("cni-not-first", "mv x"),))))

    for problem in pod_problems(local):
        assert problem.detail.index("mv x") < problem.detail.lower().index("delete")


def test_accounts_that_do_not_add_up_are_found() -> None:
    """The audit finds wrong counts, an address that is both free and lent, and an uncounted allocation."""
    local = made()
    local.pools.spaces[PoolSlice("blue", V4)].space.add(Range(5, 6))
    local.pools.spaces[PoolSlice("green", V4)].used += 1

    assert ["accounts-wrong", "accounts-wrong"] == [problem.kind for problem in audit(local)]


def test_a_ring_with_a_gap_is_found() -> None:
    """An address without an owner is a problem."""
    local = made()
    local.rings._rings[V4] = EMPTY

    assert "ring-unsound" in {problem.kind for problem in audit(local)}
