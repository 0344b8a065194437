"""
Chooses the nodes that announce the addresses of Services. It has no I/O.

Daemons with the same input choose the same node. The node that holds a local address, its incumbent,
keeps it while it is eligible, because a move resets connections.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property, lru_cache
from ipaddress import ip_address, ip_network
from typing import Literal, NamedTuple

from weaveipam.client import responses
from weaveipam.core.protocol.node_profile import Address, Network, NodeProfile
from weaveipam.daemon.kubernetes.services.candidates import EXCLUDED, Candidates, PoolRules, Rule, Segment
from weaveipam.daemon.kubernetes.services.presence import ClusterView, Presence
from weaveipam.daemon.kubernetes.services.rendezvous import Rendezvous
from weaveipam.daemon.kubernetes.services.terms import YIELDING
from weaveipam.daemon.kubernetes.services.watchers import Circles, WatchedLink
from weaveipam.kube.service_status import Announced, Announcers

_TAKE_OUT = "Take it out of the pool, and give the Service another address"
_PROXY = "If that host is a router with proxy ARP, set routes.probe = false instead"
_parsed = lru_cache(maxsize=1 << 14)(ip_address)
"""For the addresses that each election reads."""
_first = Rendezvous().first


class AnnouncedService(NamedTuple):
    """A Service with addresses to announce."""

    name: str
    """`NAMESPACE/NAME`."""
    addresses: Sequence[Announced]
    is_local: bool
    """Whether its `externalTrafficPolicy` is `Local`: nodes without an endpoint drop its packets."""
    endpoints: Collection[str]
    """The nodes of its ready endpoints. An empty name stands for endpoints outside the cluster."""
    ports: Sequence[str] | None = None
    """Such as `80/TCP`. COMPAT(0.1.0, stored): None if the stored Service lacks them."""
    created: str = ""
    """Its `creationTimestamp`."""
    announcers: tuple[Announcers, ...] = ()
    """Those of its group. A pool's own settings come first."""


class NodeChoice(NamedTuple):
    """The node that announces one address. `answers.Announcement` describes the fields."""

    address: str
    services: Sequence[str]
    mode: str
    length: int | None
    skips_dad: bool
    ports: Sequence[str] | None
    node: str | None = None
    here: bool = False
    why: str = ""
    announced: bool = False
    reason: Literal["", "NoEndpoints", "AddressInUse", "NoNode"] = ""
    chosen: str | None = None
    device: str | None = None
    owner: str | None = None
    previous: str | None = None
    second: str | None = None
    is_fast: bool = False
    rechecks: bool = False

    def document(self) -> responses.Announcement:
        """The choice in answers."""
        return {
            "address": self.address,
            "services": list(self.services),
            "mode": self.mode,
            "length": self.length,
            "skips_dad": self.skips_dad,
            "ports": None if self.ports is None else list(self.ports),
            "node": self.node,
            "here": self.here,
            "why": self.why,
            "announced": self.announced,
            "reason": self.reason,
            "chosen": self.chosen,
            "device": self.device,
            "owner": self.owner,
            "previous": self.previous,
            "second": self.second,
            "is_fast": self.is_fast,
            "rechecks": self.rechecks,
        }


