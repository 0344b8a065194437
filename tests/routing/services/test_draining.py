"""What a host reports about the connections of the addresses that it has given up, in virtual time."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from support.failover import Segment
from weaveipam.core.protocol.node_profile import NodeProfile, profile_from_document
from weaveipam.routing.model import IPVS_DEVICE, DeviceState
from weaveipam.routing.services import forwarding_support
from weaveipam.routing.services.choice import Response
from weaveipam.routing.services.draining import DRAINING_MIN_S, FIRST_READ_S, POLL_S
from weaveipam.routing.services.messages import ReadConnections, SendReport


class RecordingSegment(Segment):
    """Three nodes, of which `a` has `address`. It records the reports of `a`."""

    def __init__(self) -> None:
        self.reports: list[NodeProfile] = []
        super().__init__("abc")
        self.host = self.hosts["a"]
        self.address = self.addresses["a"]

    def report(self, name: str, request: SendReport) -> Response | None:
        if name == "a":
            self.reports.append(profile_from_document(request.document))
        return super().report(name, request)

    def move_away(self) -> None:
        """Moves the address to another node."""
        self.drain("a", "b")
        self.run(10)
        assert self.holders("a") in {"b", "c"}

    def restart_routes(self, seconds: float) -> None:
        """Restarts the routes process of `a`, and records only the reports of the new process."""
        self.host.stop()
        self.reports.clear()
        self.host.start()
        self.run(seconds)


@pytest.fixture
def segment() -> RecordingSegment:
    """A calm segment."""
    return RecordingSegment()


def test_an_address_drains_without_a_gap_until_its_connections_close(segment: RecordingSegment) -> None:
    """Every report has the address as either held or draining."""
    segment.reports.clear()
    segment.host.connections.add(segment.address)
    segment.move_away()
    segment.run(3 * DRAINING_MIN_S)
    assert all(
        (segment.address in it.local.held) != (segment.address in it.local.draining) for it in segment.reports
    )

    segment.host.connections.clear()
    segment.run(POLL_S + 1)
    assert not segment.reports[-1].local.draining


def test_an_address_without_connections_drains_for_the_minimum(segment: RecordingSegment) -> None:
    """Conntrack is read only at the start, and at the end of the minimum."""
    segment.move_away()
    segment.run(DRAINING_MIN_S - 10)
    assert {segment.address} == segment.reports[-1].local.draining

    segment.run(DRAINING_MIN_S)
    assert not segment.reports[-1].local.draining
    assert 2 == segment.host.counts[ReadConnections]


def test_an_address_that_returns_stops_draining(segment: RecordingSegment) -> None:
    """An address is never both held and draining."""
    segment.host.connections.add(segment.address)
    segment.move_away()
    segment.cordoned = {"b", "c"}
    segment.endpoints["a"] = "a"
    segment.run(10)

    assert segment.address in segment.reports[-1].local.held
    assert not any(it.local.draining & it.local.held for it in segment.reports)


def test_a_new_process_reports_the_draining_addresses_at_once(segment: RecordingSegment) -> None:
    """The first report waits for conntrack. A destination that is no Service's is dropped afterwards."""
    segment.host.connections |= {segment.address, ip_address("10.96.0.1"), segment.host.address}
    segment.move_away()
    segment.host.delays[ReadConnections] = 3
    segment.restart_routes(5)

    assert all(
        segment.address in it.local.draining and segment.host.address not in it.local.draining
        for it in segment.reports
    )
    assert {segment.address} == segment.reports[-1].local.draining


def test_an_error_ends_no_draining(segment: RecordingSegment) -> None:
    """A failed read is not an empty one."""
    segment.move_away()
    segment.host.conntrack = "fails"
    segment.run(2 * DRAINING_MIN_S)
    assert (frozenset([segment.address]), False) == (
        segment.reports[-1].local.draining,
        segment.reports[-1].can_forward,
    )

    segment.host.conntrack = "works"
    segment.run(POLL_S + 1)
    assert (frozenset(), True) == (segment.reports[-1].local.draining, segment.reports[-1].can_forward)


def test_errors_delay_the_first_report_only_briefly(segment: RecordingSegment) -> None:
    """The addresses must not expire, so the host reports that it cannot forward."""
    segment.host.conntrack = "fails"
    segment.restart_routes(FIRST_READ_S - 1)
    assert not segment.reports

    segment.run(100)
    assert segment.reports
    assert not any(it.can_forward for it in segment.reports)
    assert not segment.changes


def test_a_kernel_that_cannot_list_connections_drains_for_the_minimum(segment: RecordingSegment) -> None:
    """The address would otherwise drain forever."""
    segment.host.conntrack = "missing"
    segment.restart_routes(1)
    segment.move_away()
    assert (frozenset([segment.address]), False) == (
        segment.reports[-1].local.draining,
        segment.reports[-1].can_forward,
    )

    segment.run(DRAINING_MIN_S)
    assert not segment.reports[-1].local.draining


def test_an_address_without_a_service_stops_draining(segment: RecordingSegment) -> None:
    """Its connections do not matter."""
    segment.host.connections.add(segment.address)
    segment.move_away()
    segment.change("a", addresses=[])
    segment.run(1)

    assert not segment.reports[-1].local.draining


@pytest.mark.parametrize("device", ["cilium_host", "bpfin.cali", IPVS_DEVICE])
def test_a_host_with_another_proxy_cannot_forward(segment: RecordingSegment, device: str) -> None:
    """Such a proxy has its own table of connections."""
    assert segment.reports[-1].can_forward
    segment.host.other_devices.append(DeviceState(device, 9))
    segment.host.change_device()
    segment.run(1)

    assert not segment.reports[-1].can_forward


def test_a_failed_trial_is_repeated(segment: RecordingSegment) -> None:
    """A host can forward once its modules have been installed."""
    segment.host.can_forward = False
    segment.restart_routes(10)
    assert not any(it.can_forward for it in segment.reports)

    segment.host.can_forward = True
    segment.run(forwarding_support.RETRY_S + 10)
    assert segment.reports[-1].can_forward
