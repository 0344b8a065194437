"""Translates one rule of a NetworkPolicy into sets and ports. This module performs no I/O."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from typing import NamedTuple

from weaveipam.client.responses import PolicyPorts, PolicyRule
from weaveipam.daemon.kubernetes.policies.model import PEERS_FIELD, Direction, PodSet, Selector, ranges_of
from weaveipam.kube.client import Object

PAIR_COST, SET_COST, RANGE_COST = 20, 100, 10
"""What a pair of a peer and a port, a set, and a range of an `ipBlock` cost, relative to a pod's address."""
_REQUIREMENTS_PER_SET, _VALUES_PER_REQUIREMENT = 4, 16
"""Every pod is compared with a set's selectors, so long ones cost as much as several sets."""
_PORT_MAX = 65535


class Rule(NamedTuple):
    """An entry of a policy's `ingress` or `egress`."""

    direction: Direction
    is_for_everyone: bool
    """Whether the rule lists no peers."""
    pods: tuple[PodSet, ...]
    ranges: list[list[str]]
    numbered: list[PolicyPorts]
    named: list[tuple[str, str]]
    """The protocol and the name of each named port."""

    @classmethod
    def parse(cls, namespace: str, direction: Direction, rule: Object, cost_max: int) -> Rule | None:
        """Parses a rule of a policy in `namespace`. Returns None if it costs too much, or has a bad CIDR."""
        peers = rule.get(PEERS_FIELD[direction]) or ()
        blocks = [it["ipBlock"] for it in peers if it.get("ipBlock")]
        if RANGE_COST * sum(1 + len(it.get("except") or ()) for it in blocks) > cost_max:
            return None
        try:
            ranges = ranges_of(blocks)
        except ValueError:
            return None
        pods = dict.fromkeys(PodSet.of_peer(namespace, it) for it in peers if not it.get("ipBlock"))
        parsed = cls(direction, not peers, tuple(pods), ranges, [], [])
        for entry in rule.get("ports") or ():
            protocol, port = entry.get("protocol", "TCP"), entry.get("port")
            if isinstance(port, str):
                parsed.named.append((protocol, port))
            else:
                last = entry.get("endPort") or port or _PORT_MAX
                parsed.numbered.append({"protocol": protocol, "first": port or 0, "last": last, "named": ""})
        return parsed if parsed.cost <= cost_max else None

    @property
    def pair_count(self) -> int:
        """The number of pairs of a peer and a port, each of which is a rule in the kernel."""
        return max(1, len(self.pods) + bool(self.ranges)) * max(1, len(self.numbered) + len(self.named))

    @property
    def cost(self) -> int:
        """What the rule costs without the addresses of pods. It is known before the rule is compiled."""
        peer_sets = sum(map(_weight_of, self.pods)) + bool(self.ranges)
        port_sets = len(self.named) * (max(1, peer_sets) if self.direction == "egress" else 1)
        return (
            PAIR_COST * self.pair_count + SET_COST * (peer_sets + port_sets) + RANGE_COST * len(self.ranges)
        )

    def compile(
        self, namespace: str, selector: Selector, acquire: Callable[[PodSet], str], blocks: str
    ) -> Iterator[PolicyRule]:
        """
        Yields the rules for the kernel.

        Args:
            namespace: The namespace of the policy.
            selector: The policy's `podSelector`.
            acquire: Returns the name of a set of pods.
            blocks: The name of the set that has `ranges`.
        """

        def ports_of(destinations: PodSet) -> list[PolicyPorts]:
            sets = ((port[0], acquire(destinations._replace(named_port=port))) for port in self.named)
            return [{"protocol": protocol, "first": 0, "last": 0, "named": name} for protocol, name in sets]

        if not (self.is_for_everyone or self.pods or self.ranges):
            return  # the exceptions of its `ipBlock` leave nothing
        others = [blocks] if self.ranges else []
        if self.direction == "ingress":
            ports = self.numbered + ports_of(PodSet(namespace, selector, is_local=True))
            yield {"peers": [*map(acquire, self.pods), *others], "ports": ports}
            return
        if self.numbered or not self.named:
            yield {"peers": [*map(acquire, self.pods), *others], "ports": self.numbered}
        # A named port resolves on the destination, so its set also decides who the peer is.
        if self.named and self.pods:
            yield {"peers": [], "ports": [port for pods in self.pods for port in ports_of(pods)]}
        if self.named and (self.is_for_everyone or others):
            yield {"peers": others, "ports": ports_of(PodSet(()))}


def _weight_of(pods: PodSet) -> int:
    """Returns as how many sets one set counts."""
    selectors = pods.pods if isinstance(pods.namespaces, str) else (*pods.namespaces, *pods.pods)
    length = sum(1 + len(it.values) // _VALUES_PER_REQUIREMENT for it in selectors)
    return max(1, math.ceil(length / _REQUIREMENTS_PER_SET))
