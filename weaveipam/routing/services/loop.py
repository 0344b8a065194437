"""
The loop that reports this node's state to the daemon, and announces the Service addresses assigned to it.

The report is called the *node profile*, and describes the host's links, address conflicts and probe results.
From the profiles of all nodes, the daemon elects the node that announces each Service address, and responds
with one `Choice` per address. The loop then adds or removes the addresses in the kernel.

Addresses are renewed only just after the daemon has responded. Without its daemon, a node does not learn of
changes, so its addresses must expire and let other nodes take over.

The daemon responds with only the choices that have changed, and only those addresses are reconciled. The
kernel's addresses are read every `WAIT_S`, and when it reports a change that this process has not made.
"""

from __future__ import annotations

import math
import select
import socket
import threading
import time
from collections import ChainMap
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from weaveipam.client.errors import DaemonError, RefusedError, UnreachableError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile, profile_to_document
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.proxy_rules import lacks_rules
from weaveipam.routing.model import Address, Port, Prefix, ServicePorts
from weaveipam.routing.services.address_holder import AddressHolder
from weaveipam.routing.services.addresses import LinkEvents
from weaveipam.routing.services.calico import Detection, detections_in
from weaveipam.routing.services.choice import Choice, Choices, targets_in
from weaveipam.routing.services.handover import Handovers
from weaveipam.routing.services.node_probe import NodeProbes, Target
from weaveipam.routing.services.probe_sockets import open_prober
from weaveipam.system.log import PlainLog

