"""
Keeps this daemon's recent events in memory, as human-readable messages for operators.

`weaveipam events` and the web UI show them. They are derived from the cluster's decisions and from the log
reports that are listed in `MESSAGE_TEMPLATES`.
"""

from __future__ import annotations

import asyncio
import heapq
import re
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.name_pools import is_automatic_name
from weaveipam.core.protocol.notifications import DecisionsApplied

EVENTS_MAX = 1000
"""The number of events that are kept in memory. Together they take about 400 KB."""
CHARACTERS_MAX = 400
"""The length at which a field in a message is truncated. Text from peers can be much longer."""

MESSAGE_TEMPLATES: Mapping[str, str] = MappingProxyType(
    {
        "starting": "The daemon has started.",
        "stopping": "The daemon is stopping.",
        "waiting": "The daemon cannot allocate addresses yet: {detail}.",
        "ready": "The daemon can allocate addresses.",
        "new-incarnation": "The daemon had no data. It has a new identity, and owns no addresses yet.",
        "state-set-aside": "The daemon joins as a new node, and keeps its old state in {kept}: {detail}.",
        "next-life": "The daemon takes a new identity: {why}.",
        "serving-alone": "The daemon continues alone: {detail}.",
        "disk-confirmed": "The disk is current, according to {by}.",
        "disk-outdated": "The disk is outdated: {detail}.",
        "disk-full": "The disk is full: {detail}.",
        "disk-has-room": "The disk has free space again.",
        "cluster-joined": "The daemon belongs to cluster {cluster}.",
        "leaving": "The daemon is leaving the cluster.",
        "staying": "The daemon stays in the cluster.",
        "cordoned": "The node is cordoned. The daemon transfers its free addresses to other nodes.",
        "uncordoned": "The node is no longer cordoned.",
        "left": "The daemon has left the cluster.",
        "joins-again": "The daemon is rejoining the cluster.",
        "reload-refused": "The new configuration has errors: {detail}.",
        "pool-not-reloaded": "Pool {pool} was not changed: {why}.",
        "name-in-use": "Two daemons have the same name: {detail}.",
        "clone": "Another daemon runs on a copy of this disk: {detail}.",
        "foreign-cluster": "Daemons of another cluster send packets: {detail}.",
        "task-failed": "The task '{task}' has failed because of a bug: {error}.",
        "key-restored": "The key is in Kubernetes again: {detail}.",
        "member-joined": "{peer} has joined the cluster.",
        "member-alive": "{peer} is reachable again.",
        "member-dead": "{peer} is unreachable. It keeps its addresses.",
        "member-left": "{peer} has left the cluster.",
        "member-moved": "{peer} has a new endpoint: {endpoint}.",
        "space-granted": "{range} was transferred to {peer}, which needed addresses.",
        "space-bequeathed": "{range} was transferred to {peer}.",
        "name-moved": "{range} was transferred to {peer}, with its sticky name.",
        "allocation-lost": "The durable allocation of {key} has lost {range}.",
        "name-lost": "The name {name} has lost {range}, and gets other addresses.",
        "block-taken": "This node has block {range} of pool {pool}.",
        "ownership-lost": "{range} belongs to another daemon now. {in_use} of these addresses are used here.",
        "address-in-use-twice": "Two containers have the same address: {detail}.",
        "key-renamed": "A key has another name: {detail}.",
        "lease-expired": "{addresses} of {key} expired.",
        "boot-released": "The host was rebooted. {allocations} allocations of earlier pods were released.",
        "pod-vanished": "{addresses} of {key} were released, because the pod is gone.",
        "pod-unallocated": "Pod {pod} uses {address}, which is not allocated to it. Delete the pod.",
    }
)
"""The message template for each event that operators see. For `decided`, see `describe_decision`."""
ROUTINE = frozenset({"space-granted", "space-bequeathed", "name-moved", "lease-expired"})
"""Events that a healthy cluster can produce by the thousand. `ui/events.js` collapses the same events."""

_INCARNATION = re.compile(r"#[0-9a-f]{16}\b")


@dataclass(frozen=True, slots=True)
class RecentEvent:
    """One line of `weaveipam events`."""

    id: int
    """An ID that is higher than those of all earlier events, even across restarts."""
    at: float
    """The Unix time of the event, in seconds."""
    level: Level
    event: str
    """The event's name, as it appears in the log."""
    text: str
    """The human-readable message."""
    trace: str = ""
    """The traceback of a bug."""


