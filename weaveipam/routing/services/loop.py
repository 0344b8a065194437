"""
The loop that announces the addresses of Services, as the daemon says in answer to this host's report.

It renews addresses only after an answer of the daemon. Without its daemon, a node does not learn of changes,
so its addresses must end. Then other nodes take them.
"""

from __future__ import annotations

import math
import select
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from weaveipam.client.errors import DaemonError, RefusedError, UnreachableError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile, document_of
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.chains import ServicePorts
from weaveipam.routing.kernel_events import LinkEvents
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import Netlink
from weaveipam.routing.services.address_holder import AddressHolder
from weaveipam.routing.services.calico import detections_in
from weaveipam.routing.services.choice import Choice, choices_in, targets_in
from weaveipam.routing.services.handover import Handovers
from weaveipam.routing.services.node_probe import NodeProbes, Target
from weaveipam.routing.services.probe_sockets import open_prober
from weaveipam.system.log import PlainLog

WAIT_S = 10.0
"""Most seconds between two reports. The answer to each renews the addresses."""
IDLE_S = 30.0
"""The same while there are no Services."""
_PAUSE_S = 0.5
"""Seconds to wait while the daemon is away."""
_REFUSED_S = 2.0
"""The same after a refusal."""
_RULES_S = 0.02
"""Seconds between two reads while an address waits for its rules."""


