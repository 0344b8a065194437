"""
Holds the state that the Service election needs between runs, and applies the `timeouts`.

`election` decides which node announces each Service address, but knows nothing about time. This module
decides when a node counts as down, and prepares the election's input. It performs no I/O and reads no clock,
so the same inputs at the same times give the same outcomes.

Each step takes the changes to the Services and the members, and the latest report. It updates the result of
the election, and returns this node's profile. Only a change to a node itself costs time for each member.

- A *report* comes from the local `weaveipam routes` process, which adds the addresses to the host. It
  describes the node's interfaces, its probe results and the addresses that it holds.
- A *profile* is a report as the daemon publishes it to the other members, through gossip.
- A *term* is a counter that decides which of two nodes keeps an address (see `terms`).
- A node is *deaf* if it has stopped receiving IP packets (see `presence`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.client.responses import Announcement, CalicoDetection
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.fitness import (
    ADDRESS_FILTERED,
    API,
    EBPF_DEVICES,
    IPVS,
    KUBE_PROXY,
    PROXY_RULES,
    Fault,
)
from weaveipam.core.protocol.messages.profiles import CONTENT_BYTES_MAX
from weaveipam.core.protocol.node_profile import Address, NodeProfile, decode_profile, encode_profile
from weaveipam.core.protocol.requests.status import MemberList, ServicePools
from weaveipam.daemon.kubernetes.services.announcement_table import AnnouncementTable, Summary
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.forwarding import Forwarded
from weaveipam.daemon.kubernetes.services.homes import HomeMoves
from weaveipam.daemon.kubernetes.services.layout import Layout, canonical, layouts_of
from weaveipam.daemon.kubernetes.services.link_health import LinkHealth
from weaveipam.daemon.kubernetes.services.members import Members
from weaveipam.daemon.kubernetes.services.model import Advertising, AnnouncedService
from weaveipam.daemon.kubernetes.services.prerequisites import find_losses, remember
from weaveipam.daemon.kubernetes.services.presence import ClusterView, DaemonPod, with_relevant_conflicts
from weaveipam.daemon.kubernetes.services.proxy_health import ProxyStatus, proxy_in_use
from weaveipam.daemon.kubernetes.services.results import ElectionResults
from weaveipam.daemon.kubernetes.services.terms import BASE, advance_terms
from weaveipam.daemon.kubernetes.services.timeouts import ElectionTimeouts
from weaveipam.daemon.kubernetes.services.verdict import Evidence, OwnVerdict
from weaveipam.daemon.kubernetes.services.watchers import WatchedLink


class Inputs(NamedTuple):
    """Everything that the election depends on, apart from the time."""

    services: Mapping[str, AnnouncedService | None] | None
    """The Services that have changed since the last step, with None if deleted. None until they are read."""
    members: MemberList | None
    """The members, or their changes since the last step. None if this daemon belongs to no cluster."""
    pools: ServicePools = ServicePools((), ())
    report: NodeProfile | None = None
    """The latest report from `weaveipam routes`, or None if there has been none."""
    reported_at: float = -math.inf
    is_ready: bool = True
    """Whether this daemon's pod is ready."""
    node_addresses: Sequence[str] = ()
    """The addresses that the kubelet reports for this node."""
    is_enabled: bool = True
    """False if the daemon lacks permission to read Services, and has none cached."""
    last_error: str = ""
    """Why the daemon cannot read Services, or "" if it can."""
    is_cordoned: bool = False
    servers: Sequence[str] = ()
    """The addresses of the API server."""
    calico: Sequence[CalicoDetection] = ()
    proxies: Sequence[ProxyStatus] = ()
    is_watching: bool = True
    """Whether the daemon receives the changes to Services."""
    bgp_faults: Sequence[Fault] = ()
    """Which of its `bgp` addresses this node does not advertise over a working session."""


class Outcome(NamedTuple):
    """The result of one step, which later steps do not change."""

    profile: bytes | None
    """The profile that the daemon must publish, or None to keep the current one."""
    wake_at: float
    """When the outcome may change even if the inputs do not."""
    findings: Sequence[Problem] = ()
    """The faults that keep this node from serving addresses."""
    outages: Sequence[Announcement] | None = None
    """The addresses that no node serves, or None if that is unknown."""
    addresses: Mapping[str, Sequence[AnnouncedService] | None] = {}
    """`ElectionResults.services_on_interface` for each address that may have changed in this step."""
    advertising: Advertising | None = None
    """None while the inputs are incomplete or outdated, so that routes must stay as they are."""
    unknown: Sequence[Announcement] = ()
    """The addresses that only nodes without a running daemon may advertise."""


