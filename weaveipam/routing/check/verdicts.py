"""
Traces a test packet through a firewall's chains to determine whether it is dropped.

A rule may depend on state that is not known here, such as a rate limit or an ipset. In that case both
outcomes are followed, and the packet counts as dropped only if it is dropped on every path, so a finding is
never a guess. This module performs no I/O.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterable, Iterator
from ipaddress import ip_address
from itertools import islice, takewhile
from typing import Literal, NamedTuple, TypeAlias

from weaveipam.routing.kernel import rules
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.packets import IP, IPV6
from weaveipam.routing.kernel.rules import Known, Rule, Verdict
from weaveipam.routing.model import Address, Device, Prefix

Hook: TypeAlias = Literal["input", "forward", "output"]

_KUBE_PROXY_MARK = rules.MARK.masked(rules.word(0x4000))
"""kube-proxy's masquerade mark, which only packets to Services have."""
_DEPTH_MAX = 32
"""A limit on nested jumps. The kernel forbids loops, but chains can change while they are being read."""
_NAMED_MAX = 64
"""The most source addresses of a firewall that are traced. One with more is assumed to admit some."""


class Insiders(NamedTuple):
    """The addresses of the cluster itself."""

    pods: frozenset[Prefix]
    nodes: frozenset[Address]


class Packet(NamedTuple):
    """A hypothetical packet, which is the first of its connection unless it `is_reply`."""

    hook: Hook
    source: Address
    destination: Address
    protocol: Literal["tcp", "udp"]
    port: int
    """The destination port."""
    incoming: Device = Device()
    outgoing: Device = Device()
    source_port: int = 49731
    is_dnat: bool = False
    """Whether kube-proxy has rewritten the destination. The packet's `port` and mark are then unknown."""
    insiders: Insiders | None = None
    """If set, the packet stands for those of all other clients."""
    is_to_any_pod: bool = False
    """Whether `destination` and `outgoing` are unknown, because another program provides the pod network."""
    is_reply: bool = False


class _ChainResult(NamedTuple):
    """The possible outcomes of a chain for one packet."""

    may_pass: bool = False
    may_return: bool = False
    dropped_in: str = ""


class Tracer:
    """Traces packets through one table. `rules_of` returns a chain's rules, or None for an unknown target."""

    def __init__(self, rules_of: Callable[[str], Iterable[Rule] | None]) -> None:
        self._rules_of = rules_of
        self._chains: dict[str, list[Rule]] = {}

    def dropping_chain(self, packet: Packet, base: str, *, policy_drops: bool) -> str | None:
        """Returns the name of the chain that drops a packet entering `base`, or None if it may pass."""

        def trace(source: Address) -> str | None:
            result = self._trace(_known_bytes(packet._replace(source=source)), base, {}, 0)
            if result.may_pass or (result.may_return and not policy_drops):
                return None
            return base if result.may_return else result.dropped_in

        chain = trace(packet.source)
        if chain is None or packet.insiders is None:
            return chain
        # A firewall that drops one outside client's packet may admit that of another client.
        named = [*islice(self._named_sources(packet.source.version), _NAMED_MAX)]
        clients = {it for it in named if not (it.is_loopback or it.is_link_local)}
        pods, nodes = packet.insiders
        outsiders = (it for it in clients - nodes if not any(it in prefix for prefix in pods))
        return chain if len(named) < _NAMED_MAX and all(map(trace, outsiders)) else None

    def _named_sources(self, version: int) -> Iterator[Address]:
        """Yields the start of each source range in the chains read so far, and possibly other addresses."""
        field = rules.SOURCE[version]
        matches = (match for chain in self._chains.values() for rule in chain for match in rule.matches)
        for match in filter(lambda match: match.reads(field), matches):
            for value in match.keys or (low for low, _ in match.ranges):
                # A prefix of whole bytes is shorter than an address, and a concatenation is longer.
                for start in range(0, max(len(value) - field.size, 0) + 1, 4):
                    yield ip_address(value[start : start + field.size].ljust(field.size, b"\0"))

    def _trace(self, known: Known, chain: str, cache: dict[str, _ChainResult], depth: int) -> _ChainResult:
        """Returns the possible outcomes of a chain. `cache` has the outcomes of the chains that it calls."""
        if chain not in self._chains and (found := self._rules_of(chain)) is not None:
            self._chains[chain] = [*found]
        if depth > _DEPTH_MAX or chain not in self._chains:
            return _ChainResult(may_pass=True)
        may_return = False
        for (action, target), is_certain in _verdicts(self._chains[chain], known):
            if target and target not in cache:
                cache[target] = self._trace(known, target, cache, depth + 1)
            result = cache.get(target) or _ChainResult(
                action not in {"drop", "return"}, action == "return", chain
            )
            if result.may_pass:
                return result
            # A return from the target continues in this chain after a `jump`, but leaves it after a `goto`.
            continues = action == "jump" and result.may_return
            may_return |= result.may_return and not continues
            if is_certain and not continues:
                return _ChainResult(may_return=may_return, dropped_in=result.dropped_in)
        return _ChainResult(may_return=True)


def _verdicts(chain: Iterable[Rule], known: Known) -> Iterator[tuple[Verdict, bool]]:
    """Yields the verdict of each rule that may match a packet, and whether it certainly does."""
    is_dnat = rules.CT_STATUS.read(known) != bytes(4)
    marks = {} if is_dnat else rules.known_bytes({rules.MARK: b""})
    for rule in chain:
        tests = (
            match.test(marks if match.fields == (_KUBE_PROXY_MARK,) else known) for match in rule.matches
        )
        results = [*takewhile(lambda result: result is not False, tests)]
        if rule.verdict and len(results) == len(rule.matches):
            yield next((it for it in results if isinstance(it, Verdict)), rule.verdict), None not in results


def _known_bytes(packet: Packet) -> Known:
    version = packet.source.version
    protocol = bytes([socket.IPPROTO_TCP if packet.protocol == "tcp" else socket.IPPROTO_UDP])
    values = {
        rules.ETHER_PROTOCOL: {4: IP, 6: IPV6}[version].to_bytes(2),
        rules.IP_FAMILY: bytes([FAMILIES[version]]),
        rules.IP_PROTOCOL: protocol,
        rules.NEXT_HEADER[version]: protocol,
        rules.SOURCE[version]: packet.source.packed,
        rules.SOURCE_PORT: packet.source_port.to_bytes(2),
        rules.IN_INDEX: rules.word(packet.incoming.number),
        rules.IN_NAME: os.fsencode(packet.incoming.name),
        rules.IS_LOCAL: bytes([packet.hook == "input"]),
        rules.CT_STATE: rules.word(rules.CT_ESTABLISHED if packet.is_reply else rules.CT_NEW),
        rules.CT_STATUS: rules.word(rules.IPS_DST_NAT if packet.is_dnat else 0),
    }
    if not packet.is_to_any_pod:
        values[rules.DESTINATION[version]] = packet.destination.packed
        values[rules.OUT_INDEX] = rules.word(packet.outgoing.number)
        values[rules.OUT_NAME] = os.fsencode(packet.outgoing.name)
    if not packet.is_dnat:
        values[rules.DESTINATION_PORT] = packet.port.to_bytes(2)
    return rules.known_bytes(values)
