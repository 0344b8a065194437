"""The probes that tell whether another node has power, between real kernels."""

from __future__ import annotations

import io
import json
import select
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from ipaddress import ip_address
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import ping, veth
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.holding import ip
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.services.node_probe import Channel, NodeProbes, Target
from weaveipam.routing.services.probe_sockets import ProbeSockets, open_prober
from weaveipam.system.log import PlainLog

pytestmark = [pytest.mark.root, pytest.mark.slow]


def link_of(namespace: str) -> Any:
    """The interface of a host, as `ip` shows it."""
    command = ["ip", "-json", "-netns", namespace, "link", "show", "eth0"]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)[0]


class Watcher:
    """A host that watches the host `other`, which runs no process. Its clock moves only in `until`."""

    def __init__(self, namespace: str, other: str, start: str) -> None:
        self._namespace = namespace
        self.other = other
        self.address, source = ip_address(f"{start}2"), ip_address(f"{start}1")
        self.targets = [
            Target("other", self.address, link_of(other)["address"], "eth0", source),
            Target("", ip_address(f"{start}254"), "", "eth0", source, is_needed=False),
        ]
        self.log = io.StringIO()
        self.probes = NodeProbes(open_prober, PlainLog("json", Level.INFO, self.log))
        self.now = 0.0

    def until(self, holds: Callable[[], object]) -> None:
        """Runs the loop until a condition is true."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            assert time.monotonic() < deadline, self.log.getvalue()
            self.now = within(self._namespace, lambda: self.probes.reconcile(self.targets, self.now))
            time.sleep(0.005)


@pytest.fixture(params=["172.30.0.", "fd30::"])
def watcher(segments: Segments, host: str, request: pytest.FixtureRequest) -> Iterator[Watcher]:
    """A watcher that both neighbours have replied to. The parameter is the prefix of the addresses."""
    made = Watcher(host, segments.add("other", 0, 2), request.param)
    assert all(ping(host, str(target.address), PATIENCE_S) for target in made.targets)
    made.until(lambda: made.now > 20 and "node-answers" in made.log.getvalue())
    yield made
    made.probes.close()


def test_a_node_is_silent_while_it_is_off(segments: Segments, watcher: Watcher) -> None:
    """A node counts as silent while it is powered off, and its kernel replies before and afterwards."""
    segments.cut("other")
    watcher.until(lambda: watcher.probes.probe_results.silent == (watcher.address,))

    segments.heal("other")

    watcher.until(lambda: not watcher.probes.probe_results.silent)
    assert watcher.probes.probe_results.silences


def test_a_watcher_that_is_cut_off(segments: Segments, watcher: Watcher) -> None:
    """An isolated watcher does not report the node as silent, because the gateway does not reply either."""
    with segments.gap("one"):
        watcher.until(lambda: watcher.probes.probe_results.is_deaf)

    assert ((), ("eth0",)) == (watcher.probes.probe_results.silent, watcher.probes.probe_results.isolated)


def test_a_node_that_stops_answering_pings(watcher: Watcher) -> None:
    """A node that only stops replying to pings does not count as silent."""
    set_sysctl(watcher.other, "net.ipv4.icmp_echo_ignore_all", "1")
    set_sysctl(watcher.other, "net.ipv6.icmp.echo_ignore_all", "1")

    watcher.until(lambda: watcher.probes.probe_results.deaf == (watcher.address,))

    assert not watcher.probes.probe_results.silent


def test_a_silence_ends_without_an_answer(segments: Segments, watcher: Watcher) -> None:
    """A node's silence and its probes end when the daemon no longer lists the node."""
    segments.cut("other")
    watcher.until(lambda: watcher.probes.probe_results.silent)

    assert (float("inf"), ()) == (
        watcher.probes.reconcile([], watcher.now),
        watcher.probes.probe_results.silent,
    )


def test_a_probe_does_not_claim_the_address_of_the_node(segments: Segments, host: str) -> None:
    """A probe has a sender address, because a starting node otherwise sees a conflict (RFC 5227, 2.1.1)."""
    other, source = segments.add("other", 0, 2), ip_address("172.30.0.1")
    with (
        closing(within(other, lambda: ProbeSockets("eth0", 4))) as receiver,
        closing(within(host, lambda: ProbeSockets("eth0", 4))) as sender,
    ):
        sender.probe_host(ip_address("172.30.0.2"), link_of(other)["address"], source)

        assert select.select([receiver], [], [], PATIENCE_S)[0]
        assert [(source, link_of(host)["address"])] == [*receiver.responses()]


def test_probes_follow_a_new_mac_address(host: str, watcher: Watcher) -> None:
    """Probes tell the neighbours the host's current MAC address, so the host stays reachable."""
    hardware, source = "02:00:00:00:00:07", str(watcher.targets[0].source)
    ip(host, f"link set eth0 address {hardware}")
    later = watcher.now + 20

    watcher.until(lambda: watcher.now > later)

    assert hardware == ip(watcher.other, f"neighbour show {source}")[0]["lladdr"]
    assert watcher.address in watcher.probes.probe_results.heard


@pytest.mark.parametrize("is_ping", [False, True])
def test_probes_follow_a_recreated_interface(segments: Segments, host: str, *, is_ping: bool) -> None:
    """A prober keeps working after its interface is deleted and created again, as `ifup` does to a VLAN."""
    other, address = segments.add("other", 0, 2), ip_address("198.51.100.2")
    veth(host, "lan", other, "lan")
    with closing(within(host, lambda: open_prober(Channel("lan", 4, is_ping)))) as prober:
        ip(host, "link delete lan")
        veth(host, "lan", other, "lan")
        for namespace, own in ((host, address - 1), (other, address)):
            ip(namespace, f"address add {own}/24 dev lan")
            ip(namespace, "link set lan up")
        hardware = ip(other, "link show lan")[0]["address"]

        def responds() -> bool:
            with suppress(OSError):  # a socket reports once that its interface went down
                prober.probe_host(address, hardware, address - 1)
                return address in dict(prober.responses())
            return False

        wait_until(responds)