WAIT_S = 10.0
"""The maximum seconds between reports to the daemon. Each response renews the addresses."""
IDLE_S = 30.0
"""The maximum seconds between reports while there are no Service addresses."""
REUSE_S = 4.0
"""Seconds for which a response also serves the timers of probes and announcements, unless it is outdated."""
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
        update_rules: Called when `ports`, `own` or `moved` has changed, to update the firewall rules.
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
        self._reported: NodeProfile | None = None
        """The profile that `_response` is based on."""
        self._reusable_until = -math.inf
        self._polled_version: str | None = None
        """The latest version that the long poll has seen, or None while it fails."""
        self._choices = Choices()
        self._changed: set[Address] = set()
        """The addresses whose latest choices have not been applied yet."""
        self._due_at = 0.0
        self._read_at = -math.inf
        """When the kernel's addresses were last read, or minus infinity if they must be read again."""
        self._all_ports: dict[Address, frozenset[Port]] = {}
        """Like `ports`, but including the host's own addresses."""
        self._wake_reader, self._wake_writer = socket.socketpair()
        """A socket pair that wakes the loop when the daemon's response or the probe results have changed."""
        self._wake_writer.setblocking(False)
        self._nodes = NodeProbes(open_prober, log)
        self._targets: list[Target] = []
        self._targets_changed = threading.Event()
        self._unproxied: tuple[int, ...] = ()
        self.exported: frozenset[Prefix] = frozenset()
        """The prefixes of this node's `remote` (BGP) addresses. Empty unless `export_table` is set."""
        self.ports: ServicePorts | None = None
        """
        The open ports of every Service address that needs a port filter, or None if they are not known yet.

        This includes the addresses on other nodes, so that a failover needs no new firewall rule.
        """
        self.own: frozenset[Address] = frozenset()
        """The host's own addresses."""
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

    def begin_applying(self, ports: ServicePorts, moved: Mapping[Address, Address]) -> None:
        """Forgets the rules that the firewall thread is about to remove, in case their address returns."""
        if ports is not self.applied_ports:
            self.applied_ports = {key: value for key, value in self.applied_ports.items() if key in ports}
        if moved is not self.applied_moved:
            self.applied_moved = {key: value for key, value in self.applied_moved.items() if key in moved}

    @property
    def calico(self) -> list[Detection]:
        """Calico's autodetection settings for this host, as the daemon last reported them."""
        return detections_in(self._response)

    def choices(self) -> dict[Address, Choice]:
        """Returns the latest choice for each Service address. Safe to call from any thread."""
        return dict(self._choices.by_address)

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
        threading.Thread(target=self._check_proxy_rules, name="kube-proxy", daemon=True).start()

    def _poll_daemon(self) -> None:
        """Long-polls the daemon on behalf of the loop, so that the loop can also wait for kernel events."""
        while True:
            version = self._polled_version
            try:
                self._polled_version = self._client.announcements(version, IDLE_S, since=version)["version"]
            except DaemonError:
                self._polled_version = None
                time.sleep(_PAUSE_S)
            else:
                self._wake_loop()

    def _wake_loop(self) -> None:
        with suppress(BlockingIOError):  # the buffer is full, so a wakeup is already pending
            self._wake_writer.send(b"!")

    def _probe_nodes(self) -> None:
        """
        Probes other nodes.

        This runs in its own thread, because each iteration of the loop reads all links, which is too
        expensive to do for every probe.
        """
        while True:
            self._targets_changed.clear()
            probe_results = self._nodes.probe_results
            due_at = self._nodes.reconcile(self._targets, time.monotonic())
            if probe_results != self._nodes.probe_results:
                self._wake_loop()
            self._targets_changed.wait(None if due_at == math.inf else due_at - time.monotonic())

    def _check_proxy_rules(self) -> None:
        """Looks for the rules of a failed kube-proxy, in its own thread because iptables can block."""
        while True:
            versions = (4, 6) if self._response.get("checks_proxy_rules") else ()
            self._unproxied = tuple(filter(lacks_rules, versions))
            time.sleep(WAIT_S)

    def _update_targets(self, holder: AddressHolder) -> None:
        """
        Passes the latest probe targets to the probing thread, if their link is up and has their source.

        The daemon's response can be outdated, and a probe must not claim an address that has moved away.
        """
        links = (link for link in holder.interfaces.links.values() if link.state != "down")
        sources = {(link.name, own.ip) for link in links for own in link.addresses}
        targets = [it for it in targets_in(self._response) if (it.device, it.source) in sources]
        if targets != self._targets:
            self._targets = targets
            self._targets_changed.set()

    def _run(self, holder: AddressHolder, changes: LinkEvents) -> None:
        while True:
            try:
                self._wait(holder, changes)
                self._reconcile(holder, changes)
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
            self._due_at, self._read_at = 0.0, -math.inf

    def _wait(self, holder: AddressHolder, changes: LinkEvents) -> None:
        """Waits for a change in the daemon's response, the probe results or a link, a conflict or a timer."""
        until = min(self._due_at, self._read_due_at)
        sources: list[Any] = [self._wake_reader, changes, *holder.conflict_watch.sockets.values()]
        while ready := select.select(sources, [], [], max(0.0, until - time.monotonic()))[0]:
            is_relevant = self._consume(holder, changes) | holder.listen(time.monotonic())
            if self._wake_reader in ready:
                self._wake_reader.recv(4096)
            if is_relevant or self._wake_reader in ready or time.monotonic() >= until:
                return

    @property
    def _read_due_at(self) -> float:
        return self._read_at + (WAIT_S if self._choices.by_address else IDLE_S)

    def _consume(self, holder: AddressHolder, changes: LinkEvents) -> bool:
        """Consumes the kernel's notifications, and returns whether its state must be read again."""
        if not changes.consume(holder.interfaces.links, holder.assigned.has):
            return False
        self._read_at = -math.inf
        holder.interfaces.forget_routes()
        return True

    def _reconcile(self, holder: AddressHolder, changes: LinkEvents) -> None:
        """Applies the daemon's response to the current node profile."""
        profile = self._read_profile(holder)
        if self._needs_report(profile) and not self._report(profile, holder, changes):
            self._due_at = 0.0
            return
        self._due_at = self._apply_choices(holder) if self._response["known"] else math.inf

    def _needs_report(self, profile: NodeProfile) -> bool:
        is_outdated = profile != self._reported or self._polled_version != self._response["version"]
        return is_outdated or time.monotonic() >= self._reusable_until

    def _report(self, profile: NodeProfile, holder: AddressHolder, changes: LinkEvents) -> bool:
        """Sends the profile, and takes the response. Returns False if the profile has changed meanwhile."""
        self._reported, self._reusable_until = None, time.monotonic() + REUSE_S
        # Formatting all held addresses again would take longer than the rest of the iteration.
        report = profile_to_document(profile._replace(held=frozenset())) | {"held": [*holder.local.values()]}
        response = self._client.report_profile(report, self._choices.since)
        self._changed |= self._choices.update(response)
        self._consume(holder, changes)
        may_differ = time.monotonic() >= self._read_due_at or self._with_probes(profile, holder) != profile
        if may_differ and self._read_profile(holder) != profile:
            return False
        if response["members"] != self._response["members"]:
            holder.repeat_arp(time.monotonic())
        self._response, self._reported = response, profile
        self._update_targets(holder)
        return True

    def _apply_choices(self, holder: AddressHolder) -> float:
        """Applies the choices to the kernel. Returns the time at which to call it again."""
        choices, now, held = self._choices.by_address, time.monotonic(), holder.held()
        moving = (choices[address] for address in {*self._changed, *self.moved} if address in choices)
        if (moved := self._handovers.previous(moving, held, now)) != self.moved:
            self.moved = moved
            self._update_rules()
        if self._update_ports(holder) or self.ports is None:
            self._publish_ports(holder)
        held_back = self._hold_back(holder)
        changed = {*self._changed, *held_back}
        # The port filter of an address that becomes `layer2` ends once the address has left its interface.
        switching = [
            address
            for address in self._changed
            if address in holder.assigned.known.places and address in choices and choices[address].is_layer2
        ]
        due_at = holder.reconcile(ChainMap(held_back, choices), changed, now, self.calico)
        self._changed = {*held_back, *switching}
        return min(due_at, now + _RULES_POLL_S) if held_back else due_at

    def _hold_back(self, holder: AddressHolder) -> dict[Address, Choice]:
        """Returns interim choices for the addresses whose rules the firewall thread has not installed yet."""
        choices, held, interim = self._choices.by_address, holder.held(), {}
        without_filter = _missing(self.ports or {}, self.applied_ports)
        for address in without_filter | _missing(self.moved, self.applied_moved):
            if address not in held:
                interim[address] = choices[address]._replace(here=False, node=None)
            elif address in without_filter and address not in holder.assigned.known.places:
                # The mode is changing from `layer2`, so the responder keeps the address meanwhile.
                interim[address] = choices[address]._replace(is_layer2=True, is_remote=False)
        return interim

    def _update_ports(self, holder: AddressHolder) -> bool:
        """Applies the changed choices to `_all_ports`, and returns whether that has changed anything."""
        has_changed = False
        for address in self._changed:
            choice = self._choices.by_address.get(address)
            ports = choice.ports if choice and holder.is_exposed(choice) else None
            has_changed |= ports != self._all_ports.get(address)
            if ports is None:
                self._all_ports.pop(address, None)
            else:
                self._all_ports[address] = ports
        return has_changed

    def _publish_ports(self, holder: AddressHolder) -> None:
        """Passes the ports to the firewall thread, without those of the host's own addresses."""
        ports = dict(self._all_ports)
        for address in holder.assigned.own:
            ports.pop(address, None)
        if ports != self.ports:
            self.ports = ports
            self._update_rules()

    def _read_profile(self, holder: AddressHolder) -> NodeProfile:
        """Reads the kernel's links and, when due, its addresses. Returns the profile for the daemon."""
        now, had_ipvs = time.monotonic(), holder.interfaces.has_ipvs
        reads_addresses = now >= self._read_due_at
        profile = holder.read_profile(now, reads_addresses=reads_addresses)
        if reads_addresses:
            self._read_at, self._reusable_until = now, -math.inf
            self._update_targets(holder)
        # The host can acquire a Service address as its own while the daemon is down.
        own, self.own = self.own, holder.assigned.own
        if self.ports is not None and self.own != own:
            self._publish_ports(holder)
            self._update_rules()
        if holder.interfaces.has_ipvs != had_ipvs:
            self._changed.update(self._choices.by_address)
        if self._config.export_table is not None and self.exported is not holder.assigned.remote_prefixes():
            before, self.exported = self.exported, holder.assigned.remote_prefixes()
            if self.exported != before:
                self._update_routes()
        return self._with_probes(profile, holder)

    def _with_probes(self, profile: NodeProfile, holder: AddressHolder) -> NodeProfile:
        """Returns the profile with the latest findings of the other threads."""
        probe_results = self._nodes.probe_results
        return profile._replace(
            unproxied=self._unproxied,
            probe_results=probe_results._replace(
                isolated=probe_results.isolated + holder.interfaces.unplugged
            ),
        )


def _missing(wanted: Mapping[Address, object], applied: Mapping[Address, object]) -> set[Address]:
    """Returns the addresses that the firewall thread has not applied yet."""
    return set() if wanted is applied else set(wanted).difference(applied)
