"""
Runs the announcer, and performs its actions.

One thread owns the announcer and its sockets. Whatever can block, which is the daemon, netlink and iptables,
runs in other threads, and queues its result for that thread.
"""

from __future__ import annotations

import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import HANDOVER_S, Link
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.firewall.reconciler import try_forwarding
from weaveipam.routing.kernel.iptables import PROGRAMS, IptablesError, rules_generation
from weaveipam.routing.kernel.proxy_rules import has_rules
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.services import messages
from weaveipam.routing.services.announcer import IDLE_S, Announcer
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.choice import Choice, parse_response
from weaveipam.routing.services.driver.connections import read_connections
from weaveipam.routing.services.driver.filter_probe import find_filtered
from weaveipam.routing.services.driver.host import ServiceHost
from weaveipam.routing.services.driver.sockets import Sockets
from weaveipam.routing.services.node_probe import Target
from weaveipam.system.log import PlainLog

_PAUSE_S = 0.5
"""Seconds to wait before retrying while the daemon is unreachable."""
_REFUSED_S = 2.0
"""Seconds to wait before retrying after the daemon has rejected a request."""


class AnnouncerLoop:
    """
    The driver of the announcer. Any thread may use its public attributes and methods.

    It calls `update_routes` when `exported` has changed, and `update_rules` when `rules` has.
    """

    def __init__(
        self,
        config: RoutesConfig,
        log: PlainLog,
        update_routes: Callable[[], None],
        update_rules: Callable[[], None],
    ) -> None:
        self._client = RoutesClient(config.socket)
        self._log = log
        self._update_routes = update_routes
        self._update_rules = update_rules
        self._announcer = Announcer(config)
        self._sockets = Sockets(log)
        self._inputs: deque[Callable[[float], None]] = deque()
        self._wakeup = os.eventfd(0)
        self._proxy_check = threading.Lock()
        self._proxy_generation: int | None = None
        self.exported: frozenset[Prefix] = frozenset()
        self.rules = messages.SetRules()

    @property
    def calico(self) -> Sequence[Detection]:
        """Calico's autodetection settings for this host, as the daemon last reported them."""
        return self._announcer.session.response.calico

    def choices(self) -> dict[Address, Choice]:
        """Returns the latest choice for each Service address."""
        return dict(self._announcer.session.choices)

    def held(self) -> dict[Address, messages.Places]:
        """Returns the places of the addresses that this host holds."""
        return dict(self._announcer.holdings.places)

    def links(self) -> dict[str, Link]:
        """Returns the host's links, by name."""
        return {link.name: link for link in self._announcer.host.links.values()}

    def watched(self) -> list[Target]:
        """Returns the links of other nodes that this host monitors."""
        return [target for target in self._announcer.session.response.watched if target.is_needed]

    def hand_over(self, host: ServiceHost) -> None:
        """Waits a few seconds for other nodes to take the addresses that end with this process."""
        if self._announcer.host.facts.support.responds or not host.responder.places:
            return
        self._post(self._announcer.note_exit)
        until = time.monotonic() + HANDOVER_S
        while host.responder.places and time.monotonic() < until:
            time.sleep(0.05)

    def note_rules(self, rules: messages.SetRules) -> None:
        """Notes that the firewall has applied these `rules`, or has tried to."""
        self._post(partial(self._announcer.note_rules, rules.serial))

    def start(self, host: ServiceHost) -> None:
        """Starts the threads, which run until the process exits. Raises OSError if netlink fails."""
        # Set `exported` before the first route reconciliation, which would otherwise delete exported routes.
        self._announcer.note_facts(host.read(messages.ReadHost(reads_routes=True)), time.monotonic())
        self._step(host)
        _spawn(self._run, host)
        _spawn(self._poll_daemon)

    def _run(self, host: ServiceHost) -> None:
        while True:
            wait_s = min(max(0.0, self._announcer.wake_at - time.monotonic()), IDLE_S)
            sources: list[Any] = [self._wakeup, host.events, *self._sockets.urgent]
            if self._wakeup in select.select(sources, [], [], wait_s)[0]:
                os.eventfd_read(self._wakeup)
            host.forward_changes(self._announcer)
            self._step(host)

    def _step(self, host: ServiceHost) -> None:
        while self._inputs:
            self._inputs.popleft()(time.monotonic())
        now = time.monotonic()
        for packet in self._sockets.receive():
            self._announcer.hear(*packet, now)
        for action in self._announcer.step(now):
            self._perform(action, host)

    def _perform(self, action: messages.Action, host: ServiceHost) -> None:
        match action:
            case messages.Listen() | messages.Probe() | messages.Announce():
                self._sockets.perform(action)
            case messages.ReadHost() | messages.Hold():
                _spawn(self._ask_kernel, host, action)
            case messages.SendReport():
                _spawn(self._report, action)
            case messages.SetRules():
                self.rules = action
                self._update_rules()
            case messages.Export(prefixes) if prefixes != self.exported:
                self.exported = prefixes
                self._update_routes()
            case messages.Warn(problems):
                self._log.update_all("address", {str(problem): problem for problem in problems})
            case Report():
                self._log(action)
            case _:
                self._investigate(action)

    def _investigate(self, action: messages.Action) -> None:
        match action:
            case messages.ReadProxyRules() if self._proxy_check.acquire(blocking=False):
                _spawn(self._read_proxy_rules)
            case messages.ReadConnections():
                _spawn(self._read_connections, action)
            case messages.TryForwarding():
                _spawn(self._try_forwarding, action)
            case messages.ProbeFilter():
                _spawn(self._probe_filter, action)

    def _post(self, note: Callable[[float], None]) -> None:
        """Lets the announcer's thread call a function with the current time."""
        self._inputs.append(note)
        os.eventfd_write(self._wakeup, 1)

    def _ask_kernel(self, host: ServiceHost, request: messages.ReadHost | messages.Hold) -> None:
        report = None
        note: Callable[[float], None] = self._announcer.note_kernel_error
        try:
            if isinstance(request, messages.Hold):
                note = partial(self._announcer.note_held, request, host.hold(request))
            else:
                note = partial(self._note_facts, host.read(request))
        except OSError as error:
            why = f"the kernel refuses the addresses of Services: {error.strerror or error}"
            report = LoggedProblem("kernel-refused", why, level=Level.ERROR)
        self._log.update("announcer", report)
        self._post(note)

    def _note_facts(self, facts: messages.HostFacts, now: float) -> None:
        self._sockets.bind()
        self._announcer.note_facts(facts, now)

    def _report(self, request: messages.SendReport) -> None:
        try:
            self._post(
                partial(self._announcer.note_response, parse_response(self._client.report_profile(*request)))
            )
        except DaemonError as error:  # the `OwnersWatch` reports this
            pause_s = _REFUSED_S if isinstance(error, RefusedError) else _PAUSE_S
            self._post(partial(self._announcer.note_report_error, pause_s))

    def _read_proxy_rules(self) -> None:
        generation = rules_generation()
        if generation is None or generation != self._proxy_generation:
            found = {version: has for version in PROGRAMS if (has := has_rules(version)) is not None}
            self._proxy_generation = generation if found.keys() == PROGRAMS.keys() else None
            self._post(partial(self._announcer.note_proxy_rules, found))
        self._proxy_check.release()

    def _read_connections(self, request: messages.ReadConnections) -> None:
        result, report = None, None
        try:
            result = read_connections(request)
        except OSError as error:
            report = Report.warning("forwarding-unavailable", why=f"cannot read conntrack: {error}")
        if result and not result.is_supported and request.addresses:
            why = "the kernel needs the module nf_conntrack_netlink"
            report = Report.warning("forwarding-unavailable", why=why)
        self._log.update("connections", report)
        self._post(partial(self._announcer.note_connections, request, result))

    def _try_forwarding(self, trial: messages.TryForwarding) -> None:
        report = None
        try:
            try_forwarding(trial.version)
        except (OSError, IptablesError) as error:
            why = f"the kernel needs the modules xt_TEE and xt_hl. The error was: {error}"
            report = Report.warning("forwarding-unavailable", why=why)
        self._log.update(f"forwarding{trial.version}", report)
        self._post(partial(self._announcer.note_forwarding, trial, works=report is None))

    def _probe_filter(self, probe: messages.ProbeFilter) -> None:
        if (dropped := find_filtered(probe)) is not None:
            self._post(partial(self._announcer.note_filtered, probe, dropped))

    def _poll_daemon(self) -> None:
        version = None
        while True:
            try:
                version = self._client.announcements(version, IDLE_S, since=version)["version"]
            except DaemonError:
                version = None
            self._post(partial(self._announcer.note_version, version))
            if version is None:
                time.sleep(_PAUSE_S)


def _spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()
