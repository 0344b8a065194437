"""
Elects the nodes that announce each Service address.

One node announces a *local* address, whose mode is `layer2` or `local`, whereas all eligible nodes announce a
*remote* address, whose mode is `bgp` or `remote`.
The election exchanges no messages. Every daemon computes it on its own, and daemons with the same input
choose the same node. This module performs no I/O.

The node that has a local address keeps it for as long as it is eligible, or until it offers the address to
its home (see `homes`). Otherwise, rendezvous hashing chooses a node (see `ranking`).

- A *profile* is what a node's daemon publishes through gossip: the node's interfaces (*links*), its probe
  results and the addresses that it holds.
- A *holder* is a node whose kernel responds for the address. An *incumbent* is a holder that may keep
  the address.
- A *term* is a counter that each takeover increments. Among several incumbents, the highest term wins (see
  `terms`).
- A *segment* is a layer 2 network, with the candidate nodes on it (see `candidates`).
- A node is *unfit* if its profile has a fault that covers the address (see `verdict`).
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import cached_property
from ipaddress import IPv6Network
from itertools import islice
from typing import NamedTuple, TypeVar

from weaveipam.client import responses
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.core.protocol.fitness import ADDRESS_FILTERED, NOT_ADVERTISING, Fault
from weaveipam.core.protocol.node_profile import Address, Network, NodeProfile
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.services.candidates import (
    EXCLUDED_ADVICE,
    Candidates,
    PoolRules,
    Rule,
    Segment,
)
from weaveipam.daemon.kubernetes.services.forwarding import Chains
from weaveipam.daemon.kubernetes.services.homes import Home, Homes
from weaveipam.daemon.kubernetes.services.layout import Layout, layouts_of
from weaveipam.daemon.kubernetes.services.model import (
    AnnouncedService,
    NodeChoice,
    ServedAddress,
    parse_address,
)
from weaveipam.daemon.kubernetes.services.presence import ClusterView, Presence
from weaveipam.daemon.kubernetes.services.ranking import elect_node, required_nodes
from weaveipam.daemon.kubernetes.services.terms import YIELDING
from weaveipam.daemon.kubernetes.services.unknown_nodes import UnknownNodes
from weaveipam.daemon.kubernetes.services.watchers import Circles, WatchedLink
from weaveipam.kube.service_status import RESERVED_BY_LINK, ROUTED_MODES, Announced

K = TypeVar("K")
V = TypeVar("V")
SUBNETS_MAX = 64
"""The most subnets whose reserved addresses are reported, because each node may have a subnet of its own."""
UNFIT_MAX = 20
"""The most faults that are listed, because all nodes may have the same one."""
_NO_PROFILE = NodeProfile()
_NO_FIT_NODE = "{} {}, but no healthy node is eligible"
_UNATTENDED = "the daemon is down on {}, where FRR-K8s keeps the last routes"
_REMOVE_ADVICE = "Remove it from the pool, and give the Service another address"
_PROXY_ARP_ADVICE = "If that host is a router with proxy ARP, set routes.probe = false instead"


class ViewChanges(NamedTuple):
    """The differences between two views of the cluster."""

    nodes: set[str]
    """The nodes that have changed. They affect the choices that they are behind (see `nodes_behind`)."""
    addresses: set[str]
    """The addresses that have a new role, or that a node has started or stopped to hold or to report."""
    networks: set[Network]
    """The networks that have appeared or disappeared. They affect the addresses in them."""


class NodeElection:
    """
    The election that the daemon `me` runs for one view of the cluster.

    `choose` elects for one address. `update_holdings`, `changes_since` and `nodes_behind` show which choices
    a change can affect, so they must cover everything that `choose` reads.

    `layouts` is the result of `layouts_of` for the view's profiles, if the caller already has it.
    """

    def __init__(
        self, me: str, cluster: ClusterView, rules: PoolRules, layouts: Mapping[str, Layout] | None = None
    ) -> None:
        self._me = me
        self._profiles = profiles = dict(cluster.profiles)
        self._rules = rules
        self._cluster = cluster = cluster._replace(profiles=profiles)
        self.presence = Presence(me, cluster)
        self._layouts = layouts or layouts_of(profiles, {})
        self._candidates = Candidates(cluster, self.presence, self._layouts)
        self._unknown = UnknownNodes(me, cluster, elects_homes=self.presence.elects_homes)
        self._owners = _owners(me, cluster, self._layouts)
        texts = dict.fromkeys(text for layout in self._layouts.values() for text in layout.gateways)
        gateways = [*cluster.gateways, *map(parse_address, texts)]
        self._roles = {
            **dict.fromkeys(gateways, "the gateway of a node"),
            **dict.fromkeys(cluster.servers, "an address of the API server"),
        }
        """A description of each gateway address and API server address. Services must not use them."""
        self._needing_endpoints = frozenset(name for name, node in profiles.items() if node.needs_endpoints)
        """The nodes that announce a remote address only while its Service has a ready endpoint."""
        self._remote_nodes: dict[tuple[Rule, bool], frozenset[str]] = {}
        """The candidates for remote addresses, by rule and by whether the address has a ready endpoint."""
        self._failures: dict[Address, dict[str, str]] = {}
        """Why nodes have failed to add an address, by address and then node name."""
        self._terms: dict[str, dict[str, int]] = {}
        """The term of each node that holds an address, by address and then node name."""
        self._drain_ranks: dict[str, dict[str, int]] = {}
        self._offers: dict[str, dict[str, bool]] = {}
        for name, node in profiles.items():
            self._index(name, _NO_PROFILE, node)
        self.chains = Chains(me, self.presence, profiles, self._terms, self._drain_ranks)
        self._homes = Homes(self._candidates, self.chains, profiles)

    def _index(self, name: str, before: NodeProfile, after: NodeProfile) -> None:
        """Replaces a node's facts about single addresses."""
        _update_index(self._terms, name, before.terms or {}, after.terms or {})
        _update_index(self._failures, name, before.failures, after.failures)
        _update_index(self._drain_ranks, name, before.drain_ranks, after.drain_ranks)
        _update_index(self._offers, name, _offers_of(before), _offers_of(after))

    def copy_view(self) -> ClusterView:
        """Returns the current view, which later calls of `update_holdings` do not change."""
        return self._cluster._replace(profiles=dict(self._profiles))

    def update_holdings(self, name: str, profile: NodeProfile | None) -> set[str] | None:
        """
        Replaces a node's profile if it differs only in facts about single addresses, and returns those.

        If the profile differs in more, nothing is replaced and None is returned. That needs a new election.
        """
        before = self._profiles.get(name)
        if before is profile:
            return set()
        if before is None or profile is None or _without_holdings(before) != _without_holdings(profile):
            return None
        self._profiles[name] = profile
        if name == self._me:
            self.presence.own = profile
        self._index(name, before, profile)
        return _changed_holdings(before, profile)

    def changes_since(self, earlier: NodeElection) -> ViewChanges | None:
        """Returns how this view differs from an earlier one, or None if that may affect every choice."""
        if self._unknown.nodes or earlier._unknown.nodes or not self._rules.has_ranges_of(earlier._rules):
            return None
        now, then = self.presence, earlier.presence
        if (now.is_stale, now.elects_homes) != (then.is_stale, then.elects_homes):
            return None
        nodes = self._candidates.changed_nodes(earlier._candidates)
        if nodes is None or not self._unknown.has_subnets_of(earlier._unknown):
            return None
        nodes |= self.presence.absent ^ earlier.presence.absent
        nodes |= self.presence.unreachable ^ earlier.presence.unreachable
        if not self.presence.has_own_state_of(earlier.presence):
            nodes.add(self._me)
        addresses = {*self._owners} ^ {*earlier._owners}
        addresses |= _changed_keys(self._cluster.hops, earlier._cluster.hops)
        addresses.update(map(str, {*self._roles} ^ {*earlier._roles}))
        for name in self._profiles.keys() | earlier._profiles.keys():
            before, after = earlier._profiles.get(name), self._profiles.get(name)
            if before != after:
                nodes.add(name)
                addresses |= _changed_holdings(before or NodeProfile(), after or NodeProfile())
        # The choices for `bgp` addresses name these nodes, without being behind them.
        silent, was_silent = self._not_advertising, earlier._not_advertising
        if silent != was_silent or not nodes.isdisjoint(silent):
            return None
        return ViewChanges(nodes, addresses, self._candidates.changed_networks(earlier._candidates))

    def nodes_behind(
        self, choice: NodeChoice, services: Sequence[AnnouncedService]
    ) -> Collection[str] | None:
        """
        Returns the only nodes whose changes can alter a choice, or None if any node's can.

        An ordinary local address is with a steady node that can serve it as an incumbent, or else must be
        with an endpoint while all nodes are fit. Only another holder, or another node with an endpoint, can
        then take it. A remote address is served while one fit candidate remains.
        """
        address = parse_address(choice.address)
        if choice.address in self._owners or address in self._roles:
            return None
        if len(self._involved_in(choice)) > 1:
            return None  # the forwarding depends on the probes of all watchers
        endpoints = [node for service in services for node in service.endpoints]
        if not endpoints and (choice.mode != "remote" or any(service.is_local for service in services)):
            return ()
        rule = self._rule_of(choice, services)
        if choice.mode in ROUTED_MODES:
            if self._me in self.presence.faults:
                return None
            if choice.mode == "bgp" and required_nodes(services) is not None:
                return (self._me, *endpoints)  # the choice names these nodes
            if choice.here:
                return (self._me,)
            witness = next(iter(self._remote_candidates(address, rule, services)), None)
            return None if witness is None or witness in self.presence.faults else (self._me, witness)
        segment, node = self._candidates.local(rule, address), choice.chosen
        if node not in segment.steady or address in self._profiles[node].conflicts:
            return None
        holders = self._terms.get(choice.address, {})
        if node in self._incumbents(choice.address, holders, segment, services):
            return None if segment.verdicts.breaking(node, choice.address, services) else tuple(holders)
        is_with_endpoint = required_nodes(services) is not None and not segment.verdicts.faults
        return (*holders, *endpoints) if is_with_endpoint else None

    def terms_of(self, address: str) -> Mapping[str, int]:
        """Returns the term of each node that holds an address, including dead nodes."""
        return self._terms.get(address, {})

    def rival_terms(self, addresses: Iterable[str]) -> dict[str, int]:
        """Returns the highest term among the other nodes for each of these addresses that they hold."""
        rivals: dict[str, int] = {}
        for address in addresses:
            for name, term in self._terms.get(address, {}).items():
                if name != self._me:
                    rivals[address] = max(term, rivals.get(address, term))
        return rivals

    @cached_property
    def in_use(self) -> dict[str, str]:
        """
        The addresses that the controller must not assign, each with a description of its role.

        Node addresses are omitted, because kube-proxy serves them without an announcement. The addresses
        that subnets reserve are not in `_roles`, so nodes still announce one that a Service has.
        """
        subnets = Counter(network for layout in self._layouts.values() for network, _ in layout.networks)
        reserved = (entry for subnet, _ in subnets.most_common(SUBNETS_MAX) for entry in _reserved_by(subnet))
        return {
            str(address): role
            for address, role in (*reserved, *self._roles.items())
            if str(address) not in self._owners and not address.is_link_local
        }

    def role_of(self, address: str) -> str:
        """Returns why the controller must not assign an address automatically, or "" if it may."""
        if owner := self._owners.get(address):
            return f"the address of the node {owner}"
        return self._roles.get(parse_address(address)) or self.in_use.get(address, "")

    @cached_property
    def responding_in_process(self) -> list[str]:
        """The nodes whose kernels cannot respond for `layer2` addresses."""
        return sorted(name for name, node in self._profiles.items() if node.responds_in_process)

    @cached_property
    def unfit(self) -> list[responses.UnfitLink]:
        """The first faults of the live nodes, in the format of the HTTP API."""
        faults = ((name, it) for name, found in sorted(self.presence.faults.items()) for it in found)
        return [
            {"node": name, "device": it.device, "version": it.version, "kind": it.kind, "why": it.why}
            for name, it in islice(faults, UNFIT_MAX)
        ]

    @cached_property
    def _not_advertising(self) -> dict[str, list[Fault]]:
        """The faults of the live nodes that do not advertise some of their `bgp` addresses."""
        found = {
            name: [it for it in faults if it.kind == NOT_ADVERTISING and it.effect != "degraded"]
            for name, faults in self.presence.faults.items()
        }
        return {name: faults for name, faults in found.items() if faults}

    def is_unheld(self, choice: NodeChoice) -> bool:
        """Returns whether the elected node should hold an address, but its profile shows that it does not."""
        if self.presence.is_stale or choice.node != choice.chosen or choice.node not in self._profiles:
            return False
        terms = self._profiles[choice.node].terms
        return terms is not None and choice.address not in terms

    def is_held_behind_filter(self, choice: NodeChoice) -> bool:
        """Returns whether the elected node holds an address, and has found that the network drops it."""
        if choice.chosen is None or choice.chosen not in self._terms.get(choice.address, {}):
            return False
        filters = (it for it in self.presence.faults.get(choice.chosen, ()) if it.kind == ADDRESS_FILTERED)
        return any(fault.breaks(choice.address, has_endpoint=True) for fault in filters)

    def with_forwarding(self, choice: NodeChoice, services: Sequence[AnnouncedService]) -> NodeChoice:
        """Adds the IP to which this node forwards the connections that began on another node."""
        if stored := self._cluster.hops.get(choice.address):
            return choice._replace(previous=stored)
        nodes = self._involved_in(choice)
        if choice.mode in ROUTED_MODES or self._me not in nodes or len(nodes) == 1:
            return choice
        segment = self._candidates.local(self._rule_of(choice, services), parse_address(choice.address))
        return choice._replace(previous=self.chains.next_hop(choice.address, choice.node, segment.devices))

    def _involved_in(self, choice: NodeChoice) -> set[str]:
        """Returns the nodes that are elected for an address, hold it or drain it."""
        draining = self._drain_ranks.get(choice.address, ())
        return {*filter(None, [choice.chosen]), *self.terms_of(choice.address), *draining}

    def is_offered(self, address: str) -> bool:
        """Returns whether a node is handing an address over to its home."""
        return self.presence.elects_homes and address in self._offers

    def home_of(self, choice: NodeChoice, services: Sequence[AnnouncedService], holder: str) -> Home | None:
        """Returns the home of an address that `holder` announces, or None if that is unknown."""
        is_known = self.presence.elects_homes and not (self.presence.is_stale or self._unknown.nodes)
        if not is_known or choice.mode in ROUTED_MODES or not any(it.endpoints for it in services):
            return None
        failed = self._failures.get(parse_address(choice.address), {})
        return self._homes.find(choice.address, services, self._rule_of(choice, services), holder, failed)

    @cached_property
    def reachability(self) -> str:
        """
        A hash of which nodes are reachable.

        It changes after every failure or partition during which two nodes may have announced the same
        address.
        """
        results = ((name, node.probe_results) for name, node in self._profiles.items())
        counts = sorted(
            (name, probe_results.silences) for name, probe_results in results if probe_results.silences
        )
        unresponsive = sorted(map(str, self.presence.unresponsive))
        summary = [sorted(self._cluster.live), sorted(self.presence.absent), unresponsive, counts]
        return hashlib.sha256(json.dumps(summary).encode()).hexdigest()[:16]

    def watched(
        self, chosen: AbstractSet[tuple[str | None, str | None]], fast: Collection[str | None]
    ) -> list[WatchedLink]:
        """Returns the links of other hosts that this node probes. See `Circles.watched` for the arguments."""
        return self._circles.watched(chosen, fast) if chosen else []

    @cached_property
    def _circles(self) -> Circles:
        return Circles(self._me, self._cluster, self.presence, self._layouts)

    def mode_of(self, announced: Announced) -> str:
        """Returns the mode of an address, with `auto` resolved."""
        if announced.mode != "auto":
            return announced.mode
        networks = self._candidates.networks_of(parse_address(announced.address))
        return "local" if networks or self._unknown.segment_of(announced) else "remote"

    def choose(self, announced: Announced, services: Sequence[AnnouncedService]) -> NodeChoice:
        """Returns the choice for one address, which all of `services` share. They are sorted by name."""
        address, mode = parse_address(announced.address), self.mode_of(announced)
        names = [service.name for service in services]
        choice = NodeChoice(
            announced.address, names, mode, announced.length, announced.skips_dad, _combined_ports(services)
        )
        owner = self._owners.get(choice.address)
        # A node reports a failure if the address is not really its own, because its kubelet has taken a
        # Service address, or because another load balancer has left the address there.
        if owner and address not in self._failures:
            return self._choose_for_node_address(choice._replace(owner=owner), owner, services)
        if owner and (failure := self._failures[address].get(owner)):
            return choice._replace(why=f"on {owner}, {failure}", reason="AddressInUse", owner=owner)
        if owner or address in self._roles:
            role = self.role_of(choice.address)
            return choice._replace(why=f"it is {role}. {_REMOVE_ADVICE}", reason="AddressInUse", owner=owner)
        rule = self._rule_of(choice, services)
        if mode in ROUTED_MODES:
            choice = self._choose_remote(choice, rule, services)
            is_unserved = choice.reason in {"NoNode", "NoFitNode"}
            if is_unserved and (nodes := self._unattended(choice.address, rule, services)):
                why = _UNATTENDED.format(listed(nodes))
                return choice._replace(announced=True, reason="", why=why, is_unknown=True)
            return choice
        if not any(service.endpoints for service in services):
            return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        has_holder = address in self.presence.own.local.held or choice.address in self._terms
        if not has_holder and (node := self._unknown.announcer(announced, services)):
            return choice._replace(
                node=node, chosen=node, announced=True, why=_explain_choice(node, services)
            )
        if self.presence.is_stale:
            services = self._assume_endpoints(choice.address, services)
        return self._choose_local(choice, rule, services)

    def explain(self, choice: NodeChoice, services: Sequence[AnnouncedService]) -> ServedAddress:
        """Returns a choice for people, with all nodes that announce the address or can take it over."""
        endpoints = frozenset(node for service in services for node in service.endpoints)
        served = ServedAddress(
            choice.services, choice.mode, choice.why, choice.reason, choice.is_unknown, endpoints
        )
        if not choice.announced:
            holders = self.presence.absent.intersection(self._terms.get(choice.address, ()))
            return served._replace(absent_holders=holders)
        if choice.owner:
            return served._replace(nodes=(choice.owner,))
        address, rule = parse_address(choice.address), self._rule_of(choice, services)
        if choice.is_unknown:
            return served._replace(nodes=self._unattended(choice.address, rule, services))
        if choice.mode in ROUTED_MODES:
            nodes = self._remote_candidates(address, rule, services)
            fit = self._candidates.remote(rule).verdicts.without_broken(nodes, choice.address, services)
            why = choice.why if choice.reason else self._explain_remote(choice.address, rule, nodes, services)
            return served._replace(nodes=fit or nodes, why=why)
        segment, required = self._candidates.local(rule, address), required_nodes(services)
        others = segment.responsive.difference((choice.node,), self._failures.get(address, ()))
        others = others if required is None else others & required
        home = None
        if choice.node and choice.node == choice.chosen and not (choice.reason or choice.second):
            home = self.home_of(choice, services, choice.node)
        return served._replace(
            why=home.explain(choice.node) if home and choice.node else choice.why,
            nodes=[*filter(None, (choice.node,))],
            standby=segment.verdicts.without_broken(others, choice.address, services),
            device=(choice.node == choice.chosen and choice.device) or "",
        )

    def _assume_endpoints(self, address: str, services: Sequence[AnnouncedService]) -> list[AnnouncedService]:
        """Makes all holders eligible, so that outdated endpoints do not let this node compete with them."""
        holders = self._terms.get(address, ())
        return [it._replace(endpoints=[*it.endpoints, *holders]) if it.is_local else it for it in services]

    def _rule_of(self, choice: NodeChoice, services: Sequence[AnnouncedService]) -> Rule:
        address = parse_address(choice.address)
        rule = self._rules.of(address, services[0].announcers)
        return rule._replace(mode=choice.mode, version=address.version)

    def _choose_for_node_address(
        self, choice: NodeChoice, owner: str, services: Sequence[AnnouncedService]
    ) -> NodeChoice:
        """Completes the choice for a node's own address, which kube-proxy serves without an announcement."""
        why, required = f"it is the address of the node {owner}", required_nodes(services)
        if not any(service.endpoints for service in services):
            return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        if owner not in self._cluster.live:
            return choice._replace(why=f"{why}, which is down", reason="AddressInUse")
        if required is not None and owner not in required:
            return choice._replace(why=f"{why}, which has no ready endpoint", reason="AddressInUse")
        version = parse_address(choice.address).version
        for fault in self.presence.faults.get(owner, ()):
            if fault.covers("", version, choice.mode) and fault.effect == "broken":
                return choice._replace(announced=True, why=f"{why}, which {fault.why}", reason="NoFitNode")
        return choice._replace(announced=True, why=why)

    def _choose_local(
        self, choice: NodeChoice, rule: Rule, services: Sequence[AnnouncedService]
    ) -> NodeChoice:
        """Completes the choice for a local address by electing one node."""
        address = parse_address(choice.address)
        segment = self._candidates.local(rule, address)
        incumbents = self._incumbents(choice.address, self.terms_of(choice.address), segment, services)
        ranks = segment.ranks(choice.address, services, incumbents, self._failures.get(address, ()))
        node = elect_node(choice.address, services, ranks, incumbents, segment.preferences)
        if node is None:
            why = segment.why_none or self._explain_no_node(address, services)
            return choice._replace(why=why, reason="NoNode")
        if self._inherits(choice.address, services, segment, node):
            node, choice = self._me, choice._replace(is_inherited=True)
        choice = choice._replace(
            chosen=node,
            device=segment.devices[node],
            other_devices=self._candidates.other_devices(rule, segment, node, address.version),
            is_fast=rule.is_fast,
        )
        return self._apply_probes(choice, node, segment, services)

    def _inherits(
        self, address: str, services: Sequence[AnnouncedService], segment: Segment, elected: str
    ) -> bool:
        """
        Returns whether another program on this node, such as MetalLB, responds for an address that may stay.

        This node then elects itself, and becomes the incumbent. The other daemons keep choosing `elected`
        until then, because that node's probes are the only evidence.
        """
        hardware = self._profiles[elected].conflicts.get(parse_address(address), "")
        return (
            self.presence.names.get(hardware) == self._me
            and self._is_undeclared_holder(address, segment, self._me, elected)
            and self._stays_with_holder(address, services, segment, self._me, elected)
        )

    def _is_undeclared_holder(self, address: str, segment: Segment, holder: str, elected: str) -> bool:
        """Returns whether a node that responds for an address lacks only the term to be its incumbent."""
        has_term = not self._terms.get(address, {}).keys().isdisjoint((holder, elected))
        return segment.supports_incumbents and holder in segment.responsive and not has_term

    def _incumbents(
        self, address: str, terms: Mapping[str, int], segment: Segment, services: Sequence[AnnouncedService]
    ) -> dict[str, int]:
        """
        Returns the holders that may keep an address, with their terms.

        A node that offers the address is omitted. So is a cordoned node without an endpoint, so that a
        drained node hands over the address before it is shut down.
        """
        if not segment.supports_incumbents:
            return {}
        offering = self._offers[address] if self.is_offered(address) else ()
        return {
            name: term
            for name, term in terms.items()
            if name not in offering
            if not self._profiles[name].is_cordoned or any(name in service.endpoints for service in services)
        }

    def _stays_with_holder(
        self, address: str, services: Sequence[AnnouncedService], segment: Segment, holder: str, node: str
    ) -> bool:
        """
        Returns whether the elected `node` must leave an address with another node that still responds for it.

        This is the case if `holder` would have won the election, and lost it only because it is temporarily
        absent, or because the profile that lists the address has not arrived yet.
        """
        terms = self._terms.get(address, {})
        is_profile_late = self._is_undeclared_holder(address, segment, holder, node)
        has_failed = holder in self._failures.get(parse_address(address), {})
        if (
            has_failed
            or (node in segment.verdicts.fit and segment.verdicts.breaking(holder, address, services))
            or holder not in segment.allowed
            or not (is_profile_late or holder in self.presence.absent)
        ):
            return False
        incumbents = self._incumbents(address, {holder: YIELDING, **terms}, segment, services)
        both = frozenset({holder, node})
        return holder == elect_node(address, services, [both], incumbents, segment.preferences)

    def _apply_probes(
        self, choice: NodeChoice, node: str, segment: Segment, services: Sequence[AnnouncedService]
    ) -> NodeChoice:
        """Completes the choice for a local address, using the probe results of the elected `node`."""
        address, presence, is_me = parse_address(choice.address), self.presence, node == self._me
        stand_in = self._layouts[node].stand_ins.get(choice.device or "")
        probed = {choice.device, stand_in and stand_in.name}
        is_isolated = is_me and not probed.isdisjoint(presence.own.local.isolated)
        if is_isolated and address not in presence.own.local.held:
            why = (
                f"no neighbour responds to {node} on {choice.device}, so that node announces no new "
                "address. Check that link"
            )
            return choice._replace(why=why, reason="NoNode")
        hardware = self._profiles[node].conflicts.get(address)
        holder = presence.names.get(hardware or "")
        if hardware is not None and holder is None:
            host = f"the host {hardware}" if hardware else "another host"
            why = f"{host} answers for it on {choice.device} of {node}. {_REMOVE_ADVICE}. {_PROXY_ARP_ADVICE}"
            return choice._replace(why=why, reason="AddressInUse")
        choice = choice._replace(
            announced=True, rechecks=is_me and presence.may_seem_dead and not is_isolated
        )
        if holder and self._stays_with_holder(choice.address, services, segment, holder, node):
            return choice._replace(
                node=holder, why=f"it still answers for the address, so {node} is waiting to take over"
            )
        if holder and choice.rechecks and presence.yields_to(holder):
            return choice._replace(
                node=holder, why=f"it answers for the address, and {node} is isolated from the other daemons"
            )
        fault = segment.verdicts.breaking(node, choice.address, services)
        why = _NO_FIT_NODE.format(node, fault.why) if fault else _explain_choice(node, services)
        why += f". {holder} also answers for it" if holder else ""
        return choice._replace(
            node=node, here=is_me, why=why, second=holder, reason="NoFitNode" if fault else ""
        )

    def _choose_remote(
        self, choice: NodeChoice, rule: Rule, services: Sequence[AnnouncedService]
    ) -> NodeChoice:
        """Completes the choice for a remote address, which all eligible nodes announce."""
        address = parse_address(choice.address)
        nodes = self._remote_candidates(address, rule, services)
        if not nodes and not any(service.endpoints for service in services):
            return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        if not nodes:
            why = self._candidates.remote(rule).why_none or self._explain_no_node(address, services)
            return choice._replace(why=why, reason="NoNode")
        why = self._explain_remote(choice.address, rule, nodes, services)
        if self._me in self._profiles and self._profiles[self._me].is_excluded:
            why = f"this node has the label {EXCLUDED}"
        verdicts = self._candidates.remote(rule).verdicts
        fault = verdicts.breaking(self._me, choice.address, services)
        # An address that is withdrawn because it is not advertised would end that fault, and then return.
        may_withdraw = fault and fault.kind != NOT_ADVERTISING and self._me in nodes
        if fault and may_withdraw and not verdicts.substitutes(fault.needs).isdisjoint(nodes):
            return choice._replace(announced=True, why=f"this node {fault.why}")
        choice = choice._replace(here=self._me in nodes, announced=True, why=why)
        has_endpoints = any(service.endpoints for service in services)
        is_outage = has_endpoints and verdicts.is_broken_on_all(nodes, choice.address, services)
        if is_outage and (fault := verdicts.breaking(node := min(nodes), choice.address, services)):
            return choice._replace(why=_NO_FIT_NODE.format(node, fault.why), reason="NoFitNode")
        return choice

    def _unattended(self, address: str, rule: Rule, services: Sequence[AnnouncedService]) -> list[str]:
        """
        Returns the nodes that may still advertise a `bgp` address, although their daemon is down.

        Only the controller sees whether their Nodes are ready, and whether their copies list the address.
        """
        if rule.mode != "bgp":
            return []
        nodes = self._candidates.remote(rule).allowed.difference(self._cluster.live)
        if (required := required_nodes(services)) is not None:
            nodes &= required
        return sorted(name for name in nodes if not _breaks(self._profiles[name].faults or (), address, rule))

    def _explain_remote(
        self, address: str, rule: Rule, nodes: frozenset[str], services: Sequence[AnnouncedService]
    ) -> str:
        faults = self._not_advertising.items()
        silent = sorted(name for name, found in faults if name in nodes and _breaks(found, address, rule))
        is_local = required_nodes(services) is not None
        if rule.mode == "bgp" and is_local:
            which = "these nodes" if silent else "the nodes"
            return f"{which} with a ready endpoint advertise it: {listed(sorted(nodes.difference(silent)))}"
        which = "nodes with a ready endpoint" if is_local else "all nodes"
        if silent:
            which += f" except {listed(silent)}"
        why = f"{which} {'advertise' if rule.mode == 'bgp' else 'have'} it"
        return f"{why}, if they have the labels {rule.labels}" if rule.labels else why

    def _explain_no_node(self, address: Address, services: Sequence[AnnouncedService]) -> str:
        """Explains why no node announces an address, although its segment has candidates."""
        if failures := self._failures.get(address):
            return f"{min(failures)} cannot hold it: {failures[min(failures)]}"
        why = "externalTrafficPolicy is Local, and no node that can announce it has a ready endpoint"
        required = sorted(required_nodes(services) or ())
        if required and not any(name in self._cluster.live for name in required):
            return (
                f"no daemon responds on {listed(required)}, and with externalTrafficPolicy: Local only a node"
                " with a ready endpoint can announce it"
            )
        for name in required:
            if name in self._profiles and self._profiles[name].is_excluded:
                return f"{why}. The endpoint's node {name} has the label {EXCLUDED}. {EXCLUDED_ADVICE}"
        return why

    def _remote_candidates(
        self, address: Address, rule: Rule, services: Sequence[AnnouncedService]
    ) -> frozenset[str]:
        """Returns the nodes that announce a remote address."""
        has_endpoints = any(service.endpoints for service in services)
        if not has_endpoints and (rule.mode == "bgp" or any(service.is_local for service in services)):
            return frozenset()
        if (rule, has_endpoints) not in self._remote_nodes:
            nodes = self._candidates.remote(rule).nodes | self._unknown.nodes
            self._remote_nodes[rule, has_endpoints] = (
                nodes if has_endpoints else nodes - self._needing_endpoints
            )
        nodes = self._remote_nodes[rule, has_endpoints]
        if (required := required_nodes(services)) is not None:
            nodes &= required
        return nodes.difference(self._failures[address]) if address in self._failures else nodes


