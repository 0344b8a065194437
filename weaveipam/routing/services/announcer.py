"""
The state machine that announces this node's Service addresses.

It reports the node's *profile* to the daemon, which elects a node for each address and responds with its
choices. Addresses are renewed only just after such a response. Without its daemon, a node does not learn of
changes, so its addresses must expire and let other nodes take over.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice, Response
from weaveipam.routing.services.draining import Draining
from weaveipam.routing.services.evidence import HostEvidence
from weaveipam.routing.services.filter_watch import FOREIGN
from weaveipam.routing.services.forwarding_support import ForwardingSupport
from weaveipam.routing.services.gratuitous_arp import GratuitousArp
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import (
    NOWHERE,
    Action,
    Channel,
    Connections,
    Export,
    Held,
    Hold,
    HostFacts,
    Listen,
    Place,
    ProbeFilter,
    ReadConnections,
    ReadHost,
    ReadProxyRules,
    TryForwarding,
    Warn,
    is_on_interface,
)
from weaveipam.routing.services.node_probe import NodeProbes
from weaveipam.routing.services.planner import Planner
from weaveipam.routing.services.service_rules import ServiceRules
from weaveipam.routing.services.session import Session

WAIT_S = 10.0
"""The maximum seconds between reports to the daemon. Each response renews the addresses."""
IDLE_S = 30.0
"""The maximum seconds between reports while there are no Service addresses."""
_KERNEL_PAUSE_S = 2.0
"""Seconds before the host is read again after a request has failed."""


class Announcer:
    """
    Takes inputs with `hear` and the `note` methods. Call `step` at `wake_at`.

    At most one report, and one `ReadHost` or `Hold`, is outstanding. Nodes are probed meanwhile.
    """

    def __init__(self, config: RoutesConfig) -> None:
        self._config = config
        self.host = Interfaces(config)
        self.session = Session()
        self.holdings = Holdings()
        self._planner = Planner(config, self.host, self.holdings)
        self._rules = ServiceRules(self.host, self.holdings)
        self._draining = Draining(self.holdings, self.session)
        self._forwarding = ForwardingSupport(self.host)
        self._nodes = NodeProbes(self.host)
        self._evidence = HostEvidence(config, self.host, self._planner, self.session)
        self._arp = GratuitousArp()
        self._kernel = _KernelSchedule()
        self._actions: list[Action] = []
        self._listening = Listen({})
        self._is_exiting = False
        self._reconcile_at = math.inf

    @property
    def wake_at(self) -> float:
        """When `step` is due. Any input can change this."""
        if self._actions:
            return -math.inf
        packets_at = (
            math.inf if self._kernel.reads_before_probes else min(self._nodes.due_at, self._arp.due_at)
        )
        due_at = min(packets_at, self._draining.due_at)
        return due_at if self._kernel.busy_with else min(due_at, self._read_at, self._reconcile_at)

    def note_change(self, *, affects_probes: bool = False) -> None:
        """Notes a foreign change in the kernel. It affects probes if a link loses a MAC or IP address."""
        self._kernel.is_notified = True
        if affects_probes:
            self._kernel.reads_before_probes = 2 if self._kernel.busy_with is ReadHost else 1

    def note_facts(self, facts: HostFacts, now: float) -> None:
        """Takes the result of `ReadHost`."""
        self._kernel.end_read(now)
        before = {(index, link.hardware) for index, link in self.host.links.items()}
        has_changed = self.host.update(facts, now)
        if self.holdings.inherited is None:
            self.holdings.inherit(facts, now)
            self._draining.review(facts.places)
            self._export()
        repairs = self._planner.repairs(facts.places, now, covers_all=has_changed)
        if repairs or (has_changed and self.holdings.places):
            self._hold(Hold(repairs, self.host.links, self.holdings.expires_at - now, is_repair=True))
        if has_changed:
            self._planner.full_pass_at = now
            self._nodes.set_targets(self.session.response.watched)
            self._actions += self._rules.update_own()
            # Routers cache the previous MAC address for hours.
            links = self.host.links.items()
            changed = {link.name for index, link in links if (index, link.hardware) not in before}
            self._arp.repeat_on(changed, now)
        self._actions += self._evidence.investigate(now)
        self.session.expire()
        self._reconcile_at = now

    def note_held(self, request: Hold, result: Held, now: float) -> None:
        """Takes the result of a `Hold`."""
        self._kernel.busy_with = None
        before = {address: self.holdings[address] for address in result.places}
        held = [address for address in result.places if address in self.holdings.texts]
        self.holdings.record(result.places)
        self._draining.add(held, now)
        self._draining.review(result.places)
        if not request.is_repair:
            self._planner.note_errors(result.errors, now)
            for address, places in before.items():
                choice = self.session.choices.get(address)
                self._actions += (_withdrawal(address, it, choice) for it in places - self.holdings[address])
        self._announce(result.places, now)
        self._reconsider(result.places)
        if result.places:
            self._export()

    def note_kernel_error(self, now: float) -> None:
        """Notes that a `ReadHost` or `Hold` has failed as a whole."""
        self._kernel = _KernelSchedule(paused_until=now + _KERNEL_PAUSE_S, is_notified=True)
        self._planner.full_pass_at = now

    def note_response(self, response: Response, now: float) -> None:
        """Takes the result of `SendReport`."""
        if response.members != self.session.response.members:  # another node may have announced them
            self._arp.repeat(self._arp.places, now)
        if response.calico != self.session.response.calico:
            self._planner.full_pass_at = now
        if response.checks_proxy_rules and not self.session.response.checks_proxy_rules:
            self._actions.append(ReadProxyRules())
        self._planner.pending |= self.session.receive(response)
        self._nodes.set_targets(response.watched)
        self._reconcile_at = now

    def note_report_error(self, pause_s: float, now: float) -> None:
        """Notes that `SendReport` has failed, and when to try again."""
        self.session.receive(None)
        self._reconcile_at = now + pause_s

    def note_version(self, version: str | None, now: float) -> None:
        """Takes the version of the daemon's election results from the long poll, or None if that fails."""
        self.session.note_version(version)
        if version is None or self.session.is_outdated:  # a restarted daemon needs a report immediately
            self._reconcile_at = now

    def note_rules(self, serial: int, _now: float) -> None:
        """Notes that the firewall has applied `SetRules`, or has tried to."""
        self._reconsider(self._rules.unblock(serial))

    def note_proxy_rules(self, found: Mapping[int, bool], now: float) -> None:
        """Takes the result of `ReadProxyRules`."""
        if found != self._evidence.proxy_rules:
            self._evidence.proxy_rules = found
            self._reconcile_at = now

    def note_connections(self, request: ReadConnections, result: Connections | None, now: float) -> None:
        """Takes the result of `ReadConnections`, or None if that has failed."""
        before = self._draining.addresses, self._draining.can_read, self._draining.reportable_at
        self._draining.note_connections(request, result, self.host.own, now)
        self._planner.pending |= self._draining.addresses - before[0]  # no Service may have them
        if before != (self._draining.addresses, self._draining.can_read, self._draining.reportable_at):
            self._reconcile_at = now

    def note_forwarding(self, trial: TryForwarding, now: float, *, works: bool) -> None:
        """Takes the result of `TryForwarding`."""
        self._forwarding.note_result(trial, now, works=works)
        self._reconcile_at = now

    def note_filtered(self, probe: ProbeFilter, dropped: Collection[Address], now: float) -> None:
        """Takes the result of a `ProbeFilter` that has proved something."""
        if FOREIGN in probe.addresses:
            self._evidence.sources.note_result(probe, dropped, now)
            return
        if any(address not in self._planner.staying for address in dropped):
            return  # the probed node may have just taken the address
        before = self._evidence.filters.evidence
        if self._evidence.filters.note_result(probe, dropped, now):
            self._arp.repeat_on([probe.device], now)
        if before != self._evidence.filters.evidence:
            self._reconcile_at = now

    def note_exit(self, now: float) -> None:
        """Offers the addresses to other nodes, because they will not outlast this process."""
        self._is_exiting = True
        self._reconcile_at = now

    def hear(self, channel: Channel, address: Address, hardware: str, now: float) -> None:
        """Takes a packet in which the host with the MAC address `hardware` claims an address."""
        if channel.kind != "addresses":
            self._nodes.hear(channel, address)
            return
        is_foreign = hardware not in self.host.hardware
        if is_foreign and self._planner.watch.hear(channel.device, address, hardware, now):
            self._reconcile_at = now

    def step(self, now: float) -> list[Action]:
        """Returns the actions that are due, in the order in which to start them."""
        kernel = self._kernel
        self._actions += self._draining.step(now)
        if not kernel.reads_before_probes:
            self._send_packets(now)
        if not kernel.busy_with and now >= self._read_at and not kernel.has_new_facts:
            probed = {channel.device for channel in self._nodes.channels}
            self._actions.append(ReadHost(kernel.is_notified or now >= self.host.routes_due_at, probed))
            kernel.busy_with = ReadHost
            kernel.is_notified = False
        elif not kernel.busy_with and (now >= self._reconcile_at or kernel.has_new_facts):
            kernel.has_new_facts = False
            self._reconcile_at = self._reconcile(now)
        listening = Listen(dict.fromkeys(self._nodes.channels) | self._planner.watch.channels)
        if listening != self._listening:
            self._listening = listening
            self._actions.insert(0, listening)
        actions, self._actions = self._actions, []
        return actions

    def profile(self) -> NodeProfile:
        """Returns what the daemon needs to know about this node."""
        return NodeProfile(
            tuple(self.host.links.values()),
            self.host.gateways,
            dict(self._planner.claims.conflicts),
            {address: why for address, (_, why) in self._planner.failures.items()},
            self._config.ignore_exclude_label,
            self._config.remote_needs_endpoints,
            is_ready=not self._is_exiting,
            is_holding=bool(self.holdings.texts) and not self._is_exiting,
            responds_in_process=not self.host.facts.support.responds,
            probe_results=self._nodes.results,
            local=self._nodes.local._replace(
                held=frozenset(self.holdings.texts),
                draining=self._draining.addresses,
                isolated=self._nodes.local.isolated + self.host.interrupted,
                evidence=self._evidence.faults,
                observed=self._evidence.observed,
            ),
            bond_ports=self.host.bond_ports,
            can_forward=self._draining.can_read
            and self._forwarding.is_confirmed
            and self._evidence.sources.passes,
        )

    @property
    def _read_at(self) -> float:
        if self._kernel.is_notified:
            return self._kernel.paused_until
        periodic_at = self._kernel.read_at + (WAIT_S if self.session.choices else IDLE_S)
        expires_at = self.holdings.expires_at if self.holdings.places else math.inf
        return max(self._kernel.paused_until, min(periodic_at, expires_at, self.host.due_at))

    def _send_packets(self, now: float) -> None:
        if now >= self._nodes.due_at:
            results, local = self._nodes.results, self._nodes.local
            self._actions += self._nodes.step(now)
            if (results, local) != (self._nodes.results, self._nodes.local):
                self._reconcile_at = now
            if {*self._nodes.results.quiet}.difference(results.quiet):
                self._kernel.read_at = -math.inf  # the cause may be an unreported loss of carrier
            if local.has_lost_gateway and not self._nodes.local.has_lost_gateway:  # it may have missed a move
                self._arp.repeat(self._arp.places, now)
        for announcement in self._arp.take_due(now):
            if self._config.gratuitous and self.host.can_send(announcement.device):
                self._actions.append(announcement)

    def _reconcile(self, now: float) -> float:
        """Sends a report, or else applies the daemon's choices. Returns when to do that again."""
        session = self.session
        if session.is_waiting or now < self._kernel.paused_until:
            return math.inf
        if now < self._draining.reportable_at:
            return self._draining.reportable_at
        profile = self.profile()
        if not session.use_response(profile, now):
            self._actions.append(session.report(profile, self.holdings.texts.values(), now))
            return math.inf
        due_at = self._apply_choices(now) if session.response.known else math.inf
        return now if session.is_outdated or profile != self.profile() else due_at

    def _apply_choices(self, now: float) -> float:
        choices, holdings = self.session.choices, self.holdings
        scope = self._planner.take_scope(choices, now)
        self._actions += self._rules.update(scope, choices)
        self._actions += self._forwarding.step((choices[it] for it in scope if it in choices), now)
        self._draining.review(scope)
        plan = self._planner.plan(scope, self.session, self._rules.blocked, now)
        self._actions += [*plan.probes, Warn(plan.warnings)]
        self._announce((address for address in scope if address not in plan.changes), now)
        self._arp.repeat(plan.reannounce, now)
        if (renews := holdings.renew(now)) or plan.changes:
            proxied = [
                it
                for it in plan.changes
                if it in choices and it in holdings.texts and is_on_interface(holdings[it])
            ]
            self._hold(
                Hold(plan.changes, self.host.links, holdings.expires_at - now, renews, proxied=proxied)
            )
        return plan.due_at

    def _hold(self, request: Hold) -> None:
        self._kernel.busy_with = Hold
        self._actions.append(request._replace(macvlans=self.host.macvlans))

    def _reconsider(self, addresses: Collection[Address]) -> None:
        if addresses:
            self._planner.pending.update(addresses)
            self._reconcile_at = -math.inf

    def _announce(self, addresses: Iterable[Address], now: float) -> None:
        """Tells the neighbours about those of the addresses that stay here, and have a new place."""
        for address in addresses:
            choice = self._planner.staying.get(address)
            places = self.host.facing_segment(self.holdings[address]) if choice else NOWHERE
            if self._arp.update(address, places, now) and choice:
                for _, device, length in sorted(places):
                    fields = {"address": f"{address}/{length}", "device": device, "services": choice.services}
                    self._actions.append(Report.info("address-announced", **fields))

    def _export(self) -> None:
        if self._config.export_table is not None:
            self._actions.append(Export(frozenset(self.holdings.remote.values())))


@dataclass(slots=True)
class _KernelSchedule:
    """How far the announcer's knowledge of the kernel can be trusted."""

    read_at: float = -math.inf
    paused_until: float = -math.inf
    busy_with: type[ReadHost | Hold] | None = None
    """The kind of the outstanding request."""
    is_notified: bool = False
    """Whether the kernel has reported a change since the last read began."""
    reads_before_probes: int = 0
    """The reads for which probes wait, so that they do not carry an address that the host has lost."""
    has_new_facts: bool = False
    """Whether to reconcile before the next read, so that constant changes cannot prevent renewals."""

    def end_read(self, now: float) -> None:
        self.read_at = now
        self.busy_with = None
        self.reads_before_probes = max(0, self.reads_before_probes - 1)
        self.has_new_facts = True


def _withdrawal(address: Address, place: Place, choice: Choice | None) -> Report:
    why = "no Service has it" if choice is None else choice.why
    if choice is not None and (choice.node or choice.here):
        why = f"it moves to {'another interface, prefix or mode' if choice.here else choice.node}"
    return Report.info("address-withdrawn", address=f"{address}/{place.length}", why=why)