class RecentEvents:
    """
    A bounded buffer of the latest events.

    Routine events and notable (all other) events have separate queues. When the total exceeds `EVENTS_MAX`,
    the longer queue drops its oldest event. So the last `EVENTS_MAX / 2` notable events are kept, however
    many transfers follow them.
    """

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        """Creates an empty buffer. `clock` returns the Unix time in seconds."""
        self._clock = clock
        self._routine: deque[RecentEvent] = deque()
        self._notable: deque[RecentEvent] = deque()
        self._arrived = asyncio.Event()
        self.last_id = 0
        """The ID of the latest event, or 0 if there has been none."""
        self._is_ready = False
        """
        Whether the daemon has become ready since it started.

        Until then, the node also reports `member-joined` for existing members, so those reports are skipped.
        """
        self.ended = False
        """Whether the daemon is stopping, so that no more events will be added."""

    def add(self, report: Report) -> None:
        """Records a report if it is relevant to operators. Call it in the event loop's thread."""
        self._is_ready |= report.event == "ready"
        if report.event == "member-joined" and not self._is_ready:
            return
        self._append(
            report.level, report.event, format_messages(report), str(dict(report.fields).get("trace", ""))
        )

    def add_decision(self, decided: DecisionsApplied) -> None:
        """Adds a `decided` event for each change. Controllers reread the pools when they see one."""
        self._append(Level.INFO, "decided", describe_decision(decided))

    def _append(self, level: Level, event: str, texts: Sequence[str], trace: str = "") -> None:
        if not texts:
            return
        now = self._clock()
        queue = self._routine if event in ROUTINE else self._notable
        for text in texts:
            # IDs are based on the time in milliseconds, so that they keep increasing after a restart.
            self.last_id = max(self.last_id + 1, int(now * 1000))
            queue.append(RecentEvent(self.last_id, now, level, event, text, sys.intern(trace)))
            if len(self._routine) + len(self._notable) > EVENTS_MAX:
                max(self._routine, self._notable, key=len).popleft()
        self._arrived.set()
        self._arrived.clear()  # the tasks that are already waiting still wake up

    def after(self, event_id: int) -> Sequence[RecentEvent]:
        """
        Returns the events that follow the event with this ID, oldest first.

        An ID that is higher than `last_id` means that the clock was set back, so all events are returned.
        """
        if event_id > self.last_id:
            event_id = 0
        events = heapq.merge(self._routine, self._notable, key=lambda event: event.id)
        return [event for event in events if event.id > event_id]

    async def wait_for_event(self) -> None:
        """Waits until the next event is added."""
        await self._arrived.wait()


def format_messages(report: Report) -> list[str]:
    """Returns the operator-facing messages for a report, or an empty list if it is only logged."""
    sentence = MESSAGE_TEMPLATES.get(report.event)
    if sentence is None:
        return []
    fields = {name: _format_field(name, value) for name, value in report.fields}
    return [sentence.format_map(defaultdict(lambda: "-", fields)).replace("?.", "?")]


def describe_decision(decided: DecisionsApplied) -> list[str]:
    """Returns a message for each affected member and pool, except the internal pools for sticky names."""
    absent = "{} is marked as absent: it gets no addresses until it is back, and later removals skip it."
    closed = "The removal of {} is decided. It completes when the other members have responded."
    templates = (
        (decided.absent_members, absent),
        (decided.returned_members, "{} is back, and no longer marked as absent."),
        (decided.pending_removals, closed),
        (decided.removed_members, "{} was removed from the cluster."),
        (decided.created_pools, "Pool {} was created."),
        (decided.changed_pools, "Pool {} was changed."),
        (decided.deleted_pools, "Pool {} was deleted."),
    )
    return [text.format(name) for names, text in templates for name in names if not is_automatic_name(name)]


def _format_field(name: str, value: str | int) -> str:
    """Formats a report field for use in a message: strips incarnation numbers and truncates long text."""
    text = str(value)
    if name in {"peer", "detail"}:
        text = _INCARNATION.sub("", text)
    if len(text) > CHARACTERS_MAX:
        text = f"{text[:CHARACTERS_MAX]}..."
    return text.rstrip(".") if name in {"detail", "why"} else text
