"""Which nodes can announce an address, by their profiles and by the pool of the address. Without I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_network
from typing import NamedTuple
from zlib import crc32

from weaveipam.core.protocol.node_profile import Address, Link, Network, NodeProfile
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.kubernetes.services.presence import ClusterView, Presence, has_any
from weaveipam.kube.service_status import Announcers

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The label of nodes that announce nothing."""
_SETTINGS = "the announcers of its pool, or the LBNodeAgents of its group"


class Rule(NamedTuple):
    """The announcers that a pool or group allows, and whether the pool has `fast_failover`."""

    entries: tuple[Announcers, ...] = (Announcers(),)
    is_fast: bool = False

    @property
    def labels(self) -> str:
        """Its selectors, for people. Empty if it selects all nodes."""
        selectors = [entry.selector for entry in self.entries]
        return " or ".join(selectors) if all(selectors) else ""

    @property
    def names(self) -> str:
        """Its interfaces, for people."""
        return " or ".join(dict.fromkeys(name for entry in self.entries for name in entry.interfaces))

    def entry_of(self, node: NodeProfile) -> Announcers | None:
        """The first entry that selects a node."""
        matches = (entry for entry in self.entries if _is_selected(node, entry.selector))
        return next(matches, None)


def _is_selected(node: NodeProfile, selector: str) -> bool:
    return not selector or crc32(selector.encode()) in node.selectors


def _allows(entry: Announcers, link: Link) -> bool:
    """Whether an interface may get the addresses, if it is up."""
    is_named = not entry.interfaces or any(_matches(pattern, link.name) for pattern in entry.interfaces)
    return is_named and link.state != "unused"


def _matches(pattern: str, name: str) -> bool:
    try:
        return re.fullmatch(pattern, name) is not None
    except re.error:  # patterns from an LBNodeAgent or from raw pool labels are not validated
        return False


class PoolRules:
    """The rules of all pools for Services. `others` are the announcers in the status of Services."""

    def __init__(self, pools: Iterable[Pool] = (), others: Iterable[Announcers] = ()) -> None:
        entries = (
            (pool, Announcers(pool.announcer_selector or pool.node_selector, pool.announcer_interfaces))
            for pool in pools
        )
        self._ranges = [
            (part, entry, pool.fast_failover)
            for pool, entry in entries
            if any(entry) or pool.fast_failover
            for part in pool.ranges
        ]
        known = (*others, *(entry for _, entry, _ in self._ranges))
        self._selectors = {entry.selector for entry in known if entry.selector}
        self._interfaces = {pattern for entry in known for pattern in entry.interfaces}

    def of(self, address: Address, others: tuple[Announcers, ...]) -> Rule:
        """The rule of the pool that has an address, or else that of `others`, or else no limit."""
        number, rule = int(address), Rule(others) if others else Rule()
        for part, entry, is_fast in self._ranges:
            if part.family == address.version and part.range.start <= number < part.range.stop:
                return Rule((entry,) if any(entry) else rule.entries, is_fast)
        return rule

    def applied(self, node: NodeProfile, labels: Mapping[str, str]) -> NodeProfile:
        """The abilities of this node, with what its labels mean, and without spare interfaces."""
        matched = sorted(crc32(text.encode()) for text in self._selectors if _selects(text, labels))
        return node._replace(
            links=tuple(filter(self._matters, node.links)),
            selectors=tuple(matched),
            is_excluded=EXCLUDED in labels and not node.ignores_label,
        )

    def _matters(self, link: Link) -> bool:
        """False for a spare interface. Those of SR-IOV move to pods, and would change the profile."""
        is_spare = link.state == "down" and not (link.addresses or link.is_default)
        return not is_spare or any(_matches(pattern, link.name) for pattern in self._interfaces)


def _selects(text: str, labels: Mapping[str, str]) -> bool:
    try:
        return parse_selector(text).matches(labels)
    except ValueError:  # as in `_matches`
        return False


class Segment(NamedTuple):
    """The nodes that can announce some addresses now."""

    devices: Mapping[str, str]
    """The interface of each. Empty texts for remote addresses."""
    nodes: frozenset[str]
    answering: frozenset[str]
    """Those whose link is not silent."""
    steady: frozenset[str]
    """Those of them whose pod is ready, and whose link was not down a moment ago."""
    allowed: frozenset[str]
    """All that could announce if their processes ran."""
    why_none: str
    """If there are none: the first condition that no node meets, and what helps."""
    is_sticky: bool
    """Whether all of `nodes` respect incumbents. One that does not would take their addresses anyway."""


