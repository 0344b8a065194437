"""Any node of a large cluster serves cluster-wide queries."""

from __future__ import annotations

from typing import Any

import pytest

from simulations.scale.fleet import Fleet, Host, Shape
from simulations.scale.policies import POLICIES
from simulations.simulator.world.links import Quality
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport

pytestmark = pytest.mark.computes

DELAY_S = 0.1
"""The delay of each link in one direction. It is long, so that processing time does not matter."""


def ask(fleet: Fleet, host: Host, number: int, request: Any) -> tuple[Any, float]:
    """The response of a node, and the seconds until it arrived."""
    answers: list[Any] = []
    began = fleet.now
    host.ask(number, request, answers.append)
    assert fleet.run_until(lambda: bool(answers), 10.0, 0.0001)
    return answers[0].response, fleet.now - began


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [20, pytest.param(1000, marks=pytest.mark.nightly)])
def test_a_look_up_takes_few_round_trips(nodes: int) -> None:
    """A lookup by address or key takes one round trip. Each response is complete, including the counts."""
    fleet = Fleet(Shape(nodes), POLICIES["ours"], "1")
    first, last = [*fleet.hosts.values()][:: nodes - 1]
    fleet.network.quality = Quality(delay_s=DELAY_S, jitter_s=0.0)
    allocated, _ = ask(fleet, first, 1, Allocate("pod", durable=True))
    (address,) = allocated.allocation.client_addresses
    queries = (GetAllocations(address=(address.family, address.range.start)), GetAllocations(key="pod"))
    for number, query in enumerate(queries, 2):
        found, seconds = ask(fleet, last, number, AskMembers(query))
        holders = [answer.peer for answer in found.responses if answer.response.allocations]
        assert (holders, found.silent) == ([first.identity], ())
        assert seconds < 2 * 2 * DELAY_S, "one round trip"
    reports, _ = ask(fleet, last, 9, AskMembers(GetReport()))

    counts = [count for answer in reports.responses for count in answer.response.counts]
    assert len(reports.responses) == nodes
    assert sum(count.used for count in counts) == 1
