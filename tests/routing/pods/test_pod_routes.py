"""The routes to local pods in a real kernel. tests/e2e/test_routed.py has the process and the plugins."""

from __future__ import annotations

import io
import math
import subprocess
from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_network
from pathlib import Path

import pytest
from pyroute2.netlink.rtnl import RTM_GETADDR

from simulations.testbeds.hosts.place import within
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.netlink import Netlink, Request
from weaveipam.routing.kernel.routes import Route
from weaveipam.routing.model import Address
from weaveipam.routing.pods.pod_routes import (
    FINDING_TTL_S,
    NAME,
    PAUSE_S,
    RECURRENCE_WINDOW_S,
    REPORT_DELAY_S,
    PodRoutes,
)
from weaveipam.routing.pods.route_events import RouteEvents
from weaveipam.system.log import PlainLog

pytestmark = pytest.mark.root

PREFIXES = (ip_network("10.32.0.0/24"), ip_network("fd00:32::/64"))
BOTH = {"10.32.0.7": "veth1", "fd00:32::7": "veth1"}


class Node:
    """A host with one pod, and the part of the process that keeps its routes."""

    def __init__(self, namespace: str, directory: Path, netlink: Netlink, events: RouteEvents) -> None:
        self.namespace, self.directory, self.netlink, self.events = namespace, directory, netlink, events
        self.restart()
        self.connect("veth1")

    def restart(self) -> None:
        """Starts over as a new process does."""
        log = PlainLog("json", Level.INFO, io.StringIO())
        self.departed: set[Address] = set()
        self.pods = PodRoutes(str(self.directory / "api.sock"), log, self.departed.update)
        self.pods.set_prefixes(PREFIXES)

    def ip(self, *commands: str) -> str:
        """Runs commands of `ip` on the host."""
        command = ["ip", "-n", self.namespace, "-batch", "-"]
        return subprocess.check_output(command, input="\n".join(commands), text=True)

    def connect(self, device: str) -> None:
        """Connects a pod as the plugins do."""
        self.ip(
            f"link add {device} up type veth peer name to-{device}",
            f"link set to-{device} up",
            f"address add 10.32.0.1/32 dev {device}",
            f"address add fd00:32::1/128 dev {device} nodad noprefixroute",
            f"route replace 10.32.0.7 dev {device} scope host",
            f"route replace fd00:32::7 dev {device}",
        )

    def reconcile(self, now: float = 0.0) -> dict[str, str]:
        """Does the work that the kernel's events ask for. Returns the device of each route to a pod."""
        self.events.consume(())
        if now >= self.pods.due_at:
            within(self.namespace, lambda: self.pods.reconcile(self.netlink, now))
        rows = [line.split() for line in self.ip("route show table all type unicast").splitlines()]
        return {row[0]: row[2] for row in rows if row[0].endswith("7")}

    def findings(self, now: float) -> list[str]:
        """The kind and the cause of each finding."""
        return [f"{report.kind}: {report.detail}" for report in self.pods.findings(now)]


@pytest.fixture
def node(host: str, tmp_path: Path) -> Iterator[Node]:
    """A host whose pod has not been seen yet."""

    def note(routes: Sequence[Route]) -> None:
        made.pods.note(routes)  # a restart replaces `pods`

    with (
        within(host, Netlink) as netlink,
        within(host, lambda: RouteEvents(87, netlink.port, note)) as events,
    ):
        made = Node(host, tmp_path, netlink, events)
        yield made


@pytest.mark.parametrize(
    "commands",
    [
        ["route del 10.32.0.7"],
        ["route del fd00:32::7"],
        ["address flush dev veth1 scope global"],
        ["link set veth1 down", "link set veth1 up"],
    ],
    ids=" and ".join,
)
def test_what_is_deleted_comes_back(node: Node, commands: list[str]) -> None:
    """A deleted route or address is restored on the kernel's event. Without an event, nothing is due."""
    node.reconcile()
    assert math.inf == node.pods.due_at
    node.ip(*commands)

    assert node.reconcile() == BOTH
    assert 2 == node.ip("address show dev veth1").count("scope global")
    assert [] == node.findings(REPORT_DELAY_S)


def test_a_route_that_is_deleted_at_once_comes_back(node: Node) -> None:
    """A route that is deleted before it was ever read is restored, because the kernel's events show it."""
    node.ip("route del 10.32.0.7")

    assert node.reconcile() == BOTH


def test_the_next_process_restores_without_the_daemon(node: Node) -> None:
    """A new process restores routes without the daemon, although it knows no pools yet."""
    node.reconcile()
    node.ip("route del 10.32.0.7", "route del fd00:32::7")
    node.events.consume(())
    node.restart()
    node.pods.set_prefixes(())

    assert node.reconcile() == BOTH


