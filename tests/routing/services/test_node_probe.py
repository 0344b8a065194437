"""The probes that tell whether another node has power, between real kernels."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from ipaddress import ip_address
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import ping, veth
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.holding import Node, ip
from support.patience import PATIENCE_S
from weaveipam.core.protocol.node_profile import ProbeResults
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.messages import Listen, Probe
from weaveipam.routing.services.node_probe import Target

pytestmark = [pytest.mark.root, pytest.mark.slow]


def link_of(namespace: str) -> Any:
    """The interface of a host, as `ip` shows it."""
    command = ["ip", "-json", "-netns", namespace, "link", "show", "eth0"]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)[0]


class Watcher(Node):
    """A host that watches the host `other`, which runs no process. Its clock moves only in `until`."""

    def __init__(self, namespace: str, other: str, start: str) -> None:
        super().__init__(namespace)
        self.other = other
        self.address, source = ip_address(f"{start}2"), ip_address(f"{start}1")
        self.watched = [
            Target("other", self.address, link_of(other)["address"], "eth0", source),
            Target("", ip_address(f"{start}254"), "", "eth0", source, is_needed=False),
        ]
        self.now = 0.0

    @property
    def results(self) -> ProbeResults:
        """The results that the daemon would get."""
        return self.announcer.profile().probe_results

    def until(self, holds: Callable[[], object], *_: Choice) -> None:
        """Runs the loop until a condition is true."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            assert time.monotonic() < deadline, self.log.getvalue()
            self.take(now=self.now)
            self.now = self.announcer.wake_at
            time.sleep(0.005)


@pytest.fixture(params=["172.30.0.", "fd30::"])
def watcher(segments: Segments, host: str, request: pytest.FixtureRequest) -> Iterator[Watcher]:
    """A watcher that both neighbours have replied to. The parameter is the prefix of the addresses."""
    made = Watcher(host, segments.add("other", 0, 2), request.param)
    assert all(ping(host, str(target.address), PATIENCE_S) for target in made.watched)
    made.until(lambda: made.now > 20 and "node-answers" in made.log.getvalue())
    yield made
    made.close()


def test_a_node_is_silent_while_it_is_off(segments: Segments, watcher: Watcher) -> None:
    """A node counts as silent while it is powered off, and its kernel replies before and afterwards."""
    segments.cut("other")
    watcher.until(lambda: watcher.results.silent == (watcher.address,))

    segments.heal("other")

    watcher.until(lambda: not watcher.results.silent)
    assert watcher.results.silences


def test_a_watcher_that_is_cut_off(segments: Segments, watcher: Watcher) -> None:
    """An isolated watcher does not report the node as silent, because the gateway does not reply either."""
    with segments.gap("one"):
        watcher.until(lambda: watcher.announcer.profile().local.is_deaf)

    assert ((), ("eth0",)) == (watcher.results.silent, watcher.announcer.profile().local.isolated)


def test_a_node_that_stops_answering_pings(watcher: Watcher) -> None:
    """A node that only stops replying to pings does not count as silent."""
    set_sysctl(watcher.other, "net.ipv4.icmp_echo_ignore_all", "1")
    set_sysctl(watcher.other, "net.ipv6.icmp.echo_ignore_all", "1")

    watcher.until(lambda: watcher.results.deaf == (watcher.address,))

    assert not watcher.results.silent


def test_a_silence_ends_without_an_answer(segments: Segments, watcher: Watcher) -> None:
    """A node's silence and its probes end when the daemon no longer lists the node."""
    segments.cut("other")
    watcher.until(lambda: watcher.results.silent)

    watcher.watched = []
    watcher.take(now=watcher.now)

    assert not watcher.results.silent
    assert Listen({}) in watcher.actions


def test_a_probe_does_not_claim_the_address_of_the_node(watcher: Watcher) -> None:
    """A probe has a sender address, because a starting node otherwise sees a conflict (RFC 5227, 2.1.1)."""
    assert {watcher.watched[0].source} == {it.source for it in watcher.actions if isinstance(it, Probe)}


def test_probes_follow_a_new_mac_address(host: str, watcher: Watcher) -> None:
    """Probes tell the neighbours the host's current MAC address, so the host stays reachable."""
    hardware, source = "02:00:00:00:00:07", str(watcher.watched[0].source)
    ip(host, f"link set eth0 address {hardware}")
    later = watcher.now + 20

    watcher.until(lambda: watcher.now > later)

    assert hardware == ip(watcher.other, f"neighbour show {source}")[0]["lladdr"]
    assert watcher.address in watcher.announcer.profile().local.heard


def test_probes_follow_a_recreated_interface(segments: Segments, host: str) -> None:
    """Probes keep working after their interface is deleted and created again, as `ifup` does to a VLAN."""
    other, address, hardware = segments.add("other", 0, 2), ip_address("198.51.100.2"), "02:00:00:00:00:07"
    with closing(Watcher(host, other, "172.30.0.")) as watcher:
        watcher.watched = [Target("other", address, hardware, "lan", address - 1)]
        for _ in range(2):
            veth(host, "lan", other, "lan")
            ip(other, f"link set lan address {hardware}")
            for namespace, own in ((host, address - 1), (other, address)):
                ip(namespace, f"address add {own}/24 dev lan")
                ip(namespace, "link set lan up")
            wait_until(lambda: ip(host, "link show lan")[0]["operstate"] == "UP")
            later = watcher.now + 30

            watcher.until(lambda later=later: watcher.now > later and watcher.announcer.profile().local.heard)  # type: ignore[misc] # a default

            ip(host, "link delete lan")