class Announcer:
    """Keeps the addresses in a thread of its own, because routes must not wait for the daemon."""

    def __init__(
        self,
        config: RoutesConfig,
        client: RoutesClient,
        log: PlainLog,
        wake: Callable[[], None],
        rule: Callable[[], None],
    ) -> None:
        """Its thread calls `wake` when `exported` changes, and `rule` for `ports` and `moved`."""
        self._config = config
        self._client = client
        self._log = log
        self._wake = wake
        self._rule = rule
        self._answer: Any = {"version": None, "members": "", "addresses": [], "watched": []}
        self._choices: list[Choice] = []
        self._due_at = 0.0
        self._bell, self._wires = socket.socketpair()
        """The second is written to when the daemon's answer or the findings of the probes have changed."""
        self._wires.setblocking(False)
        self._nodes = NodeProbes(open_prober, log)
        self._watched: list[Target] = []
        self._watched_anew = threading.Event()
        self.exported: frozenset[Prefix] = frozenset()
        """The networks of this node's remote addresses, if there is an `export_table`."""
        self.ports: ServicePorts | None = None
        """The ports of all nodes' addresses, so that a failover needs no new rule. None: not known yet."""
        self.ruled: ServicePorts = {}
        """Set this to `ports` when their rules were set, or attempted. A new address waits for it."""
        self._moves = Handovers()
        self.moved: Mapping[Address, Address] = {}
        """As `Handovers.previous`."""
        self.passed: Mapping[Address, Address] = {}
        """The same for `moved` as `ruled` for `ports`."""

    def start(self) -> None:
        """
        Starts the threads, which run until the process ends.

        Raises:
            OSError: the kernel does not let this process read addresses.
        """
        holder = AddressHolder(self._config, Netlink(), self._log)
        self._look(holder)  # before the first comparison of routes, so that exported ones stay
        arguments = (holder, LinkEvents())
        threading.Thread(target=self._keep_on, args=arguments, name="announcer", daemon=True).start()
        threading.Thread(target=self._listen, name="announcements", daemon=True).start()
        threading.Thread(target=self._watch, name="node probes", daemon=True).start()

    def _listen(self) -> None:
        """Waits for other answers of the daemon, so that the loop can wait for the kernel too."""
        version = None
        while True:
            try:
                version = self._client.announcements(version, IDLE_S)["version"]
            except DaemonError:
                version = None
                time.sleep(_PAUSE_S)
            else:
                self._ring()

    def _ring(self) -> None:
        with suppress(BlockingIOError):  # the loop has enough to read
            self._wires.send(b"!")

    def _watch(self) -> None:
        """Probes other nodes. A turn of the loop reads all addresses, which is too much for each probe."""
        while True:
            self._watched_anew.clear()
            probe_results = self._nodes.probe_results
            due_at = self._nodes.keep(self._watched, time.monotonic())
            if probe_results != self._nodes.probe_results:
                self._ring()
            self._watched_anew.wait(None if due_at == math.inf else due_at - time.monotonic())

    def _note_watched(self, holder: AddressHolder) -> None:
        """Tells `_watch` of the nodes in the last answer, and of this host's links."""
        up = {link.name for link in holder.interfaces.links.values() if link.state != "down"}
        watched = [target for target in targets_in(self._answer) if target.device in up]
        if watched != self._watched:
            self._watched = watched
            self._watched_anew.set()

    def _keep_on(self, holder: AddressHolder, changes: LinkEvents) -> None:
        while True:
            try:
                self._wait(holder, changes)
                self._turn(holder)
            except UnreachableError:  # the thread for routes reports it
                time.sleep(_PAUSE_S)
            except RefusedError:  # the daemon is overloaded, or not ready
                time.sleep(_REFUSED_S)
            except OSError as error:
                why = f"the kernel refuses the addresses of Services: {error.strerror or error}"
                self._log.update("announcer", Report.error("kernel-refused", why=why))
                time.sleep(_REFUSED_S)
            else:
                self._log.update("announcer", None)
                continue
            self._due_at = 0.0

    def _wait(self, holder: AddressHolder, changes: LinkEvents) -> None:
        """Waits until the answer or an interface has changed, or for the next deadline."""
        until = min(self._due_at, time.monotonic() + (WAIT_S if self._choices else IDLE_S))
        while ready := select.select([self._bell, changes], [], [], max(0.0, until - time.monotonic()))[0]:
            is_relevant = changes.take(holder.interfaces.links)
            if self._bell in ready:
                self._bell.recv(4096)
            if is_relevant or self._bell in ready:
                holder.interfaces.forget_routes()
                return
            if time.monotonic() >= until:
                return

    def _turn(self, holder: AddressHolder) -> None:
        """Reports to the daemon, and acts on its answer."""
        report = self._look(holder)
        response = self._client.report_profile(document_of(report))
        if self._look(holder) != report:  # the answer is for other interfaces
            self._due_at = 0.0
            return
        if response["version"] != self._answer["version"]:
            self._choices = choices_in(response)
        if response["members"] != self._answer["members"]:
            holder.repeat_arp(time.monotonic())
        self._answer = response
        self._note_watched(holder)
        self._due_at = self._keep(holder) if response["known"] else math.inf

    def _keep(self, holder: AddressHolder) -> float:
        """Adds and removes addresses. Returns when it must be called again."""
        ports = {choice.address: choice.ports for choice in self._choices if choice.ports is not None}
        now, held = time.monotonic(), holder.held()
        if (moved := self._moves.previous(self._choices, held, now)) != self.moved:
            self.moved = moved
            self._rule()
        unruled = self._publish(ports, holder).keys() - self.ruled.keys()
        early = (unruled | (moved.keys() - self.passed.keys())) - held
        choices = [
            choice._replace(here=False, node=None) if choice.address in early else choice
            for choice in self._choices
        ]
        due_at = holder.keep(choices, now, detections_in(self._answer))
        return min(due_at, now + _RULES_S) if early else due_at

    def _publish(self, ports: ServicePorts, holder: AddressHolder) -> ServicePorts:
        """Sets `ports` to these, without the host's own addresses, and returns it."""
        ports = {address: some for address, some in ports.items() if address not in holder.own}
        if ports != self.ports:
            self.ports = ports
            self._rule()
        return ports

    def _look(self, holder: AddressHolder) -> NodeProfile:
        """Reads the kernel's addresses. Returns the report for the daemon."""
        report = holder.look(time.monotonic())
        if self.ports:  # the host can get such an address while the daemon is down
            self._publish(self.ports, holder)
        if self._config.export_table is not None and self.exported != holder.remote_prefixes():
            self.exported = holder.remote_prefixes()
            self._wake()
        probe_results = self._nodes.probe_results
        return report._replace(
            probe_results=probe_results._replace(
                isolated=probe_results.isolated + holder.interfaces.unplugged
            )
        )
