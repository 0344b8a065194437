"""How missing probe replies on a segment are interpreted."""

from __future__ import annotations

from ipaddress import ip_address

from weaveipam.routing.model import Address
from weaveipam.routing.services.segment_watch import (
    FILTERED_MS,
    PINGS,
    RECOVERY_MS,
    STEADY,
    Pace,
    SegmentWatch,
)

NODE, GATEWAY = ip_address("192.0.2.2"), ip_address("192.0.2.254")


class Watcher:
    """Watches one node, with the gateway as witness."""

    def __init__(self, pace: Pace = STEADY) -> None:
        self.watch = SegmentWatch()
        self._pace = pace
        self._answered: set[Address] = set()
        self._now = 0.0

    def run(self, seconds: float, *responding: Address, late_s: float = 0.0) -> SegmentWatch:
        """Runs rounds in which only these hosts reply."""
        until = self._now + seconds
        while self._now < until:
            asked = self.watch.round({NODE: True, GATEWAY: False}, self._pace, self._answered, self._now)
            self._answered, self._now = {*asked}.intersection(responding), self.watch.due_at + late_s
        return self.watch


def test_a_late_watcher_still_sends_all_probes() -> None:
    """However much time has passed, a few lost packets make no node silent."""
    watcher = Watcher()
    watcher.run(5, NODE, GATEWAY)

    assert not watcher.run(60 * len(STEADY.probe_times_ms), GATEWAY, late_s=60).silent
    assert [NODE] == watcher.run(1, GATEWAY).silent


def test_probes_that_never_passed_mean_nothing() -> None:
    """Probes that never got a reply are no evidence, because the network may drop them."""
    watch = Watcher().run(60)

    assert ([], False) == (watch.silent, watch.is_isolated)


def test_a_watcher_that_hears_nobody_blames_itself() -> None:
    """
    A watcher that gets no replies counts itself as isolated, and for a while after they return.

    That gives its daemon time to meet the others again.
    """
    watcher = Watcher()
    watch = watcher.run(5, NODE, GATEWAY)

    assert ([], True) == (watcher.run(60).silent, watch.is_isolated)
    assert watcher.run(2, NODE, GATEWAY).is_isolated
    assert not watcher.run(RECOVERY_MS / 1000, NODE, GATEWAY).is_isolated


def test_pings_need_a_witness() -> None:
    """Lost pings count only with a witness, or each of two nodes would take the addresses of the other."""
    watcher = Watcher(PINGS)
    watcher.run(20, NODE)

    assert not watcher.run(60).silent


def test_a_new_firewall_for_pings_is_accepted() -> None:
    """
    A node that starts to filter pings eventually stops counting as silent.

    It therefore keeps its addresses during its next upgrade.
    """
    watcher = Watcher(PINGS)
    watcher.run(20, NODE, GATEWAY)

    assert watcher.run(20, GATEWAY).silent
    assert not watcher.run(FILTERED_MS / 1000, GATEWAY).silent
