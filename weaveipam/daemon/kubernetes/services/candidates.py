"""
Determines which nodes can announce a Service address, from their profiles and the address's pool.

A `layer2` or `local` address can only be announced by a node that has an interface on the address's network
segment, whereas a `remote` (BGP) address has no such requirement. An operator can restrict the nodes further.
`election` then chooses among the remaining candidates. This module performs no I/O.

- A *profile* is what a node's daemon publishes about the node through gossip, such as its interfaces.
- A *link* is one network interface in a profile.
- An `Announcers` entry consists of a node label selector and of patterns for interface names. It comes from
  the address's pool or from its service group, which is a PureLB resource.
- A *rule* is the list of entries that applies to an address.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_network
from typing import NamedTuple
from zlib import crc32

from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import Address, Link, Network, NodeProfile
from weaveipam.core.protocol.values import Pool
from weaveipam.core.state.home_ranges import selects_node
from weaveipam.daemon.kubernetes.services.layout import Layout
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.presence import ClusterView, Presence, has_any
from weaveipam.daemon.kubernetes.services.ranking import Preferences, Verdicts
from weaveipam.kube.service_status import Announcers

OTHER_DEVICES_MAX = 16
"""The most additional interfaces on which a node announces an address whose segment is unknown."""
_INTERNAL_DEVICES = re.compile(
    r"antrea|azv|br-[0-9a-f]{12}|br-int|cilium|cni|docker|eni|flannel|genev|kube-|ovn|tap|virbr|vxlan|weave"
)
"""Matches the start of the names of pod networks' and hypervisors' devices, which lead to no client."""
EXCLUDED_ADVICE = "Remove it, or set routes.ignore_exclude_label (in Helm: services.announceFromControlPlane)"
_SETTINGS = "the announcers of its pool, or the LBNodeAgents of its group"


class Rule(NamedTuple):
    """The restrictions on which nodes and interfaces may announce an address."""

    entries: tuple[Announcers, ...] = (Announcers(),)
    is_fast: bool = False
    """Whether the address's pool has the setting `fast_failover`."""
    preferred: str = ""
    """The pool's `preferred_announcers`."""
    rebalances: bool = True
    mode: str = ""
    version: int = 0

    @property
    def is_layer2(self) -> bool:
        """Whether the mode is `layer2`, which also finds the interfaces on which a node has no address."""
        return self.mode == "layer2"

    @property
    def labels(self) -> str:
        """The rule's label selectors, formatted for messages. Empty if the rule selects all nodes."""
        selectors = [entry.selector for entry in self.entries]
        return " or ".join(selectors) if all(selectors) else ""

    @property
    def names(self) -> str:
        """The rule's interface name patterns, formatted for messages."""
        return " or ".join(dict.fromkeys(name for entry in self.entries for name in entry.interfaces))

    def entry_of(self, node: NodeProfile) -> Announcers | None:
        """Returns the first entry that selects the node, or None if no entry does."""
        matches = (entry for entry in self.entries if _is_selected(node, entry.selector))
        return next(matches, None)


def _rule_of(pool: Pool) -> Rule:
    entry = Announcers(pool.announcer_selector or pool.node_selector, pool.announcer_interfaces)
    return Rule((entry,), pool.fast_failover, pool.preferred_announcers, pool.rebalance)


def _is_selected(node: NodeProfile, selector: str) -> bool:
    """
    Returns whether a node matches a label selector.

    A profile does not contain the node's labels. Instead, it lists the CRC-32 of each selector that they
    match.
    """
    return not selector or crc32(selector.encode()) in node.selectors


def _allows(entry: Announcers, link: Link) -> bool:
    """Returns whether the entry allows addresses on an interface, regardless of whether it is up."""
    is_named = not entry.interfaces or any(_matches(pattern, link.name) for pattern in entry.interfaces)
    return is_named and link.state != "unused"


def _matches(pattern: str, name: str) -> bool:
    try:
        return re.fullmatch(pattern, name) is not None
    except re.error:  # patterns from an LBNodeAgent or from raw pool labels are not validated
        return False


