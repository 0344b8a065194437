"""Which nodes can announce an address, by their profiles and by the pool of the address. Without I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import ip_network
from typing import NamedTuple
from zlib import crc32

from weaveipam.protocol.abilities import Abilities, Address, Link, Network
from weaveipam.protocol.selectors import parse_selector
from weaveipam.protocol.values import Pool

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The label of nodes that announce nothing."""


class Rule(NamedTuple):
    """The announcers that a pool allows."""

    selector: str = ""
    interfaces: tuple[str, ...] = ()

    def selects(self, node: Abilities) -> bool:
        """Whether a node has the labels."""
        return not self.selector or crc32(self.selector.encode()) in node.selectors

    def allows(self, link: Link) -> bool:
        """Whether an interface may get the addresses, if it is up."""
        is_named = not self.interfaces or any(_matches(pattern, link.name) for pattern in self.interfaces)
        return is_named and link.state != "unused"


def _matches(pattern: str, name: str) -> bool:
    try:
        return re.fullmatch(pattern, name) is not None
    except re.error:  # an earlier release has accepted it as a label
        return False


class Rules:
    """The rules of all pools for Services."""

    def __init__(self, pools: Iterable[Pool] = ()) -> None:
        rules = (
            (pool, Rule(pool.announcer_selector or pool.node_selector, pool.announcer_interfaces))
            for pool in pools
        )
        self._ranges = [(part, rule) for pool, rule in rules if any(rule) for part in pool.ranges]

    def of(self, address: Address) -> Rule:
        """The rule of the pool that has an address. Without one, all nodes and interfaces are allowed."""
        number = int(address)
        for part, rule in self._ranges:
            if part.family == address.version and part.range.start <= number < part.range.stop:
                return rule
        return Rule()

    def applied(self, node: Abilities, labels: Mapping[str, str]) -> Abilities:
        """The abilities of this node, with what its labels mean."""
        texts = {rule.selector for _, rule in self._ranges if rule.selector}
        matched = sorted(crc32(text.encode()) for text in texts if _selects(text, labels))
        return node._replace(
            selectors=tuple(matched), is_excluded=EXCLUDED in labels and not node.ignores_label
        )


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
    steady: frozenset[str]
    """Those whose pod is ready, and whose link was not down a moment ago."""
    why_none: str
    """If there are none: the first condition that no node meets, and what helps."""


class Candidates:
    """
    The nodes at one moment.

    Args:
        profiles: Of all members that have one, also of dead ones.
        live: Names of the members that are alive.
        ready: Names of the nodes whose weaveipam pod is ready.
        hosts: The address that each member advertises.
    """

    def __init__(
        self,
        profiles: Mapping[str, Abilities],
        live: Collection[str],
        ready: Collection[str],
        hosts: Mapping[str, Address],
    ) -> None:
        self._profiles = profiles
        self._live = live
        self._ready = ready
        self._hosts = hosts
        self._links: dict[Network, list[tuple[str, Link]]] = {}
        for name, node in profiles.items():
            for link in node.links:
                for network in link.networks if link.state != "unused" else ():
                    self._links.setdefault(network, []).append((name, link))
        self._lengths = sorted({(network.version, network.prefixlen) for network in self._links})
        self._segments: dict[tuple[Rule, tuple[Network, ...] | None], Segment] = {}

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
            places = {name: Link("") for name, node in self._profiles.items() if rule.selects(node)}
            self._segments[rule, None] = self._segment(rule, places)
        return self._segments[rule, None]

    def _places(self, rule: Rule, networks: Sequence[Network]) -> dict[str, Link]:
        """
        The interface of each selected node that has one, also if that is down.

        Only if none of them is in the network of the address, any interface can be on its segment.
        """
        inside = [entry for network in reversed(networks) for entry in self._links[network]]
        entries = [(name, link) for name, link in inside if rule.selects(self._profiles[name])]
        entries = [(name, link) for name, link in entries if rule.allows(link)] or [
            (name, link)
            for name, node in self._profiles.items()
            if rule.selects(node)
            for link in self._uplinks(rule, name)
        ]
        places: dict[str, Link] = {}
        for name, link in sorted(entries, key=lambda entry: entry[1].state == "down"):
            places.setdefault(name, link)
        return places

    def _uplinks(self, rule: Rule, name: str) -> list[Link]:
        """The interfaces of a node for an address outside its networks, the best first."""
        host = self._hosts.get(name)
        links = [link for link in self._profiles[name].links if link.hardware and rule.allows(link)]
        main = [link for link in links if link.is_default]
        main = main or [link for link in links if any(own.ip == host for own in link.addresses)]
        return [*main, *links] if rule.interfaces else main

    def _segment(self, rule: Rule, places: Mapping[str, Link]) -> Segment:
        nodes = self._profiles
        included = [name for name in places if not nodes[name].is_excluded]
        live = [name for name in included if name in self._live]
        running = [name for name in live if nodes[name].is_running]
        up = {name: places[name].name for name in running if places[name].state != "down"}
        named = f"named {' or '.join(rule.interfaces)}" if rule.interfaces else "in its network"
        conditions = (
            (any(node.is_running for node in nodes.values()), "weaveipam routes runs on no node. Start it"),
            (
                any(map(rule.selects, nodes.values())),
                f"no node has the labels {rule.selector} of its pool. Label one, or change the pool",
            ),
            (places, f"no node has an interface {named}. Check its pool, and routes.interfaces"),
            (included, f"its nodes have the label {EXCLUDED}. Remove it, or set routes.ignore_exclude_label"),
            (live, f"its nodes are down: {_some(included)}"),
            (running, f"weaveipam routes does not run on {_some(live)}. Start it"),
            (up, f"the link is down: {_some([f'{places[name].name} of {name}' for name in running])}"),
        )
        steady = (name for name in up if name in self._ready and places[name].state == "up")
        why_none = next((why for nodes_left, why in conditions if not nodes_left), "")
        return Segment(up, frozenset(up), frozenset(steady), why_none)


def _some(texts: Sequence[str], most: int = 3) -> str:
    more = f" and {len(texts) - most} more" if len(texts) > most else ""
    return ", ".join(sorted(texts)[:most]) + more
