"""The response log, which finds duplicate IPs in end-to-end tests, and the plan of a cluster."""

from __future__ import annotations

from pathlib import Path

from simulations.testbeds.hosts.cluster import ResponseLog, plan_cluster
from simulations.testbeds.hosts.relay import Relay


def test_an_address_held_by_two_is_a_duplicate() -> None:
    """A duplicate is reported with the second container, and the one that already has the address."""
    ledger = ResponseLog()
    ledger.record_allocation("one", ["10.0.0.1"])
    ledger.record_allocation("two", ["10.0.0.2", "10.0.0.1"])

    assert ledger.duplicates == ["10.0.0.1 was allocated to two, but one has it"]


def test_an_address_that_was_returned_may_be_given_again() -> None:
    """When a container returns its addresses, others may get them."""
    ledger = ResponseLog()
    ledger.record_allocation("one", ["10.0.0.1"])
    ledger.record_release("one")
    ledger.record_allocation("two", ["10.0.0.1"])

    assert (ledger.duplicates, ledger.held(), ledger.assigned_count) == ([], {"two": ("10.0.0.1",)}, 2)


def test_the_same_answer_again_is_no_duplicate() -> None:
    """A repeated ADD with the same response counts once."""
    ledger = ResponseLog()
    ledger.record_allocation("one", ["10.0.0.1"])
    ledger.record_allocation("one", ["10.0.0.1"])

    assert (ledger.duplicates, ledger.assigned_count) == ([], 1)


def test_another_answer_for_the_same_container_is_reported() -> None:
    """A repeated ADD must not get another address."""
    ledger = ResponseLog()
    ledger.record_allocation("one", ["10.0.0.1"])
    ledger.record_allocation("one", ["10.0.0.2"])

    assert len(ledger.duplicates) == 1


def test_returning_an_unknown_container_is_harmless() -> None:
    """A DEL of an unknown container changes nothing."""
    ledger = ResponseLog()
    ledger.record_release("none")

    assert ledger.held() == {}


def test_every_daemon_is_told_of_all_others(tmp_path: Path) -> None:
    """Each daemon joins the relay's addresses of all others, and all have the same seeds."""
    with Relay(["a", "b", "c"]) as relay:
        plans = plan_cluster(["a", "b", "c"], relay, tmp_path, ("p=10.0.0.0/24",))
        expected = tuple(relay.place(name).advertise for name in "bc")

    assert (plans[0].join, {plan.seeds for plan in plans}) == (expected, {("a", "b", "c")})