class PoolRules:
    """
    The announcer rules of all Service pools.

    Args:
        pools: The Service pools.
        others: The announcers that the status of Services specifies, which come from their service groups.
    """

    def __init__(self, pools: Iterable[Pool] = (), others: Iterable[Announcers] = ()) -> None:
        rules = ((pool, _rule_of(pool)) for pool in pools)
        self._ranges = [(part, rule) for pool, rule in rules if rule != Rule() for part in pool.ranges]
        all_entries = (*others, *(rule.entries[0] for _, rule in self._ranges))
        selectors = (*(it.selector for it in all_entries), *(rule.preferred for _, rule in self._ranges))
        self._selectors = set(filter(None, selectors))
        self._interfaces = {pattern for entry in all_entries for pattern in entry.interfaces}

    def has_ranges_of(self, other: PoolRules) -> bool:
        """Returns whether `of` has the same results as for other rules."""
        return self._ranges == other._ranges

    def of(self, address: Address, others: tuple[Announcers, ...]) -> Rule:
        """
        Returns the rule for an address.

        The announcers of the address's pool take precedence over `others`. If neither restricts the
        announcers, the rule allows all nodes.
        """
        number = int(address)
        matches = (it for part, it in self._ranges if part.family == address.version and number in part.range)
        rule = next(matches, Rule())
        return rule._replace(entries=others) if others and not any(rule.entries[0]) else rule

    def apply_to_profile(self, node: NodeProfile, labels: Mapping[str, str]) -> NodeProfile:
        """
        Returns this node's profile as it is to be published, given the node's labels.

        The result lists the selectors that the labels match, shows whether the node is excluded, and omits
        spare interfaces.
        """
        return node._replace(
            links=tuple(filter(self._is_relevant, node.links)),
            selectors=self.selectors_matching(labels),
            is_excluded=EXCLUDED in labels and not node.ignores_label,
        )

    def selectors_matching(self, labels: Mapping[str, str]) -> tuple[int, ...]:
        """Returns the `NodeProfile.selectors` of a node with these labels."""
        return tuple(sorted(crc32(text.encode()) for text in self._selectors if selects_node(text, labels)))

    def _is_relevant(self, link: Link) -> bool:
        """
        Returns False for a spare interface, which is down, unconfigured and not named by any rule.

        Spare SR-IOV interfaces move into pods, so listing them would keep changing the profile.
        """
        is_spare = link.state == "down" and not (link.addresses or link.routes or link.is_default)
        return not is_spare or any(_matches(pattern, link.name) for pattern in self._interfaces)


class Segment(NamedTuple):
    """
    The nodes that can currently announce the addresses that share a rule and a network segment.

    `nodes`, `responsive` and `steady` are increasingly strict subsets. The election prefers the strictest.
    """

    devices: Mapping[str, str]
    """The name of the interface to use, by node name. The names are empty for remote addresses."""
    nodes: frozenset[str]
    """The live nodes on which `weaveipam routes` runs and the link is not down."""
    responsive: frozenset[str]
    """The subset of `nodes` whose link has not stopped responding to probes."""
    steady: frozenset[str]
    """The subset of `responsive` whose daemon pod is ready, and whose link has not been down recently."""
    allowed: frozenset[str]
    """The nodes that could announce the addresses if their daemon and `weaveipam routes` were running."""
    why_none: str
    """If `nodes` is empty, the first condition that no node meets and its remedy. Otherwise empty."""
    supports_incumbents: bool
    """
    Whether all `nodes` support leaving an address with its current holder.

    A node that publishes no terms (see `terms`) ignores the holder and follows only the hash. If there is
    such a node, the others must do the same, or two nodes would announce the address.
    """
    preferences: Preferences
    verdicts: Verdicts
    is_assumed: bool = False
    """Whether no node's address or route shows where the segment is, so that `devices` are the uplinks."""

    def ranks(
        self,
        address: str,
        services: Sequence[AnnouncedService],
        incumbents: Iterable[str],
        failed: Collection[str],
    ) -> Iterator[frozenset[str]]:
        """Returns the sets of candidates for `elect_node`, without those that `failed` to add the address."""
        by_fitness = self.verdicts.ranks(address, services, incumbents)
        ranks = (*by_fitness, self.steady, self.responsive, self.nodes)
        return (nodes.difference(failed) if failed else nodes for nodes in ranks)


