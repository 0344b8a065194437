"""
Reports Services that have a ready endpoint, but an address that no node announces.

The local daemon knows the announcing node of every address in the cluster, so one request covers all
Services. Only a Service with an outage gets the `NotAnnounced` condition, because every write to a Service is
sent to all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from weaveipam.client.documents import OUTAGE_S, is_outage
from weaveipam.client.responses import Announcement
from weaveipam.controller.services.assignment import ServicePlan
from weaveipam.controller.services.service import NOT_ANNOUNCED, Service
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import Condition, StatusCondition, condition_of


class Outages:
    """Tracks the addresses that no node announces, as last reported by the daemon."""

    def __init__(self, changed: Callable[[Key], None]) -> None:
        """`changed` is called with each Service whose condition may need an update."""
        self._changed = changed
        self._entries: dict[str, Announcement] | None = None
        """The entry of each unannounced address, or None if the daemon has not responded yet."""
        self._since: dict[str, float] = {}
        """The time at which each unannounced address was first reported."""
        self._lasting: set[str] = set()
        """The addresses that have been unannounced for at least `OUTAGE_S`."""
        self._marked: set[Key] = set()
        """The Services that have the `NotAnnounced` condition."""

    def note(self, entries: Sequence[Announcement] | None, now: float) -> None:
        """Records the daemon's announcements. If they are unknown (None), all conditions stay unchanged."""
        if entries is None:
            self._since = {address: at for address, at in self._since.items() if address in self._lasting}
            return
        before = (self._entries, self._lasting)
        self._entries = {entry["address"]: entry for entry in entries if is_outage(entry)}
        self._since = {address: self._since.get(address, now) for address in self._entries}
        self._lasting = {address for address, at in self._since.items() if now - at >= OUTAGE_S}
        if before != (self._entries, self._lasting):
            names = {name for address in self._lasting for name in self._entries[address]["services"]}
            for key in {*self._marked, *(name.partition("/")[::2] for name in names)}:
                self._changed(key)

    def forget(self, key: Key) -> None:
        """Forgets a Service that was deleted or is no longer served."""
        self._marked.discard(key)

    def add_to_plan(self, service: Service, plan: ServicePlan) -> None:
        """Adds the outage condition and its events to a Service's plan."""
        condition = condition_of(service.item, NOT_ANNOUNCED)
        event = self._outage_event(plan, condition)
        if event:
            self._marked.add(service.key)
            plan.conditions.append(Condition(NOT_ANNOUNCED, True, event.reason, event.message))
            plan.notes.append(Event("NotAnnounced", event.message))
        elif condition:
            self._marked.discard(service.key)
            plan.notes.append(
                Event("OutageEnded", f"no longer true: {condition['message']}", is_warning=False)
            )

    def _outage_event(self, plan: ServicePlan, condition: StatusCondition) -> Event | None:
        """Returns the event that describes an outage of the planned addresses, or None if there is none."""
        if self._entries is None:  # an earlier leader may have written the condition
            return Event(condition["reason"], condition["message"]) if condition and plan.addresses else None
        entries = list(self._entries_for(plan, self._entries))
        if not entries or not (condition or any(entry["address"] in self._lasting for entry in entries)):
            return None
        return Event(entries[0]["reason"], "; ".join(map(_describe, entries)))

    @staticmethod
    def _entries_for(plan: ServicePlan, entries: Mapping[str, Announcement]) -> Iterator[Announcement]:
        return (entries[ip.address] for ip in plan.addresses if ip.address in entries)


def _describe(entry: Announcement) -> str:
    verb = "can serve" if entry["reason"] == "NoFitNode" else "announces"
    return f"no node {verb} {entry['address']}: {entry['why']}"