class _View(NamedTuple):
    """What the election needs to know about the cluster, apart from the profiles."""

    hosts: Mapping[str, str]
    live: frozenset[str]
    stalled: frozenset[str]
    abandoned: frozenset[str]
    is_discovering: bool
    """Whether this daemon is still waiting for the profiles of other nodes."""
    has_services: bool
    """Whether the Services have been read."""
    rules: PoolRules
    servers: Sequence[str]
    node_addresses: Sequence[str]
    gateways: Sequence[Address]
    stored_hops: Mapping[str, str]


class ElectionStateMachine:
    """
    The election state of one daemon.

    Args:
        name: The name of the daemon.
        hosts: The address of each member with a profile, from the stored `Snapshot`.
        now: The time at which the daemon starts.
        prerequisites: The last value of that attribute in the previous process.
        forwarded: The last value of that attribute, from the stored `Snapshot`.
    """

    def __init__(
        self,
        name: str,
        hosts: Mapping[str, str],
        now: float,
        prerequisites: Mapping[str, bool] | None = None,
        forwarded: Forwarded | None = None,
    ) -> None:
        self._name = name
        self.hosts = hosts
        """The address of each member with a profile. The stored value stays until the members are known."""
        self.table = AnnouncementTable(Summary(name, known=False))
        """The result of the latest step."""
        self.results = ElectionResults(name)
        self.prerequisites = prerequisites or {}
        """Whether the host still has each prerequisite that it has ever had."""
        self.forwarded = forwarded or Forwarded()
        """This node's place in the chains of forwarding."""
        self._stored_hops = self.forwarded.hops
        self._links = LinkHealth()
        self._verdict = OwnVerdict(name)
        self._proxy = ProxyStatus()
        self._watched: Sequence[WatchedLink] = ()
        """The links of other hosts that this node probes, as of the latest step."""
        self._members = Members()
        self._timers = ElectionTimeouts(now)
        self._profiles_when_deaf: Mapping[str, bytes] = {}
        """The other members' profiles when this node's pings began to fail. Empty once one has changed."""
        self._pings_fail = False
        self._view: _View | None = None
        """The view that `results.election` is based on."""
        self._layouts: Mapping[str, Layout] = {}
        self._rules: tuple[object, PoolRules] = None, PoolRules()
        """The pools and announcers of the latest step, and their rules."""
        self._own: NodeProfile | None = None
        """This node's profile as the election uses it. While it is None, the published profile applies."""
        self._encoded: tuple[object, bytes] = None, b""
        """What this node's profile was last encoded from, and the result."""
        self._held: frozenset[Address] = frozenset()
        self._terms: Mapping[str, int] | None = None
        """The term of each address in `_held`. None until `weaveipam routes` has reported."""
        self._term_inputs: object = None
        """What `_terms` was computed from. None if another member's profile has changed since."""
        self._moves = HomeMoves()
        self._homes_from: NodeElection | None = None
        """The election from which `_moves` has the homes of this node's addresses."""
        self._unchecked: Sequence[str] = ()
        """The addresses that have changed since then."""

    def step(self, inputs: Inputs, now: float) -> Outcome:
        """Runs the election. Call it when the inputs change, and at the `wake_at` of the last outcome."""
        members, timers = self._members, self._timers
        changed = members.update(inputs.members or MemberList(()), now)
        self.results.update_services(inputs.services or {})
        # Members publish their profiles only once they may watch Services, so the discovery starts then.
        timers.note_members(len(members.hosts) if inputs.is_enabled else 0, now)
        timers.note_readiness(now, is_ready=inputs.is_ready)
        timers.note_watch(now, is_watching=inputs.is_watching)
        timers.note_report(inputs.reported_at)
        own = self._own_profile(inputs, now) if inputs.is_enabled else None
        view = self._view_of(inputs, own, now)
        self._update_election(view, changed)
        own = self._judge(own, inputs, now)
        self._plan_moves(now)
        profile = self._update_own(own, view.rules, inputs)
        self._update_election(view, [self._name])
        self._unchecked = stale = [*self.results.stale]
        self._update_table(inputs, own, now)
        timers.note_result(self.table.version, now)
        if own is None and inputs.is_enabled:
            profile = _interim_profile(members.published or b"", is_ready=inputs.is_ready)
        return Outcome(
            None if members.published in (None, profile) else profile,
            self._wake_at(now),
            tuple(self._verdict.findings(self.results.is_affected_by)),
            self.table.outages(),
            {address: self.results.services_on_interface(address) for address in stale},
            self._advertising(inputs, own),
            [choice.document() for _, choice in sorted(self.results.unknown.items())],
        )

    def _advertising(self, inputs: Inputs, own: NodeProfile | None) -> Advertising | None:
        if not inputs.is_enabled:
            return Advertising()
        is_informed = inputs.is_watching and inputs.members and inputs.pools.labels
        if not (own and is_informed and self.table.is_known):
            return None
        pools = tuple(pool for pool in inputs.pools.pools if pool.services == "bgp")
        return Advertising(frozenset(self.results.advertised), pools, dict(inputs.pools.labels))

    def acknowledge(self, now: float) -> bool:
        """
        Notes that `weaveipam routes` has repeated the report of the latest step, and gets the `table`.

        Returns False, and notes nothing, if the report needs a step instead.
        """
        return bool(self.results.services) and self._timers.accept_repeated_report(self.table.version, now)

    def _judge(self, own: NodeProfile | None, inputs: Inputs, now: float) -> NodeProfile | None:
        """Collects the evidence of all detectors, and returns this node's profile with the verdict."""
        if own is None:
            self._verdict.update((), now)
            return None
        presence = self.results.election.presence
        if self._own is None:  # the detectors need time to find the faults of the previous process again
            self._verdict.hold_down(presence.own.faults or (), now)
        own = self._links.apply(own, self._watched, presence, now)
        self._proxy = proxy = proxy_in_use(inputs.proxies, presence.elsewhere)
        self.prerequisites = remember(self.prerequisites, own.local.observed)
        known = {**self.prerequisites, API: now < self._timers.watching_until, proxy.name: proxy.is_healthy}
        if proxy.name != KUBE_PROXY:
            known = {name: has for name, has in known.items() if name not in PROXY_RULES.values()}
        expected = {name for name in known if name in presence.elsewhere}
        # An eBPF proxy can serve kube-proxy's health port after it has replaced kube-proxy.
        if proxy.is_healthy and EBPF_DEVICES.isdisjoint(link.name for link in own.links):
            expected.update(PROXY_RULES.values())
        # A node ignores ARP from an address that it has itself, and with IPVS, it has all of them.
        ignored = ADDRESS_FILTERED if IPVS in presence.elsewhere else None
        evidence = [
            *(Evidence(fault) for fault in own.local.evidence if fault.kind != ignored),
            *map(Evidence, inputs.bgp_faults),
            *self._links.evidence(now),
            *find_losses(known, expected),
        ]
        if proxy.is_failing:
            broken = self.results.addresses_to_give_up(
                proxy.outdated, own.local.held, is_confirmed=proxy.is_down
            )
            evidence.append(proxy.evidence(broken))
        return own._replace(
            faults=self._verdict.update(evidence, now),
            prerequisites=tuple(sorted(filter(known.get, known))),
        )

    def _plan_moves(self, now: float) -> None:
        """Decides which address this node offers to its home."""
        results, offered = self.results, self._moves.offered
        changed = {*self._unchecked, *results.stale}
        if results.election is not self._homes_from:
            self._homes_from = results.election
            changed.update(self._terms or ())
        is_taken = any(name != self._name for name in results.election.terms_of(offered or ""))
        self._moves.step({it: results.move_target(it) for it in changed}, now, is_taken=is_taken)

    def _wake_at(self, now: float) -> float:
        deadlines = [self._members.due_at, self.results.due_at, self._moves.due_at]
        deadlines += (at for part in (self._timers, self._links, self._verdict) for at in part.deadlines)
        return min((at for at in deadlines if at > now), default=math.inf)

    def _own_profile(self, inputs: Inputs, now: float) -> NodeProfile | None:
        """Returns this node's profile. None just after a start, while the previous profile still applies."""
        report = inputs.report
        if report is not None and inputs.services is not None:
            return report._replace(
                is_running=now < self._timers.routes_down_at,
                is_ready=inputs.is_ready and report.is_ready,
                local=report.local._replace(is_deaf=self._is_deaf(report)),
                is_holding=report.is_holding and now < self._timers.holding_until,
                is_cordoned=inputs.is_cordoned,
            )
        if now < self._timers.starting_until:
            return None
        # Keep the links, because other nodes use them to recognize this node when it responds for an address.
        published = decode_profile(self._members.published or b"") or NodeProfile()
        last = report or NodeProfile(
            published.links, bond_ports=published.bond_ports, ignores_label=published.ignores_label
        )
        return last._replace(is_running=False, is_ready=inputs.is_ready)

    def _is_deaf(self, report: NodeProfile) -> bool:
        """
        Returns whether this node has stopped receiving IP packets.

        Failed pings suggest this. But if a member's profile has changed since then, gossip still works, and a
        firewall is dropping only the pings.
        """
        failed_before, self._pings_fail = self._pings_fail, report.local.is_deaf
        if not self._pings_fail:
            return False
        profiles = {name: content for name, content in self._members.contents.items() if name != self._name}
        if not failed_before:
            self._profiles_when_deaf = profiles
        elif profiles != self._profiles_when_deaf:
            self._profiles_when_deaf = {}
        return bool(self._profiles_when_deaf)

    def _view_of(self, inputs: Inputs, own: NodeProfile | None, now: float) -> _View:
        sources = inputs.pools.pools, frozenset(self.results.announcers)
        if sources != self._rules[0]:
            self._rules = sources, PoolRules(*sources)
        is_isolated = own is not None and (own.local.is_deaf or own.local.isolated)
        return _View(
            self._members.hosts,
            self._members.live,
            self._members.stalled,
            frozenset() if is_isolated else self._members.abandoned,
            now < self._timers.discovering_until,
            inputs.services is not None,
            self._rules[1],
            inputs.servers,
            inputs.node_addresses,
            inputs.report.gateways if inputs.report else (),
            self._stored_hops if now < self._timers.recalling_until else {},
        )

    def _update_election(self, view: _View, changed: Sequence[str]) -> None:
        """Passes the view to the election, and the profiles of the `changed` members."""
        is_same, self._view = view == self._view, view
        if not is_same or any(name != self._name for name in changed):
            self._term_inputs = None
        if is_same and all(self.results.update_holdings(name, self._profile_of(name)) for name in changed):
            return
        self.results.update_view(self._build_election(view))
        if view.has_services and not view.is_discovering:
            hosts = {name: host for name, host in view.hosts.items() if self._members.contents[name]}
            self.hosts = self.hosts if hosts == self.hosts else hosts

    def _profile_of(self, name: str) -> NodeProfile | None:
        return self._own if self._own and name == self._name else self._members.profiles.get(name)

    def _build_election(self, view: _View) -> NodeElection:
        profiles = {name: profile for name, profile in self._members.profiles.items() if profile}
        if self._own is not None:
            profiles[self._name] = self._own
        hosts = {name: address for name, host in view.hosts.items() if (address := canonical(host))}
        self._layouts = layouts_of(profiles, self._layouts)
        live, unknown = view.live, {}
        if view.is_discovering:
            # Nodes without a profile count as alive and ready, because this daemon would otherwise take their
            # addresses.
            for name, host in {**self.hosts, **view.hosts}.items():
                if name not in profiles and name != self._name:
                    unknown[name] = DaemonPod([address] if (address := canonical(host)) else [])
            live |= self.hosts.keys() - view.hosts.keys()
        cluster = ClusterView(
            nodes=unknown | _nodes_of(profiles, self._layouts, hosts),
            live=live,
            profiles=profiles,
            hosts=hosts,
            servers=[ip_address(text) for text in view.servers],
            reported=tuple(filter(None, map(canonical, view.node_addresses))),
            gateways=view.gateways,
            abandoned=view.abandoned,
            stalled=view.stalled,
            hops=_without_known_nodes(view.stored_hops, self._layouts),
        )
        return NodeElection(self._name, cluster, view.rules, self._layouts)

    def _update_own(self, own: NodeProfile | None, rules: PoolRules, inputs: Inputs) -> bytes:
        """Completes this node's profile, and returns its encoded form."""
        if own is None:
            self._own, self._encoded = None, (None, b"")
            return b""
        own = with_relevant_conflicts(own, self.results.election.presence.names)
        own = rules.apply_to_profile(own, dict(inputs.pools.labels))
        terms = self._update_terms(own, has_report=inputs.report is not None)
        if inputs.report is not None:
            ranks = self.results.election.chains.advance_ranks(
                self.forwarded, [*map(str, own.local.draining)], terms
            )
            self.forwarded = self.forwarded._replace(ranks=ranks)
        own = own._replace(
            terms=terms,
            drain_ranks=self.forwarded.ranks,
            offered=self._moves.offered,
            knows_homes=True,
        )
        if own != self._encoded[0]:
            self._encoded = own, encode_profile(own, CONTENT_BYTES_MAX)
            published = decode_profile(self._encoded[1]) or own
            # Use the profile as the other daemons see it, so that all choose the same node. A node that still
            # holds addresses counts as ready, because the others wait for it.
            self._own = own._replace(
                links=published.links,
                terms=published.terms,
                drain_ranks=published.drain_ranks,
                is_ready=own.is_ready or own.is_holding,
            )
        return self._encoded[1]

    def _update_terms(self, own: NodeProfile, *, has_report: bool) -> Mapping[str, int]:
        """Returns the terms to publish. After a restart, they continue from the previous profile."""
        published = (self._members.profiles.get(self._name) or NodeProfile()).terms or {}
        if not has_report:
            return published
        if self._terms is None:
            self._terms = {address: published.get(address, BASE) for address in map(str, own.local.held)}
            self._held = own.local.held
        election = self.results.election
        is_isolated = own.local.has_lost_gateway or election.presence.has_lost_majority
        if self._term_inputs != (own.local.held, is_isolated):
            held = self._terms.keys() ^ map(str, own.local.held ^ self._held)
            rivals = election.rival_terms(held)
            self._terms = advance_terms(self._terms, held, rivals, is_isolated=is_isolated)
            self._held, self._term_inputs = own.local.held, (own.local.held, is_isolated)
        return self._terms

    def _awaits_first_profile(self, now: float) -> bool:
        """
        Returns whether a restarted daemon is about to learn who holds the addresses.

        Until then, only a probe would keep it from taking an address, and probes fail on a dead link.
        """
        if now >= self._timers.starting_until:
            return False
        others = self.hosts.keys() - {self._name}
        return bool(others) and not any(map(self._members.profiles.get, others))

    def _update_table(self, inputs: Inputs, own: NodeProfile | None, now: float) -> None:
        """Elects the addresses that the changes have affected, and updates the response."""
        results, why = self.results, inputs.last_error
        unknown = Summary(self._name, known=False, in_use=results.election.in_use)
        if inputs.services is None:
            self.table.update(unknown._replace(why=why or "the daemon is reading the Services"), {})
            return
        if inputs.members is None and results.services:
            self.table.update(unknown._replace(why="this daemon is not part of a cluster"), {})
            return
        if results.services and self._awaits_first_profile(now):
            self.table.update(unknown._replace(why="the daemon is contacting the other members"), {})
            return
        if results.services and not (own and own.is_running):
            why = "weaveipam routes does not run on this node"
        elected = results.elect(now)
        changes = {address: it and (it.position, it.choice.document()) for address, it in elected.items()}
        for address, result in elected.items():
            if result and result.choice.is_inherited:
                self._moves.note_inherited(address, now)
        self.forwarded = self.forwarded._replace(hops=dict(results.hops))
        self._watched = results.watched()
        summary = unknown._replace(
            known=True,
            why=why,
            members=results.election.reachability if results.has_addresses else "",
            watched=[link.document() for link in self._watched],
            calico=inputs.calico,
            responding_in_process=results.election.responding_in_process,
            checks_proxy_rules=self._proxy.name == KUBE_PROXY,
            unfit=results.election.unfit,
        )
        self.table.update(summary, changes)


