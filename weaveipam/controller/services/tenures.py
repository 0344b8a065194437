"""
Records in a condition of each Service which node announces it, since when, and why its address last moved.

Developers can read a Service, but not the daemons' API. No node reads the condition, so a failover never
waits for it. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import islice

from weaveipam.client.responses import Announcement, Announcements, Member
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.controller.services.assignment import ServicePlan
from weaveipam.controller.services.patches import announcement_entries
from weaveipam.controller.services.service import Service
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key
from weaveipam.kube.node import is_cordoned
from weaveipam.kube.objects import Condition, condition_of
from weaveipam.kube.service_messages import Tenure, parse_tenures, tenures_message
from weaveipam.kube.service_status import ANNOUNCED_BY, ROUTED_MODES

CHANGES_MAX = 100
"""The most addresses whose move is recorded after one poll, because each write is sent to all nodes."""
RESTART_S = 30.0
"""A daemon that has been alive for fewer seconds than this explains why an address has left its node."""
_WITHOUT_ANNOUNCER = (*ROUTED_MODES, "none")
"""The modes in which no single node announces an address."""


class Tenures:
    """
    Follows the announcing node of each layer 2 address.

    Args:
        changed: Called with each Service whose condition may need an update.
        nodes: The Node objects.
    """

    def __init__(self, changed: Callable[[Key], None], nodes: Mapping[Key, Object]) -> None:
        self._changed = changed
        self._nodes = nodes
        self._members: dict[str, Member] = {}
        self._seen: dict[str, Tenure] = {}
        """The tenure of each address according to the latest poll."""
        self._settled: dict[str, Tenure] = {}
        """The tenures that the conditions should show."""

    def note_members(self, members: Sequence[Member]) -> None:
        """Records the states of the daemons."""
        self._members = {member["name"]: member for member in members if not member["removed"]}

    def note(self, response: Announcements, now: str, *, is_busy: bool = False) -> None:
        """
        Records the daemon's announcements at the RFC 3339 time `now`.

        A move counts once two polls agree. By then, gossip has noticed a node that has failed.
        While the controller `is_busy`, the first node of an address is recorded later, so that these writes
        do not delay other new Services.
        """
        if not response["known"]:
            return
        entries = {it["address"]: it for it in response["addresses"] if it["mode"] not in _WITHOUT_ANNOUNCER}
        earlier, self._seen = self._seen, {}
        for address, entry in entries.items():
            before, node = earlier.get(address), _node_of(entry)
            self._seen[address] = before if before and before.node == node else Tenure(address, node, now)
        self._settled = {address: it for address, it in self._settled.items() if address in entries}
        lasting = (it for address, it in self._seen.items() if it is earlier.get(address))
        if is_busy:
            lasting = (it for it in lasting if it.address in self._settled)
        moved = [
            it for it in lasting if (old := self._settled.get(it.address)) is None or old.node != it.node
        ]
        faults = {it["node"]: it["why"] for it in response["unfit"]}
        for tenure in islice(moved, CHANGES_MAX):
            entry, before = entries[tenure.address], self._settled.get(tenure.address)
            self._settled[tenure.address] = tenure
            if before and before.node:
                why = self._why_left(before.node, entry, faults)
                self._settled[tenure.address] = tenure._replace(previous=before.node, why=why)
            for name in entry["services"]:
                self._changed(name.partition("/")[::2])

    def add_to_plan(self, service: Service, plan: ServicePlan) -> None:
        """Adds the condition to a Service's plan, unless no node has ever announced its addresses."""
        written = parse_tenures(condition_of(service.item, ANNOUNCED_BY).get("message", ""))
        by_address = {tenure.address: tenure for tenure in written}
        addresses = (
            it.address for it in announcement_entries(service, plan) if it.mode not in _WITHOUT_ANNOUNCER
        )
        tenures = [it for address in addresses if (it := self._continue(by_address.get(address), address))]
        if tenures:
            is_announced = all(tenure.node for tenure in tenures)
            reason = "Moved" if any(tenure.previous for tenure in tenures) else "Elected"
            message = tenures_message(tenures)
            plan.conditions.append(
                Condition(ANNOUNCED_BY, is_announced, reason if is_announced else "NoNode", message)
            )

    def _continue(self, written: Tenure | None, address: str) -> Tenure | None:
        """Returns the tenure that follows the one in a condition, which may be an earlier leader's."""
        current = self._settled.get(address)
        if current is None or (written and written.node == current.node):
            return written
        if written is None:
            return current if current.node else None
        if not written.node:
            return current._replace(previous=written.previous, why=written.why)
        if current.previous:
            return current
        return current._replace(previous=written.node, why=self._why_left(written.node, None, {}))

    def _why_left(self, node: str, entry: Announcement | None, faults: Mapping[str, str]) -> str:
        if entry and entry.get("has_returned"):
            return "it returned to its home node for balance"
        member, item = self._members.get(node), self._nodes.get(("", node), {})
        if item and is_cordoned(item):
            return "that node was cordoned"
        if member is None or member["state"] != "alive":
            return "its daemon stopped responding"
        if entry and entry["reason"] == "NoEndpoints":
            return "no endpoint was ready"
        if node in faults:
            return f"that node {faults[node]}"
        if EXCLUDED in item.get("metadata", {}).get("labels", ()):
            return f"that node has the label {EXCLUDED}"
        if member["seconds_in_state"] < RESTART_S:
            return "its daemon was briefly down"
        return "that node was no longer eligible"


def _node_of(entry: Announcement) -> str:
    return (entry["node"] or entry["owner"] or "") if entry["announced"] else ""