@pytest.mark.parametrize("history", ["seen", "never seen", "restarted"])
def test_a_deleted_pod_is_reported(node: Node, history: str) -> None:
    """A pod's end is reported even if it was very short-lived, or ended while the process was down."""
    if history != "never seen":
        node.ip("route del 10.32.0.7")
        node.reconcile()
        assert not node.departed, "a pod that has only lost its route has not ended"
    node.ip("link del veth1")
    if history == "restarted":
        node.events.consume(())
        node.restart()
    node.reconcile(PAUSE_S)

    assert set(map(str, node.departed)) == set(BOTH)


def test_a_pod_that_is_deleted_during_a_reconciliation_is_reported(node: Node) -> None:
    """Its routes have already been read, and the kernel sends no notification for the IPv4 one."""

    class Interrupted(Netlink):
        def read(self, request: Request, keep: Callable[[bytes], bool] = bool) -> list[bytes]:
            if request[0] == RTM_GETADDR:
                node.ip("link del veth1")
            return super().read(request, keep)

    node.reconcile()
    with within(node.namespace, Interrupted) as netlink:
        within(node.namespace, lambda: node.pods.reconcile(netlink, 0.0))
    node.reconcile(PAUSE_S)

    assert set(map(str, node.departed)) == set(BOTH)


def test_a_deleted_pod_gets_nothing_back(node: Node) -> None:
    """
    Nothing is restored for a deleted pod, nor for another device with its index, as after a reboot.

    The file of known routes can survive a reboot.
    """
    node.reconcile()
    index = node.ip("link show veth1").partition(":")[0]
    node.ip("link del veth1", f"link add veth2 index {index} up type veth peer name other")
    node.events.consume(())
    node.restart()

    assert {} == node.reconcile()
    assert [] == node.findings(REPORT_DELAY_S)


def test_an_address_stays_with_its_last_pod(node: Node) -> None:
    """A pod that was never deleted does not get the route when the next pod with its address ends."""
    node.reconcile()
    node.connect("veth2")
    assert {"veth2"} == set(node.reconcile().values())
    node.ip("link del veth2")

    assert {} == node.reconcile()


def test_routes_of_others_are_left_alone(node: Node) -> None:
    """Routes outside the pools or on other devices are not restored, and one that replaces ours stays."""
    node.ip("route add 10.99.0.7 dev veth1", "route add 10.32.0.77 dev eth0")
    node.reconcile()
    node.ip("route del 10.99.0.7", "route del 10.32.0.77", "route replace 10.32.0.7 dev eth0 proto static")

    assert BOTH | {"10.32.0.7": "eth0"} == node.reconcile()
    assert [] == node.findings(REPORT_DELAY_S)


def test_a_deletion_that_recurs_is_a_finding(node: Node) -> None:
    """Repeated deletions are a finding for some minutes, and cannot keep the process busy."""
    for now in (0, RECURRENCE_WINDOW_S):
        node.ip("route del 10.32.0.7")
        assert (BOTH, []) == (node.reconcile(now), node.findings(now))
    node.ip("route del 10.32.0.7")
    assert node.reconcile(RECURRENCE_WINDOW_S) != BOTH

    assert node.reconcile(RECURRENCE_WINDOW_S + PAUSE_S) == BOTH
    (finding,) = node.findings(RECURRENCE_WINDOW_S + FINDING_TTL_S)
    assert finding.startswith("pod-routes-deleted: ")
    assert [] == node.findings(RECURRENCE_WINDOW_S + PAUSE_S + FINDING_TTL_S)


def test_a_device_that_stays_down_is_a_finding(node: Node) -> None:
    """A pod's device that stays down is a finding with the command that fixes it, until it is up again."""
    node.reconcile()
    node.ip("link set veth1 down")
    node.reconcile()
    assert [] == node.findings(0)
    assert {"ip link set veth1 up"} == {text.partition("Run: ")[2] for text in node.findings(REPORT_DELAY_S)}

    node.ip("link set veth1 up")
    assert node.reconcile(REPORT_DELAY_S) == BOTH
    assert not any(text.startswith("pod-cut-off") for text in node.findings(2 * REPORT_DELAY_S))


def test_a_route_that_was_never_seen_is_a_finding(node: Node) -> None:
    """A route that a pod lost before any process saw it is a finding. A damaged file counts as missing."""
    node.ip("route del fd00:32::7")
    node.events.consume(())
    (node.directory / NAME).write_text("[[1")
    node.restart()
    node.reconcile()

    (finding,) = node.findings(REPORT_DELAY_S)
    assert finding.startswith("pod-cut-off: the pod behind veth1 has no IPv6 route")


def test_running_pods_get_proxy_arp(node: Node) -> None:
    """A new process enables proxy ARP for the pods that its predecessor recorded, and on no other device."""
    names = ("conf/veth1/proxy_arp", "neigh/veth1/proxy_delay", "conf/eth0/proxy_arp")
    paths = [Path("/proc/sys/net/ipv4", name) for name in names]
    node.reconcile()
    within(node.namespace, lambda: paths[0].write_text("0"))

    node.restart()
    node.reconcile()

    assert within(node.namespace, lambda: [int(path.read_text()) for path in paths]) == [1, 0, 0]