class Candidates:
    """Computes and caches the candidate nodes for addresses, for one view of the cluster."""

    def __init__(self, cluster: ClusterView, presence: Presence, layouts: Mapping[str, Layout]) -> None:
        self._presence = presence
        self._profiles = cluster.profiles
        self._live = cluster.live
        self._hosts = cluster.hosts
        self._layouts = layouts
        self._links: dict[Network, list[tuple[str, Link]]] = {}
        self._routes: dict[Network, list[tuple[str, Link]]] = {}
        for name, layout in layouts.items():
            for network, link in layout.networks:
                self._links.setdefault(network, []).append((name, link))
            for network, link in layout.routes:
                self._routes.setdefault(network, []).append((name, link))
        self._lengths = sorted({(net.version, net.prefixlen) for net in (*self._links, *self._routes)})
        self._segments: dict[tuple[Rule, tuple[Network, ...] | None], Segment] = {}
        self._selections: dict[Rule, dict[str, Announcers]] = {}

    def networks_of(self, address: Address) -> tuple[Network, ...]:
        """Returns the networks on any node's links that contain an address, from largest to smallest."""
        return self._enclosing(address, self._links)

    def _enclosing(self, address: Address, networks: Container[Network]) -> tuple[Network, ...]:
        lengths = (length for version, length in self._lengths if version == address.version)
        enclosing = (ip_network((address, length), strict=False) for length in lengths)
        return tuple(network for network in enclosing if network in networks)

    def local(self, rule: Rule, address: Address) -> Segment:
        """Returns the candidates for a `layer2` or `local` address."""
        networks = self.networks_of(address)
        if rule.is_layer2 and not networks:
            networks = self._enclosing(address, self._routes)
        return self._segment(rule, networks)

    def other_devices(self, rule: Rule, segment: Segment, name: str, version: int) -> tuple[str, ...]:
        """
        Returns the interfaces on which a node announces a `layer2` address, besides the one in `segment`.

        If the segment is only assumed, the clients may also be on a VLAN in which the node has no address.
        """
        if not (rule.is_layer2 and segment.is_assumed):
            return ()
        entry = self._select_nodes(rule)[name]
        names = [
            link.name
            for link in self._profiles[name].links
            if link.hardware and link.state != "down" and _allows(entry, link)
            if not _INTERNAL_DEVICES.match(link.name)
            if link.name != segment.devices[name] and all(own.version != version for own in link.addresses)
        ]
        return tuple(names[:OTHER_DEVICES_MAX])

    def remote(self, rule: Rule) -> Segment:
        """Returns the candidates for a remote address."""
        return self._segment(rule, None)

    def changed_networks(self, earlier: Candidates) -> set[Network]:
        """Returns the networks that have appeared or disappeared since an earlier view of the cluster."""
        return (self._links.keys() ^ earlier._links.keys()) | (self._routes.keys() ^ earlier._routes.keys())

    def changed_nodes(self, earlier: Candidates) -> set[str] | None:
        """
        Returns the nodes whose interface or rank differs in a segment that an earlier view has used.

        Returns None if a segment differs in a way that affects all its nodes.
        """
        names: set[str] = set()
        for (rule, networks), before in earlier._segments.items():
            if any(net not in self._links and net not in self._routes for net in networks or ()):
                continue
            after = self._segment(rule, networks)
            if before.supports_incumbents != after.supports_incumbents or (
                rule.is_layer2 and before.is_assumed != after.is_assumed
            ):
                return None
            names |= (before.steady ^ after.steady) | (
                before.preferences.cordoned ^ after.preferences.cordoned
            )
            names.update(name for name, _ in before.devices.items() ^ after.devices.items())
            names.update(name for name, _ in before.verdicts.faults.items() ^ after.verdicts.faults.items())
        return names

    def _segment(self, rule: Rule, networks: tuple[Network, ...] | None) -> Segment:
        """Returns the candidates for the local addresses in `networks`, or for remote addresses if None."""
        if segment := self._segments.get((rule, networks)):
            return segment
        if networks is None:
            segment = self._build_segment(rule, dict.fromkeys(self._select_nodes(rule), Link("")))
        elif inside := self._links_in(rule, networks):
            segment = self._build_segment(rule, _best_links(inside))
        else:
            selected = self._select_nodes(rule).items()
            uplinks = ((name, link) for name, entry in selected for link in self._uplinks(entry, name))
            segment = self._build_segment(rule, _best_links(uplinks))._replace(is_assumed=True)
        return self._segments.setdefault((rule, networks), segment)

    def _select_nodes(self, rule: Rule) -> dict[str, Announcers]:
        """Returns the nodes that a rule selects, each with the first entry that selects it."""
        if rule not in self._selections and not rule.entries[0].selector:
            self._selections[rule] = dict.fromkeys(self._profiles, rule.entries[0])
        if rule not in self._selections:
            matches = ((name, rule.entry_of(node)) for name, node in self._profiles.items())
            self._selections[rule] = {name: entry for name, entry in matches if entry is not None}
        return self._selections[rule]

    def _links_in(self, rule: Rule, networks: Sequence[Network]) -> list[tuple[str, Link]]:
        """Returns the allowed links in `networks` with their nodes, best first, even if they are down."""
        selected = self._select_nodes(rule)
        indexes = (self._links, self._routes) if rule.is_layer2 else (self._links,)
        inside = (entry for index in indexes for net in reversed(networks) for entry in index.get(net, ()))
        return [(name, link) for name, link in inside if name in selected and _allows(selected[name], link)]

    def _uplinks(self, entry: Announcers, name: str) -> list[Link]:
        """Returns the interfaces that a node can use for an address outside its networks, best first."""
        host = self._hosts.get(name)
        links = [link for link in self._profiles[name].links if link.hardware and _allows(entry, link)]
        main = [link for link in links if link.is_default]
        main = main or [link for link in links if any(str(own.ip) == host for own in link.addresses)]
        return [*main, *links] if entry.interfaces else main

    def _build_segment(self, rule: Rule, links: Mapping[str, Link]) -> Segment:
        """Filters the nodes in `links` condition by condition, and records which condition leaves none."""
        nodes = self._profiles
        included = [name for name in links if not nodes[name].is_excluded]
        live = [name for name in included if name in self._live]
        # A `bgp` address does not need that process, and must not be withdrawn while it restarts.
        running = [name for name in live if nodes[name].is_running or rule.mode == "bgp"]
        up = {name: links[name].name for name in running if links[name].state != "down"}
        unplugged = [f"{links[name].name} of {name}" for name in running if name not in up]
        named = f"named {rule.names}" if rule.names else "in its network"
        runs_anywhere = rule.mode == "bgp" or any(node.is_running for node in nodes.values())
        conditions = (
            (runs_anywhere, "weaveipam routes runs on no node. Start it"),
            (
                self._select_nodes(rule),
                f"no node has the labels {rule.labels}. Label one, or change {_SETTINGS}",
            ),
            (links, f"no node has an interface {named}. Check routes.interfaces, and {_SETTINGS}"),
            (included, f"its nodes have the label {EXCLUDED}. {EXCLUDED_ADVICE}"),
            (live, f"its nodes are down: {_abbreviate(included)}"),
            (running, f"weaveipam routes does not run on {_abbreviate(live)}. Start it"),
            (up, f"the link is down: {_abbreviate(unplugged)}"),
        )
        silent = self._presence.quiet if rule.is_fast else self._presence.silent
        responsive = frozenset(
            name
            for name, device in up.items()
            if not (silent and has_any(self._layouts[name].stand_ins.get(device, links[name]), silent))
        )
        allowed = frozenset(name for name in included if links[name].state != "down")
        steady = frozenset(name for name in responsive if nodes[name].is_ready and links[name].state == "up")
        why_none = next((why for nodes_left, why in conditions if not nodes_left), "")
        supports_incumbents = all(nodes[name].terms is not None for name in up)
        preferred = rule.preferred if self._presence.elects_homes else ""
        preferences = Preferences(
            frozenset(name for name in up if nodes[name].is_cordoned),
            frozenset(name for name in up if not _is_selected(nodes[name], preferred)),
            needs_endpoint=not self._presence.elects_homes,
        )
        verdicts = Verdicts(self._faults_on(rule, links), steady, responsive, nodes)
        return Segment(
            up,
            frozenset(up),
            responsive,
            steady,
            allowed,
            why_none,
            supports_incumbents,
            preferences,
            verdicts,
        )

    def _faults_on(self, rule: Rule, links: Mapping[str, Link]) -> dict[str, tuple[Fault, ...]]:
        """Returns the verdict on each of these links that is unfit for a rule's addresses, by node name."""
        covering = {
            name: tuple(fault for fault in faults if fault.covers(links[name].name, rule.version, rule.mode))
            for name, faults in self._presence.faults.items()
            if name in links
        }
        return {name: faults for name, faults in covering.items() if faults}


def _best_links(entries: Iterable[tuple[str, Link]]) -> dict[str, Link]:
    """Returns each node's first link that is not down, or else its first link."""
    links: dict[str, Link] = {}
    for name, link in sorted(entries, key=lambda entry: entry[1].state == "down"):
        links.setdefault(name, link)
    return links


def _abbreviate(texts: Sequence[str], limit: int = 3) -> str:
    more = f" and {len(texts) - limit} more" if len(texts) > limit else ""
    return ", ".join(sorted(texts)[:limit]) + more