def _without_holdings(node: NodeProfile) -> NodeProfile:
    """Returns the part of a profile that is not about single addresses."""
    return node._replace(
        terms=None if node.terms is None else {},
        conflicts={},
        failures={},
        drain_ranks={},
        offered=None,
        local=node.local._replace(held=frozenset(), draining=frozenset()),
        is_holding=node.is_holding and not node.is_ready,  # it matters only while the pod is replaced
    )


def _changed_holdings(before: NodeProfile, after: NodeProfile) -> set[str]:
    """Returns the addresses about which two profiles of a node differ."""
    addresses = (
        *_changed_keys(before.terms or {}, after.terms or {}),
        *_changed_keys(before.conflicts, after.conflicts),
        *_changed_keys(before.failures, after.failures),
        *_changed_keys(before.drain_ranks, after.drain_ranks),
        *_changed_keys(_offers_of(before), _offers_of(after)),
        *(before.local.held ^ after.local.held),
    )
    return set(map(str, addresses))


def _offers_of(node: NodeProfile) -> dict[str, bool]:
    return {node.offered: True} if node.offered else {}


def _changed_keys(before: Mapping[K, object], after: Mapping[K, object]) -> set[K]:
    return {key for key, _ in before.items() ^ after.items()}


def _update_index(
    index: dict[K, dict[str, V]], name: str, before: Mapping[K, V], after: Mapping[K, V]
) -> None:
    """Replaces the values of the node `name` in an index by address and then node name."""
    for address in _changed_keys(before, after):
        values = index.setdefault(address, {})
        if address in after:
            values[name] = after[address]
        else:
            del values[name]
        if not values:
            del index[address]


