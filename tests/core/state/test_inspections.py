"""The state of a node's network, and the inspections that clients wait for."""

from __future__ import annotations

from ring.address import Family
from weaveipam.core.protocol.effects import Notify
from weaveipam.core.protocol.notifications import InspectionRequested
from weaveipam.core.protocol.requests.network import Depth, Inspection, NodeNetwork, Probe, ReportNetwork
from weaveipam.core.state.inspections import INSPECTIONS_MAX, Inspections


def test_an_inspection_is_wanted_once_and_is_open_until_its_own_report() -> None:
    """An inspection is requested once, and the report of an earlier inspection does not end it."""
    inspections, first, second = Inspections(), Inspection(Depth.HOST, 1), Inspection(Depth.HOST, 2)

    steps = [step for asked in (first, first, second) for step in inspections.request(asked)]
    assert [step for step in steps if isinstance(step, Notify)] == [
        Notify(InspectionRequested(first)),
        Notify(InspectionRequested(second)),
    ]
    inspections.store_report(ReportNetwork(NodeNetwork(), (first,)))
    assert [False, True] == [inspections.is_open(asked) for asked in (first, second)]
    assert [] == inspections.request(first)


def test_the_last_findings_cost_nothing() -> None:
    """
    Reading the last findings starts no inspection and omits the probes.

    The web UI and the metrics read them constantly.
    """
    inspections = Inspections()
    inspections.store_report(ReportNetwork(NodeNetwork(routes=True, probes=(Probe("b", Family.V4),))))

    assert ([], False) == (inspections.request(Inspection()), inspections.is_open(Inspection()))
    assert NodeNetwork(routes=True) == inspections.network_for(Inspection())
    assert inspections.network == inspections.network_for(Inspection(Depth.PACKETS, 1))


def test_the_earliest_inspections_are_dropped() -> None:
    """The earliest inspections are dropped, so that memory does not grow with the number of checks."""
    inspections = Inspections()
    for number in range(INSPECTIONS_MAX + 1):
        inspections.request(Inspection(Depth.HOST, number))

    assert [False, True] == [inspections.is_open(Inspection(Depth.HOST, number)) for number in (0, 1)]
