"""
The loop that reports this node's state to the daemon, and announces the Service addresses assigned to it.

The report is called the *node profile*, and describes the host's links, address conflicts and probe results.
From the profiles of all nodes, the daemon elects the node that announces each Service address, and responds
with one `Choice` per address. The loop then adds or removes the addresses in the kernel.

Addresses are renewed only after the daemon has responded. Without its daemon, a node does not learn of
changes, so its addresses must expire and let other nodes take over.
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
from weaveipam.core.protocol.node_profile import NodeProfile, profile_to_document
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
"""The maximum seconds between reports to the daemon. Each response renews the addresses."""
IDLE_S = 30.0
"""The maximum seconds between reports while there are no Service addresses."""
_PAUSE_S = 0.5
"""Seconds to wait before retrying while the daemon is unreachable."""
_REFUSED_S = 2.0
"""Seconds to wait before retrying after the daemon or the kernel has rejected a request."""
_RULES_POLL_S = 0.02
"""Seconds between iterations while an address is waiting for its firewall rules."""


class Announcer:
    """
    Announces this node's Service addresses in separate threads, so that routing never waits for the daemon.

    Args:
        config: The `[routes]` settings.
        client: The client for the local daemon.
        log: Receives changes and failures.
        update_routes: Called when `exported` has changed, so that the routes are reconciled.
        update_rules: Called when `ports` or `moved` has changed, so that the firewall rules are updated.
    """

    def __init__(
        self,
        config: RoutesConfig,
        client: RoutesClient,
        log: PlainLog,
        update_routes: Callable[[], None],
        update_rules: Callable[[], None],
    ) -> None:
        self._config = config
        self._client = client
        self._log = log
        self._update_routes = update_routes
        self._update_rules = update_rules
        self._response: Any = {"version": None, "members": "", "addresses": [], "watched": []}
        self._choices: list[Choice] = []
        self._due_at = 0.0
        self._wake_reader, self._wake_writer = socket.socketpair()
        """A socket pair that wakes the loop when the daemon's response or the probe results have changed."""
        self._wake_writer.setblocking(False)
        self._nodes = NodeProbes(open_prober, log)
        self._targets: list[Target] = []
        self._targets_changed = threading.Event()
        self.exported: frozenset[Prefix] = frozenset()
        """The prefixes of this node's `remote` (BGP) addresses. Empty unless `export_table` is set."""
        self.ports: ServicePorts | None = None
        """
        The open ports of every Service address, or None if they are not known yet.

        This includes the addresses on other nodes, so that a failover needs no new firewall rule.
        """
        self.applied_ports: ServicePorts = {}
        """
        The last `ports` that the firewall thread applied or tried to apply.

        A new address is not added until it appears here, so that it is never reachable without its rules.
        """
        self._handovers = Handovers()
        self.moved: Mapping[Address, Address] = {}
        """The previous node's IP for each address whose open connections must be forwarded to that node."""
        self.applied_moved: Mapping[Address, Address] = {}
        """
        The last `moved` that the firewall thread applied or tried to apply.

        An address that moves here is not added until it appears here, because its open connections would be
        reset.
        """

    def start(self) -> None:
        """
        Starts the threads, which run until the process exits.

        Raises:
            OSError: the process is not allowed to read addresses.
        """
        holder = AddressHolder(self._config, Netlink(), self._log)
        # Set `exported` before the first route reconciliation, which would otherwise delete exported routes.
        self._read_profile(holder)
        arguments = (holder, LinkEvents())
        threading.Thread(target=self._run, args=arguments, name="announcer", daemon=True).start()
        threading.Thread(target=self._poll_daemon, name="announcements", daemon=True).start()
        threading.Thread(target=self._probe_nodes, name="node probes", daemon=True).start()

    def _poll_daemon(self) -> None:
        """Long-polls the daemon on behalf of the loop, so that the loop can also wait for kernel events."""
        version = None
        while True:
            try:
                version = self._client.announcements(version, IDLE_S)["version"]
            except DaemonError:
                version = None
                time.sleep(_PAUSE_S)
            else:
                self._wake_loop()

    def _wake_loop(self) -> None:
        with suppress(BlockingIOError):  # the buffer is full, so a wakeup is already pending
            self._wake_writer.send(b"!")

    def _probe_nodes(self) -> None:
        """
        Probes other nodes.

        This runs in its own thread, because each iteration of the loop reads all addresses, which is too
        expensive to do for every probe.
        """
        while True:
            self._targets_changed.clear()
            probe_results = self._nodes.probe_results
            due_at = self._nodes.reconcile(self._targets, time.monotonic())
            if probe_results != self._nodes.probe_results:
                self._wake_loop()
            self._targets_changed.wait(None if due_at == math.inf else due_at - time.monotonic())

    def _update_targets(self, holder: AddressHolder) -> None:
        """Passes the latest probe targets to the probing thread, except those on links that are down."""
        up = {link.name for link in holder.interfaces.links.values() if link.state != "down"}
        targets = [target for target in targets_in(self._response) if target.device in up]
        if targets != self._targets:
            self._targets = targets
            self._targets_changed.set()

    def _run(self, holder: AddressHolder, changes: LinkEvents) -> None:
        while True:
            try:
                self._wait(holder, changes)
                self._reconcile(holder)
            except UnreachableError:  # the `OwnersWatch` reports this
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
        """Waits for a change in the daemon's response, the probe results or a link, or for a timer."""
        until = min(self._due_at, time.monotonic() + (WAIT_S if self._choices else IDLE_S))
        while ready := select.select(
            [self._wake_reader, changes], [], [], max(0.0, until - time.monotonic())
        )[0]:
            is_relevant = changes.consume(holder.interfaces.links)
            if self._wake_reader in ready:
                self._wake_reader.recv(4096)
            if is_relevant or self._wake_reader in ready:
                holder.interfaces.forget_routes()
                return
            if time.monotonic() >= until:
                return

    def _reconcile(self, holder: AddressHolder) -> None:
        """Reports the node profile to the daemon, and applies its response."""
        profile = self._read_profile(holder)
        response = self._client.report_profile(profile_to_document(profile))
        # If the profile has changed meanwhile, the response is stale.
        if self._read_profile(holder) != profile:
            self._due_at = 0.0
            return
        if response["version"] != self._response["version"]:
            self._choices = choices_in(response)
        if response["members"] != self._response["members"]:
            holder.repeat_arp(time.monotonic())
        self._response = response
        self._update_targets(holder)
        self._due_at = self._apply_choices(holder) if response["known"] else math.inf

    def _apply_choices(self, holder: AddressHolder) -> float:
        """Applies the choices to the kernel. Returns the time at which to call it again."""
        ports = {choice.address: choice.ports for choice in self._choices if choice.ports is not None}
        now, held = time.monotonic(), holder.held()
        if (moved := self._handovers.previous(self._choices, held, now)) != self.moved:
            self.moved = moved
            self._update_rules()
        # Hold back new addresses until the firewall thread has installed their rules.
        without_rules = self._publish_ports(ports, holder).keys() - self.applied_ports.keys()
        held_back = (without_rules | (moved.keys() - self.applied_moved.keys())) - held
        choices = [
            choice._replace(here=False, node=None) if choice.address in held_back else choice
            for choice in self._choices
        ]
        due_at = holder.reconcile(choices, now, detections_in(self._response))
        return min(due_at, now + _RULES_POLL_S) if held_back else due_at

    def _publish_ports(self, ports: ServicePorts, holder: AddressHolder) -> ServicePorts:
        """Passes `ports` to the firewall thread without the host's own addresses, and returns the rest."""
        ports = {address: open_ports for address, open_ports in ports.items() if address not in holder.own}
        if ports != self.ports:
            self.ports = ports
            self._update_rules()
        return ports

    def _read_profile(self, holder: AddressHolder) -> NodeProfile:
        """Reads the kernel's addresses, and returns the node profile to report to the daemon."""
        profile = holder.read_profile(time.monotonic())
        if self.ports:  # the host can acquire a Service address as its own while the daemon is down
            self._publish_ports(self.ports, holder)
        if self._config.export_table is not None and self.exported != holder.remote_prefixes():
            self.exported = holder.remote_prefixes()
            self._update_routes()
        probe_results = self._nodes.probe_results
        return profile._replace(
            probe_results=probe_results._replace(
                isolated=probe_results.isolated + holder.interfaces.unplugged
            )
        )