class NodeElection:
    """The choices of the daemon `me` at one moment."""

    def __init__(self, me: str, cluster: ClusterView, rules: PoolRules) -> None:
        self._me = me
        self._profiles = profiles = cluster.profiles
        self._rules = rules
        self._cluster = cluster
        self._presence = Presence(me, cluster)
        self._candidates = Candidates(cluster, self._presence)
        self._strangers = _Strangers(me, cluster)
        self._owners = _owners(me, cluster)
        gateways = [*cluster.gateways, *(gateway for node in profiles.values() for gateway in node.gateways)]
        self._roles = {
            **dict.fromkeys(gateways, "the gateway of a node"),
            **dict.fromkeys(cluster.servers, "an address of the API server"),
        }
        self._strict = frozenset(name for name, node in profiles.items() if node.needs_endpoints)
        self._remote_nodes: dict[Rule, frozenset[str]] = {}
        self._failures: dict[Address, dict[str, str]] = {}
        self._terms: dict[str, dict[str, int]] = {}
        """The nodes that hold each address, with their terms."""
        for name, node in profiles.items():
            for text, term in (node.terms or {}).items():
                self._terms.setdefault(text, {})[name] = term
            for address, why in node.failures.items():
                self._failures.setdefault(address, {})[name] = why

    def in_use(self) -> dict[str, str]:
        """
        The addresses that the controller must not assign, each with its role.

        Those of nodes are left out: kube-proxy serves them without an announcement.
        """
        return {
            str(address): role
            for address, role in self._roles.items()
            if address not in self._owners and not address.is_link_local
        }

    def with_previous(self, choice: NodeChoice, node: str | None) -> NodeChoice:
        """The choice with `previous`, if the address comes here from a node that can still serve it."""
        if not choice.here or node is None or node not in self._profiles:
            return choice
        version, links = _parsed(choice.address).version, self._profiles[self._me].links
        networks = [net for link in links if link.name == choice.device for net in link.networks]
        found = (
            str(own.ip)
            for link in self._profiles[node].links
            if link.state != "down" and link.hardware and node not in self._presence.absent
            for own in link.addresses
            if own.version == version and own.network in networks
        )
        return choice._replace(previous=next(found, None))

    def disturbances(self) -> list[object]:
        """Changes, as JSON, whenever two nodes may have had one address."""
        hearings = ((name, node.probe_results) for name, node in self._profiles.items())
        counts = sorted(
            (name, probe_results.silences) for name, probe_results in hearings if probe_results.silences
        )
        unheard = sorted(map(str, self._presence.unheard))
        return [sorted(self._cluster.live), sorted(self._presence.absent), unheard, counts]

    def watched(self, choices: Collection[NodeChoice]) -> list[WatchedLink]:
        """The links of other hosts that this node asks, after these choices."""
        chosen = {(choice.chosen, choice.device) for choice in choices if choice.chosen}
        fast = {choice.node for choice in choices if choice.is_fast}
        return self._circles.watched(chosen, fast) if chosen else []

    @cached_property
    def _circles(self) -> Circles:
        return Circles(self._me, self._cluster, self._presence)

    def choices(self, services: Iterable[AnnouncedService]) -> list[NodeChoice]:
        """One choice for each address, in the order of the Services' names."""
        sharers: dict[str, tuple[Announced, list[AnnouncedService]]] = {}
        for service in sorted(services, key=lambda service: service.name):
            for announced in service.addresses:
                sharers.setdefault(announced.address, (announced, []))[1].append(service)
        return [self._choice(announced, users) for announced, users in sharers.values()]

    def _choice(self, announced: Announced, services: Sequence[AnnouncedService]) -> NodeChoice:
        address = ip_address(announced.address)
        mode = announced.mode
        if mode == "auto":
            is_local = self._candidates.networks_of(address) or self._strangers.segment_of(announced)
            mode = "local" if is_local else "remote"
        names = [service.name for service in services]
        choice = NodeChoice(
            announced.address, names, mode, announced.length, announced.skips_dad, _ports(services)
        )
        owner = self._owners.get(address)
        if owner and address not in self._failures:  # a node fails if its kubelet took a Service's address
            return self._at_owner(choice._replace(owner=owner), owner, services)
        if role := f"the address of the node {owner}" if owner else self._roles.get(address):
            return choice._replace(why=f"it is {role}. {_TAKE_OUT}", reason="AddressInUse", owner=owner)
        rule = self._rules.of(address, services[0].announcers)
        if mode == "remote":
            return self._remote(choice, rule, services)
        if not any(service.endpoints for service in services):
            return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        has_holder = address in self._presence.own.held or choice.address in self._terms
        if not has_holder and (node := self._strangers.announcer(announced, services)):
            return choice._replace(node=node, chosen=node, announced=True, why=_why(node, services))
        return self._local(choice, rule, services)

    def _at_owner(self, choice: NodeChoice, owner: str, services: Sequence[AnnouncedService]) -> NodeChoice:
        """The choice for a node's own address, which kube-proxy serves there without an announcement."""
        why, required = f"it is the address of the node {owner}", _required(services)
        if not any(service.endpoints for service in services):
            return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        if owner not in self._cluster.live:
            return choice._replace(why=f"{why}, which is down", reason="AddressInUse")
        if required is not None and owner not in required:
            return choice._replace(why=f"{why}, which has no ready endpoint", reason="AddressInUse")
        return choice._replace(announced=True, why=why)

    def _local(self, choice: NodeChoice, rule: Rule, services: Sequence[AnnouncedService]) -> NodeChoice:
        address = ip_address(choice.address)
        segment = self._candidates.local(rule, address)
        failures = self._failures.get(address, {})
        ranks = (segment.steady, segment.answering, segment.nodes)
        able = (nodes.difference(failures) if failures else nodes for nodes in ranks)
        incumbents = self._incumbents(self._terms.get(choice.address, {}), segment, services)
        node = _best(choice.address, services, _required(services), able, incumbents)
        if node is None:
            return choice._replace(why=segment.why_none or _why_none(failures), reason="NoNode")
        choice = choice._replace(chosen=node, device=segment.devices[node], is_fast=rule.is_fast)
        return self._placed(choice, node, segment, services)

    def _incumbents(
        self, terms: Mapping[str, int], segment: Segment, services: Sequence[AnnouncedService]
    ) -> dict[str, int]:
        """The holders that may keep an address. A drained node hands it over before it is shut down."""
        if not segment.is_sticky:
            return {}
        return {
            name: term
            for name, term in terms.items()
            if not self._profiles[name].is_cordoned or any(name in service.endpoints for service in services)
        }

    def _stays(
        self, address: str, services: Sequence[AnnouncedService], segment: Segment, holder: str, node: str
    ) -> bool:
        """
        Whether the chosen `node` leaves an address with a holder that answers its probes.

        Either the holder is absent and would be chosen when it returns, or its latest profile is on its way.
        """
        terms = self._terms.get(address, {})
        is_late = segment.is_sticky and holder in segment.steady and not terms.keys() & {holder, node}
        has_failed = holder in self._failures.get(_parsed(address), {})
        if has_failed or holder not in segment.allowed or not (is_late or holder in self._presence.absent):
            return False
        incumbents = self._incumbents({holder: YIELDING, **terms}, segment, services)
        both = frozenset({holder, node})
        return holder == _best(address, services, _required(services), [both], incumbents)

    def _placed(
        self, choice: NodeChoice, node: str, segment: Segment, services: Sequence[AnnouncedService]
    ) -> NodeChoice:
        """Where a local address is, by the probes of its chosen node."""
        address, presence, is_me = _parsed(choice.address), self._presence, node == self._me
        is_isolated = is_me and choice.device in presence.own.probe_results.isolated
        if is_isolated and address not in presence.own.held:
            why = f"no neighbour answers {node} on {choice.device}, so it takes no address. Check that link"
            return choice._replace(why=why, reason="NoNode")
        hardware = self._profiles[node].conflicts.get(address)
        holder = presence.names.get(hardware or "")
        if hardware is not None and holder is None:
            host = f"the host {hardware}" if hardware else "another host"
            why = f"{host} answers for it on {choice.device} of {node}. {_TAKE_OUT}. {_PROXY}"
            return choice._replace(why=why, reason="AddressInUse")
        choice = choice._replace(announced=True, rechecks=is_me and presence.is_outside and not is_isolated)
        if holder and self._stays(choice.address, services, segment, holder, node):
            return choice._replace(node=holder, why=f"it still answers, so {node} waits with taking over")
        if holder and choice.rechecks and presence.gives_way_to(holder):
            return choice._replace(
                node=holder, why=f"it answers, and {node} is cut off from the other daemons"
            )
        why = _why(node, services) + (f". {holder} also answers for it" if holder else "")
        return choice._replace(node=node, here=is_me, why=why, second=holder)

    def _remote(self, choice: NodeChoice, rule: Rule, services: Sequence[AnnouncedService]) -> NodeChoice:
        segment = self._candidates.remote(rule)
        failures = self._failures.get(ip_address(choice.address), {})
        if rule not in self._remote_nodes:
            self._remote_nodes[rule] = segment.nodes | self._strangers.nodes
        nodes = self._remote_nodes[rule].difference(failures) if failures else self._remote_nodes[rule]
        is_local = any(service.is_local for service in services)
        if not any(service.endpoints for service in services):
            nodes = frozenset() if is_local else nodes - self._strict if self._strict else nodes
            if not nodes:
                return choice._replace(why="no endpoint is ready", reason="NoEndpoints")
        elif (required := _required(services)) is not None:
            nodes &= required
        if not nodes:
            return choice._replace(why=segment.why_none or _why_none(failures), reason="NoNode")
        which = "nodes with a ready endpoint" if is_local else "all nodes"
        why = f"{which} have it" + (f", if they have the labels {rule.labels}" if rule.labels else "")
        if self._me in self._profiles and self._profiles[self._me].is_excluded:
            why = f"this node has the label {EXCLUDED}"
        return choice._replace(here=self._me in nodes, announced=True, why=why)


