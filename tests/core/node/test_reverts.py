"""A daemon that is reverted with its memory notices that, whereas one that was only paused keeps serving."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from simulations.simulator.world.memory import RecordedNode
from support.cluster import Cluster, messages, pool
from weaveipam.core.gossip.replay import WINDOW
from weaveipam.core.gossip.seal import HEADER_BYTES
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing
from weaveipam.core.protocol.messages.identity import WitnessRequest
from weaveipam.core.protocol.messages.membership import Ping
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.settings import NoteResume

pytestmark = [pytest.mark.slow, pytest.mark.computes]

SEALED = KeyRing((Key(bytes(range(16))),))
SIGN = NoteResume("the virtual machine has a new generation ID")


class Snapshot:
    """A cluster with the production timings, and a snapshot of the memory, disk and clock of its host `a`."""

    def __init__(self, keyring: KeyRing = SEALED) -> None:
        self.cluster = it = Cluster(keyring=keyring)
        it.preset = "lan"
        it.form("abc", pool("machines", "10.0.0.0/22"))
        it.run(5)
        host = it.hosts["a"]
        records = [codec.decode_record(data) for data in host.disk.values()]
        settings = replace(host.settings, session=b"recorded")
        host.node = RecordedNode.record(host.peer, settings, Random(1), records, it.now)
        it.run(3)
        self.machines("early")
        it.run(5)
        self._memory, self._disk, self._at = host.node.snapshot(), dict(host.disk), it.now

    def machines(self, prefix: str, count: int = 1) -> set[int]:
        """Makes durable allocations at `a`, and returns their addresses."""
        requests = (Allocate(f"{prefix}-{number}", durable=True) for number in range(count))
        return {self.cluster.allocate("a", each.key, each).addresses[0].range.start for each in requests}

    def age(self) -> None:
        """Lets `a` send so many packets that those of the snapshot are outside the replay window."""
        start = len(self.cluster.sent)
        while sum(name == "a" for name, _ in self.cluster.sent[start:]) < 1.2 * WINDOW:
            self.cluster.run(60)

    def revert(self) -> None:
        """Reverts `a` to the snapshot."""
        host = self.cluster.hosts["a"]
        host.disk, host.synced = dict(self._disk), dict(self._disk)
        host.node = self._memory.resume("reseeded")
        host.clock_lag_s = self.cluster.now - self._at

    def notices_within(self, seconds: float) -> bool:
        """Returns whether `a` takes a new identity in this time."""
        self.cluster.run(seconds, lambda: "next-life" in self.cluster.events("a"))
        return "next-life" in self.cluster.events("a")


@pytest.mark.parametrize("keyring", [SEALED, UNSEALED], ids=["encrypted", "plain"])
@pytest.mark.parametrize("has_sign", [True, False], ids=["sign", "no-sign"])
def test_a_reverted_daemon_recovers_its_machines(keyring: KeyRing, has_sign: bool) -> None:
    """A revert is noticed after one round trip, or without a sign after one ping, and duplicates nothing."""
    it = Snapshot(keyring)
    live = it.machines("vm", 5)
    it.age()
    it.revert()
    if has_sign:
        it.cluster.submit("a", SIGN)

    assert it.notices_within(0.01 if has_sign else 1.5)
    assert live.isdisjoint(it.machines("new", 5))
    assert live == it.machines("vm", 5)
    assert "allocated-after-revert" not in it.cluster.events()


def test_a_refuted_suspicion_is_a_sign() -> None:
    """A daemon that was suspected during its revert asks its witnesses, even if none of its pings arrives."""
    it = Snapshot(UNSEALED)
    it.machines("vm")
    it.cluster.run(2)
    it.cluster.crash("a")
    it.cluster.run(3)
    it.cluster.lose(Ping, of="a")
    it.revert()
    it.cluster.run(5, lambda: "suspicion-refuted" in it.cluster.events("a"))

    assert "suspicion-refuted" in it.cluster.events("a")
    assert it.notices_within(0.01)


def test_no_nonce_is_repeated_after_a_sign() -> None:
    """After a sign from its host, a reverted daemon uses no pair of a session and a counter again."""
    it = Snapshot()
    it.cluster.submit("a", SIGN)  # the lost history has begun a session too
    it.cluster.run(5)
    it.revert()
    it.cluster.submit("a", SIGN)
    it.cluster.run(5)

    nonces = Counter(send.packet[:HEADER_BYTES] for _, send in it.cluster.sent)
    assert max(nonces.values()) == 1


def test_a_counter_that_has_caught_up_hides_nothing() -> None:
    """A daemon that has allocated in isolation notices its revert later, and reports just those keys."""
    it = Snapshot()
    live = it.machines("vm")
    it.cluster.run(3)
    it.cluster.cut = {"a"}
    it.revert()
    assert live == it.machines("first")
    it.cluster.run(1.5)
    it.machines("second")
    assert not it.notices_within(1.5)
    it.cluster.cut = set()

    assert it.notices_within(5)
    losses = [loss for _, loss in it.cluster.notifications if isinstance(loss, Loss)]
    assert {loss.kind for loss in losses} == {"allocated-after-revert"}
    assert [loss.subject.split()[0] for loss in losses] == ["first-0", "second-0"]


def test_a_migrated_daemon_keeps_serving() -> None:
    """Signs without a revert delay no allocation and end no identity, whatever happens to the packets."""
    it = Snapshot().cluster
    it.loss, it.late = 0.2, 0.3
    for number in range(60):
        it.submit("a", SIGN)
        request = it.submit("a", Allocate(f"pod-{number}"))
        assert isinstance(it.responses[request], Allocated)
        it.run(it.rng.uniform(0.0, 1.5))

    assert "next-life" not in it.events()


def test_the_queries_after_a_sign_end() -> None:
    """Each witness that responds is asked only once after a sign."""
    it = Snapshot(UNSEALED).cluster
    it.sent.clear()
    it.submit("a", SIGN)
    it.run(30)

    asked = [send.target.host for _, send in it.sent if WitnessRequest in map(type, messages(send))]
    assert sorted(asked) == ["b", "c"]