class Candidates:
    """The nodes at one moment."""

    def __init__(self, cluster: ClusterView, presence: Presence) -> None:
        self._presence = presence
        self._profiles = profiles = cluster.profiles
        self._live = cluster.live
        self._hosts = cluster.hosts
        self._links: dict[Network, list[tuple[str, Link]]] = {}
        for name, node in profiles.items():
            for link in node.links:
                if link.state == "unused":
                    continue
                for network in link.networks:
                    self._links.setdefault(network, []).append((name, link))
        self._lengths = sorted({(network.version, network.prefixlen) for network in self._links})
        self._segments: dict[tuple[Rule, tuple[Network, ...] | None], Segment] = {}
        self._selections: dict[Rule, dict[str, Announcers]] = {}

    def networks_of(self, address: Address) -> tuple[Network, ...]:
        """The networks of any node that contain an address, the largest first."""
        lengths = (length for version, length in self._lengths if version == address.version)
        around = (ip_network((address, length), strict=False) for length in lengths)
        return tuple(network for network in around if network in self._links)

    def local(self, rule: Rule, address: Address) -> Segment:
        """The nodes for a local address."""
        key = (rule, self.networks_of(address))
        if key not in self._segments:
            self._segments[key] = self._segment(rule, self._places(*key))
        return self._segments[key]

    def remote(self, rule: Rule) -> Segment:
        """The nodes for a remote address."""
        if (rule, None) not in self._segments:
            places = dict.fromkeys(self._selected(rule), Link(""))
            self._segments[rule, None] = self._segment(rule, places)
        return self._segments[rule, None]

    def _selected(self, rule: Rule) -> dict[str, Announcers]:
        if rule not in self._selections:
            found = ((name, rule.entry_of(node)) for name, node in self._profiles.items())
            self._selections[rule] = {name: entry for name, entry in found if entry is not None}
        return self._selections[rule]

    def _places(self, rule: Rule, networks: Sequence[Network]) -> dict[str, Link]:
        """
        The interface of each selected node that has one, also if that is down.

        Only if none of them is in the network of the address, any interface can be on its segment.
        """
        selected = self._selected(rule)
        inside = (entry for network in reversed(networks) for entry in self._links[network])
        entries = [
            (name, link) for name, link in inside if name in selected and _allows(selected[name], link)
        ]
        entries = entries or [
            (name, link) for name in selected for link in self._uplinks(selected[name], name)
        ]
        places: dict[str, Link] = {}
        for name, link in sorted(entries, key=lambda entry: entry[1].state == "down"):
            places.setdefault(name, link)
        return places

    def _uplinks(self, entry: Announcers, name: str) -> list[Link]:
        """The interfaces of a node for an address outside its networks, the best first."""
        host = self._hosts.get(name)
        links = [link for link in self._profiles[name].links if link.hardware and _allows(entry, link)]
        main = [link for link in links if link.is_default]
        main = main or [link for link in links if any(own.ip == host for own in link.addresses)]
        return [*main, *links] if entry.interfaces else main

    def _segment(self, rule: Rule, places: Mapping[str, Link]) -> Segment:
        nodes = self._profiles
        included = [name for name in places if not nodes[name].is_excluded]
        live = [name for name in included if name in self._live]
        running = [name for name in live if nodes[name].is_running]
        up = {name: places[name].name for name in running if places[name].state != "down"}
        named = f"named {rule.names}" if rule.names else "in its network"
        conditions = (
            (any(node.is_running for node in nodes.values()), "weaveipam routes runs on no node. Start it"),
            (self._selected(rule), f"no node has the labels {rule.labels}. Label one, or change {_SETTINGS}"),
            (places, f"no node has an interface {named}. Check routes.interfaces, and {_SETTINGS}"),
            (included, f"its nodes have the label {EXCLUDED}. Remove it, or set routes.ignore_exclude_label"),
            (live, f"its nodes are down: {_some(included)}"),
            (running, f"weaveipam routes does not run on {_some(live)}. Start it"),
            (up, f"the link is down: {_some([f'{places[name].name} of {name}' for name in running])}"),
        )
        silent = self._presence.quiet if rule.is_fast else self._presence.silent
        answering = frozenset(name for name in up if not has_any(places[name], silent))
        allowed = frozenset(name for name in included if places[name].state != "down")
        steady = (name for name in answering if nodes[name].is_ready and places[name].state == "up")
        why_none = next((why for nodes_left, why in conditions if not nodes_left), "")
        is_sticky = all(nodes[name].terms is not None for name in up)
        return Segment(up, frozenset(up), answering, frozenset(steady), allowed, why_none, is_sticky)


def _some(texts: Sequence[str], most: int = 3) -> str:
    more = f" and {len(texts) - most} more" if len(texts) > most else ""
    return ", ".join(sorted(texts)[:most]) + more