class _Strangers:
    """
    The nodes whose profile a daemon has not learnt yet, just after its start. It knows only their addresses.

    If one of them may be the chosen node or the incumbent, this daemon leaves the address to it.
    """

    def __init__(self, me: str, cluster: ClusterView) -> None:
        self._nodes = nodes = cluster.nodes
        self._live = frozenset(name for name in cluster.live if name in nodes and not nodes[name].is_excluded)
        self._ready = frozenset(name for name in self._live if nodes[name].is_ready)
        self.nodes = self._live.difference(cluster.profiles, [me])
        """The live nodes without a profile, except excluded ones."""
        self._met = self.nodes.intersection(cluster.hosts)
        """Those that gossip knows, so that their profiles are about to arrive."""
        links = cluster.profiles.get(me, NodeProfile()).links
        self._links = [link.networks for link in links if link.state != "unused"]
        self._all = frozenset(nodes)
        self._segments: dict[tuple[Network, ...], frozenset[str]] = {}
        self._ranks: dict[frozenset[str], tuple[frozenset[str], frozenset[str]]] = {}
        """The ready and the live nodes of each segment."""

    def segment_of(self, announced: Announced) -> frozenset[str]:
        """The nodes on the segment of an address, by all networks of this node's interface there."""
        address = ip_address(announced.address)
        found = [(net.prefixlen, link) for link in self._links for net in link if address in net]
        if found:  # on a second interface they count all nodes
            return self._inside(max(found, key=lambda entry: entry[0])[1]) or self._all
        return self._inside((ip_network(announced.subnet),)) if announced.subnet else frozenset()

    def _inside(self, networks: tuple[Network, ...]) -> frozenset[str]:
        if networks not in self._segments:
            self._segments[networks] = frozenset(
                name
                for name, node in self._nodes.items()
                if any(_parsed(text) in network for text in node.addresses for network in networks)
            )
        return self._segments[networks]

    def announcer(self, announced: Announced, services: Sequence[AnnouncedService]) -> str | None:
        """The node without a profile that announces a local address, if there is one."""
        if not self.nodes:
            return None
        sets = [
            frozenset(service.endpoints) for service in services if service.is_local and service.endpoints
        ]
        required = frozenset.intersection(*sets) if sets else None
        segment = self.segment_of(announced)
        if segment not in self._ranks:
            self._ranks[segment] = segment & self._ready, segment & self._live
        node = _best(announced.address, services, required, [segment & self._met, *self._ranks[segment]], {})
        return node if node in self.nodes else None


