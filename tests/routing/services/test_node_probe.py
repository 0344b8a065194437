"""The probes that tell whether another node has power, between real kernels."""

from __future__ import annotations

import io
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from ipaddress import ip_address
from typing import Any

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.services.node_probe import EVERY_S, LINGER_S, PROBES, UNHEARD_S, NodeProbes, Target
from weaveipam.system.log import PlainLog

pytestmark = [pytest.mark.root, pytest.mark.slow]


def link_of(namespace: str) -> Any:
    """The interface of a host, as `ip` shows it."""
    command = ["ip", "-json", "-netns", namespace, "link", "show", "eth0"]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)[0]


class Watcher:
    """A host that watches the host `other`, which runs no process. Its clock moves only in `turn`."""

    def __init__(self, namespace: str, target: Target) -> None:
        self._namespace = namespace
        self.target = target
        self.targets = {target: True}
        self.devices = {target.device}
        self.log = io.StringIO()
        self.probes = NodeProbes(PlainLog("json", Level.INFO, self.log))
        self.now = 0.0

    def turn(self, after_s: float = EVERY_S) -> float:
        """Lets time pass. Returns the seconds until the next probe."""
        self.now += after_s
        return (
            within(self._namespace, lambda: self.probes.keep(self.targets, self.devices, self.now)) - self.now
        )

    def until(self, holds: Callable[[], object]) -> None:
        """Turns until a condition is true."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            assert time.monotonic() < deadline, self.log.getvalue()
            self.turn()
            time.sleep(0.005)

    def meet(self) -> None:
        """Turns until the other host has answered."""
        self.until(lambda: "node-answers" in self.log.getvalue())


@pytest.fixture
def watcher(segments: Segments, host: str, request: pytest.FixtureRequest) -> Iterator[Watcher]:
    """The parameter is the beginning of the addresses."""
    start, hardware = getattr(request, "param", "172.30.0."), link_of(segments.add("other", 0, 2))["address"]
    target = Target(
        "other", ip_address(f"{start}2"), hardware, link_of(host)["ifindex"], ip_address(f"{start}1")
    )
    made = Watcher(host, target)
    yield made
    made.probes.close()


@pytest.mark.parametrize("watcher", ["172.30.0.", "fd30::"], indirect=True)
def test_a_node_is_silent_while_it_is_off(segments: Segments, watcher: Watcher) -> None:
    """Its kernel answers before and afterwards."""
    watcher.meet()
    segments.cut("other")
    watcher.until(lambda: watcher.probes.silent == (watcher.target.address,))

    segments.heal("other")

    watcher.until(lambda: not watcher.probes.silent)
    assert watcher.probes.silences


def test_a_late_watcher_still_sends_all_probes(segments: Segments, watcher: Watcher) -> None:
    """However much time has passed, a few lost packets make no node silent."""
    watcher.meet()
    segments.cut("other")

    for _ in range(PROBES - 1):
        watcher.turn(after_s=60)

    assert not watcher.probes.silent


def test_a_node_that_never_answered_is_not_silent(segments: Segments, watcher: Watcher) -> None:
    """The network may drop the probes, so they become rare."""
    segments.cut("other")

    pauses = [watcher.turn(UNHEARD_S) for _ in range(2 * PROBES)]

    assert not watcher.probes.silent
    assert pytest.approx(UNHEARD_S) == pauses[-1]


def test_a_node_without_addresses_is_asked_once(segments: Segments, watcher: Watcher) -> None:
    """That is enough to find it silent if it is off when it gets one."""
    watcher.targets = {watcher.target: False}
    watcher.meet()
    assert float("inf") == watcher.turn()
    segments.cut("other")

    watcher.targets = {watcher.target: True}

    watcher.until(lambda: watcher.probes.silent)


@pytest.mark.parametrize("is_up", [True, False])
def test_a_silence_ends_without_an_answer(segments: Segments, watcher: Watcher, *, is_up: bool) -> None:
    """It ends some time after gossip has lost the node, and at once if the watcher's own link is down."""
    watcher.meet()
    segments.cut("other")
    watcher.until(lambda: watcher.probes.silent)
    watcher.targets, watcher.devices = {}, watcher.devices if is_up else set()

    watcher.turn()
    assert is_up == bool(watcher.probes.silent)
    assert (float("inf"), ()) == (watcher.turn(LINGER_S), watcher.probes.silent)