def paused_profile(published: bytes) -> bytes:
    """Returns a published profile as if `weaveipam routes` had stopped, so that other nodes take over."""
    return _edit_profile(published, lambda profile: profile._replace(is_running=False))


def _interim_profile(published: bytes, *, is_ready: bool) -> bytes:
    """Returns the previous process's profile, marked as not ready if the new pod is not ready."""
    return _edit_profile(published, lambda profile: profile._replace(is_ready=is_ready and profile.is_ready))


def _edit_profile(published: bytes, edit: Callable[[NodeProfile], NodeProfile]) -> bytes:
    last = decode_profile(published)
    if last is None or edit(last) == last:
        return published
    return encode_profile(edit(last), CONTENT_BYTES_MAX)


def _without_known_nodes(hops: Mapping[str, str], layouts: Mapping[str, Layout]) -> dict[str, str]:
    """Returns the hops to IPs that no profile lists."""
    known = {address for layout in layouts.values() for address in layout.addresses} if hops else set()
    return {address: hop for address, hop in hops.items() if hop not in known}


def _nodes_of(
    profiles: Mapping[str, NodeProfile], layouts: Mapping[str, Layout], hosts: Mapping[str, str]
) -> dict[str, DaemonPod]:
    """
    Returns the daemon pod of each node with a profile, as gossip describes it, by node name.

    A pod's addresses are those of the interface that has the daemon's advertised address.
    """
    nodes = {}
    for name, profile in profiles.items():
        host = hosts.get(name)
        addresses = layouts[name].addresses.get(host, [host]) if host else []
        nodes[name] = DaemonPod(addresses, profile.is_ready, profile.is_excluded)
    return nodes