def _owners(me: str, cluster: ClusterView) -> dict[Address, str]:
    """The node of each address that a node has as its own."""
    links = ((name, link) for name, node in cluster.profiles.items() for link in node.links)
    return {
        **{own.ip: name for name, link in links for own in link.addresses},
        **{address: name for name, address in cluster.hosts.items()},
        **{_parsed(text): name for name, node in cluster.nodes.items() for text in node.addresses},
        **dict.fromkeys(cluster.reported, me),
    }


def _ports(services: Sequence[AnnouncedService]) -> list[str] | None:
    """The ports that answer at the address of these Services; None if some are not known."""
    if any(service.ports is None for service in services):
        return None
    return sorted({port for service in services for port in service.ports or ()})


def _best(
    address: str,
    services: Sequence[AnnouncedService],
    required: frozenset[str] | None,
    ranks: Iterable[frozenset[str]],
    incumbents: Mapping[str, int],
) -> str | None:
    """The node for an address, from the first set that has one: an incumbent, or one with an endpoint."""
    endpoints = frozenset(node for service in services for node in service.endpoints)
    for rank in ranks:
        nodes = rank
        if holders := [
            name for name in incumbents if name in rank and (required is None or name in required)
        ]:
            latest = max(incumbents[name] for name in holders)
            nodes = frozenset(name for name in holders if incumbents[name] == latest)
        if preferred := nodes & (endpoints if required is None else required):
            return _first(address, preferred)
        if nodes and required is None:
            return _first(address, nodes)
    return None


def _why(node: str, services: Sequence[AnnouncedService]) -> str:
    has_endpoint = any(node in service.endpoints for service in services)
    return "it has a ready endpoint" if has_endpoint else "it forwards to endpoints elsewhere"


def _why_none(failures: Mapping[str, str]) -> str:
    """Why none of the nodes that can announce other addresses has this one."""
    if failures:
        return f"{min(failures)} cannot hold it: {failures[min(failures)]}"
    return "externalTrafficPolicy is Local, and no node that can announce it has a ready endpoint"


def _required(services: Sequence[AnnouncedService]) -> frozenset[str] | None:
    """
    The nodes that can serve all Services with the policy `Local`; None if any node can.

    A Service takes the address from no other one: not if it has no endpoints, and not if they are on other
    nodes than those of older Services.
    """
    required: frozenset[str] | None = None
    for service in sorted(services, key=lambda service: (service.created, service.name)):
        if service.is_local and service.endpoints:
            nodes = frozenset(service.endpoints)
            required = nodes if required is None else required & nodes or required
    return required
