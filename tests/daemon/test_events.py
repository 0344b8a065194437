"""Events for operators: which there are, their sentences, and their order."""

from __future__ import annotations

import asyncio
import re

import pytest

from support.cluster import Cluster, pool
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.notifications import DecisionsApplied
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.daemon.events import (
    CHARACTERS_MAX,
    EVENTS_MAX,
    MESSAGE_TEMPLATES,
    ROUTINE,
    RecentEvents,
    format_messages,
)


@pytest.fixture
def eventful() -> Cluster:
    """Three daemons after these events: pool p is full, pool q was deleted, c was removed, and b has left."""
    cluster = Cluster()
    cluster.form("abc", pool("p", "10.0.0.0/26"))
    cluster.run(5)
    for index in range(40):
        cluster.allocate("a", f"k{index}", Allocate(f"k{index}", ttl_s=5))
    fresh = pool("q", "10.9.0.0/26")
    cluster.answer("a", ChangePool("q", None, fresh))
    cluster.answer("a", ChangePool("q", fresh, None))
    cluster.crash("c")
    cluster.run(5)
    for _ in range(20):
        cluster.answer("a", RemovePeers(("c",)))
        cluster.run(0.5)
    cluster.answer("b", Leave())
    cluster.run(20)
    return cluster


def test_a_cluster_tells_its_story(eventful: Cluster) -> None:
    """The events of members and addresses are there, in the order in which they happened."""
    story = [text for name, report in eventful.reports if name == "a" for text in format_messages(report)]

    expected = [
        "The daemon can allocate addresses.",
        "c is unreachable. It keeps its addresses.",
        "b has left the cluster.",
    ]
    assert expected == [text for text in story if text in expected]
    assert "10.0.0.0 of k0 expired." in story


def test_decisions_are_events_without_the_log(eventful: Cluster) -> None:
    """Notifications produce the events that wake the controller. The log line adds no duplicates."""
    recent = RecentEvents()
    for name, notification in eventful.notifications:
        if name == "a" and isinstance(notification, DecisionsApplied):
            recent.add_decision(notification)
    events = recent.after(0)

    expected = ["Pool q was created.", "Pool q was deleted.", "c was removed from the cluster."]
    assert expected == [event.text for event in events if event.text in expected]
    assert {("decided", Level.INFO)} == {(event.event, event.level) for event in events}
    assert not any(format_messages(report) for _, report in eventful.reports if report.event == "decided")


def test_sentences_have_all_their_fields(eventful: Cluster) -> None:
    """Reports of real daemons have each field that the sentences use."""
    found = {report.event: report for _, report in eventful.reports if report.event in MESSAGE_TEMPLATES}

    assert {"space-granted", "space-bequeathed", "leaving", "cluster-joined"} <= found.keys()
    for event, report in found.items():
        needed = set(re.findall(r"{(\w+)}", MESSAGE_TEMPLATES[event]))
        assert needed <= {name for name, _ in report.fields}, event


def test_texts_of_others_stay_short_text() -> None:
    """Braces or very long text in a field cannot change the rest of an event's message."""
    (text,) = format_messages(Report.info("pod-vanished", key="{peer}" + "x" * 10_000, addresses="10.0.0.1"))

    assert text.startswith("10.0.0.1 of {peer}xxx")
    assert len(text) < CHARACTERS_MAX + 100


def test_ids_grow_over_restarts() -> None:
    """After a restart, a client that polls for new events gets them, or all events if the clock went back."""
    before = RecentEvents(lambda: 1000.0)
    before.add(Report.info("starting"))
    before.add(Report.info("ready"))
    again = RecentEvents(lambda: 1002.0)
    again.add(Report.info("starting"))

    assert [event.event for event in before.after(before.last_id - 1)] == ["ready"]
    assert [event.event for event in again.after(before.last_id)] == ["starting"]
    assert [event.event for event in before.after(again.last_id)] == ["starting", "ready"]


def test_members_that_were_there_before_have_not_joined() -> None:
    """Members that a starting daemon learns of are not reported as having joined. Only later ones are."""
    recent = RecentEvents()
    for event, name in (("member-joined", "old"), ("ready", ""), ("member-joined", "new")):
        recent.add(Report.info(event, peer=name))

    assert [event.text for event in recent.after(0)][1:] == ["new has joined the cluster."]


def test_only_the_latest_are_kept() -> None:
    """The number of stored events has a limit. Other reports do not count towards it."""
    recent = RecentEvents()
    for number in range(EVENTS_MAX + 1):
        recent.add(Report.warning("member-dead", peer=f"n{number}#0123456789abcdef"))
        recent.add(Report.debug("replayed-packet"))

    kept = recent.after(0)
    assert len(kept) == EVENTS_MAX
    assert kept[0].text == "n1 is unreachable. It keeps its addresses."


@pytest.mark.parametrize("routine", sorted(ROUTINE))
def test_routine_events_displace_only_each_other(routine: str) -> None:
    """A dead member is still listed after any number of transfers, and all events stay in their order."""
    recent = RecentEvents()
    recent.add(Report.warning("member-dead", peer="c"))
    for _ in range(2 * EVENTS_MAX):
        recent.add(Report.info(routine))
    recent.add(Report.info("member-alive", peer="c"))
    recent.add(Report.info(routine))

    kept = [event.event for event in recent.after(0)]
    assert kept == ["member-dead", *[routine] * (EVENTS_MAX - 3), "member-alive", routine]
    assert routine in MESSAGE_TEMPLATES


def test_a_transfer_is_kept_after_many_other_events() -> None:
    """Routine events keep half of the buffer, so a client that follows the events still gets transfers."""
    recent = RecentEvents()
    for event in ("member-dead", "space-granted"):
        for _ in range(EVENTS_MAX):
            recent.add(Report.info(event))

    half = EVENTS_MAX // 2
    assert [event.event for event in recent.after(0)] == ["member-dead"] * half + ["space-granted"] * half


async def test_waiting_ends_with_the_next_event() -> None:
    """Each waiting client gets the next event. Other reports do not end the wait."""
    recent = RecentEvents()
    waiting = [asyncio.ensure_future(recent.wait_for_event()) for _ in range(2)]
    await asyncio.sleep(0)
    recent.add(Report.debug("replayed-packet"))
    await asyncio.sleep(0)
    assert not any(task.done() for task in waiting)

    recent.add(Report.info("ready"))
    async with asyncio.timeout(10):
        await asyncio.gather(*waiting)