def _reserved_by(subnet: Network) -> list[tuple[Address, str]]:
    """Returns the addresses that no host of a subnet can use, each with its role."""
    if subnet.num_addresses <= 2:  # noqa: PLR2004 - a point-to-point link (RFC 3021 and RFC 6164)
        return []
    role = f"{RESERVED_BY_LINK} {subnet} as its"
    if isinstance(subnet, IPv6Network):
        return [(subnet[0], f"{role} subnet-router anycast address")]
    return [(subnet[0], f"{role} network address"), (subnet[-1], f"{role} broadcast address")]


def _owners(me: str, cluster: ClusterView, layouts: Mapping[str, Layout]) -> dict[str, str]:
    """Returns the name of the node to which each node address belongs."""
    return {
        **{address: name for name, layout in layouts.items() for address in layout.addresses},
        **{address: name for name, address in cluster.hosts.items()},
        **{text: name for name, node in cluster.nodes.items() for text in node.addresses},
        **dict.fromkeys(cluster.reported, me),
    }


def _combined_ports(services: Sequence[AnnouncedService]) -> list[str] | None:
    """Returns the ports of all Services that share an address, or None if any of them are unknown."""
    if any(service.ports is None for service in services):
        return None
    return sorted({port for service in services for port in service.ports or ()})


def _breaks(faults: Iterable[Fault], address: str, rule: Rule) -> bool:
    """Returns whether any of a node's faults keeps it from serving a remote address."""
    covering = (fault for fault in faults if fault.covers("", rule.version, rule.mode))
    return any(fault.breaks(address, has_endpoint=True) for fault in covering)


def _explain_choice(node: str, services: Sequence[AnnouncedService]) -> str:
    has_endpoint = any(node in service.endpoints for service in services)
    return "it has a ready endpoint" if has_endpoint else "it forwards to endpoints elsewhere"
