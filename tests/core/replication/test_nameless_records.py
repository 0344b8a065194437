"""The replication of durable allocations without a name: its limits, and what it does not send."""

from __future__ import annotations

from dataclasses import replace

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.names import NameReply, NameRequest
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.replication.backlog import OVERDUE_S
from weaveipam.core.replication.outbox import GATHER_S_MAX, IN_FLIGHT_MAX


@pytest.fixture
def three() -> Cluster:
    """Daemons a, b and c."""
    made = Cluster()
    made.form("abc", pool("p", "10.0.0.0/22"))
    made.run(5)
    return made


def allocate(made: Cluster, name: str, count: int) -> list[str]:
    """Create durable allocations at a daemon, and return their keys."""
    return [made.allocate(name, "", Allocate(f"vm{number}", durable=True)).key for number in range(count)]


def unreplicated(made: Cluster, name: str) -> str:
    """What `check` says about missing replicas at a daemon; empty if nothing."""
    problems = made.answer(name, GetCheck()).problems
    return "".join(problem.detail for problem in problems if problem.kind == "unreplicated")


def replicas(made: Cluster, name: str) -> list[str]:
    """The keys of the records that an elector stores."""
    return sorted(record.kept.key for record in made.running(name)._local.names.all())


@pytest.mark.slow
def test_an_allocation_behind_unanswered_releases_is_reported(three: Cluster) -> None:
    """An allocation is reported as unreplicated if an isolated daemon's releases fill its send window."""
    keys = allocate(three, "c", IN_FLIGHT_MAX)
    three.run(1)
    three.cut = {"c"}
    for key in keys:
        three.answer("c", Release(key))
    three.run(OVERDUE_S + 1)
    assert not unreplicated(three, "c")

    three.allocate("c", "", Allocate("late", durable=True))
    three.run(OVERDUE_S + 1)
    assert "(late)" in unreplicated(three, "c")
    three.cut = set()
    three.run(20)
    assert not unreplicated(three, "c")
    assert replicas(three, "a") == ["late"]


@pytest.mark.slow
def test_an_allocation_beyond_the_limit_is_replicated_when_there_is_room(three: Cluster) -> None:
    """
    An allocation beyond the limit is replicated once there is room.

    Until then, `check` reports it together with the limit.
    """
    host = three.hosts["c"]
    host.settings = replace(host.settings, allocation=replace(host.settings.allocation, names_max=2))
    three.start("c")
    three.run(5)
    allocate(three, "c", 4)
    three.run(OVERDUE_S + 1)
    reported = unreplicated(three, "c")

    three.answer("c", Release("vm2"))
    three.answer("c", Release("vm0"))
    three.run(1)

    assert replicas(three, "a") == ["vm1", "vm3"]
    assert not unreplicated(three, "c")
    assert "(vm2, vm3)" in reported
    assert "at most 2 durable allocations" in reported


def test_a_release_raises_the_token_once(three: Cluster) -> None:
    """A release raises the token only once, as each new token is a synchronous write and news for all."""
    ring, addresses = three.allocate("c", "", Allocate("vm", durable=True)).ranges[0]
    three.run(1)
    rings = three.running("c")._local.rings
    before = rings[ring].at(addresses.start).token

    three.ask("c", Release("vm"), 0.01)

    assert rings[ring].at(addresses.start).token.epoch == before.epoch + 1
    assert replicas(three, "a") == []


def test_a_single_daemon_stores_no_replicas() -> None:
    """A single daemon stores no replicas, because a copy on the same disk protects nothing."""
    made = Cluster()
    made.form("a", pool("p", "10.0.0.0/24"))
    made.run(5)
    allocate(made, "a", 2)
    made.answer("a", Release("vm0"))
    made.run(1)

    assert made.running("a")._local.names.size == 0


def batches(made: Cluster, name: str) -> list[list[str]]:
    """The keys in each distinct request with which a daemon has sent records."""
    sent = (message for sender, send in made.sent if sender == name for message in messages(send))
    requests = dict.fromkeys(
        message for message in sent if isinstance(message, NameRequest) and message.entries
    )
    return [[entry.record.kept.key for entry in each.entries if entry.record.kept] for each in requests]


def test_changes_share_a_request_while_the_previous_one_awaits_its_quorum(three: Cluster) -> None:
    """The first record is sent immediately, and the next ones together when its quorum has replied."""
    three.sent.clear()
    allocate(three, "c", 3)
    assert batches(three, "c") == [["vm0"]]

    three.run(GATHER_S_MAX / 2)

    assert batches(three, "c") == [["vm0"], ["vm1", "vm2"]]


def test_a_lost_reply_delays_other_records_only_briefly(three: Cluster) -> None:
    """Records reach the electors although an earlier request has no quorum."""
    three.lose(NameReply)
    keys = allocate(three, "c", 3)

    three.run(2 * GATHER_S_MAX)

    assert replicas(three, "a") == replicas(three, "b") == keys


def test_a_burst_of_releases_is_gossiped_in_few_messages(three: Cluster) -> None:
    """Releases share the messages about their new tokens, and all members get these tokens."""
    allocations = [three.allocate("c", "", Allocate(f"vm{number}", durable=True)) for number in range(40)]
    three.run(1)
    three.sent.clear()
    ring = allocations[0].ranges[0][0]
    before = three.running("a")._local.rings[ring]

    for allocation in allocations[::2]:
        three.answer("c", Release(allocation.key))
    three.run(0.3)

    sent = (message for sender, send in three.sent if sender == "c" for message in messages(send))
    assert 0 < len({message for message in sent if isinstance(message, Ownership)}) < 5
    after = three.running("a")._local.rings[ring]
    released = [allocation.addresses[0].range.start for allocation in allocations[::2]]
    assert all(after.at(address).token > before.at(address).token for address in released)
