"""
Traces a test packet through a firewall's chains to determine whether it is dropped.

A rule may depend on state that is not known here, such as a rate limit or an ipset. In that case both
outcomes are followed, and the packet counts as dropped only if it is dropped on every path, so a finding is
never a guess. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Literal, NamedTuple, TypeAlias

from weaveipam.routing.model import Address, Device, Prefix

Hook: TypeAlias = Literal["input", "forward", "output"]
Action: TypeAlias = Literal["accept", "drop", "return", "jump", "goto"]

_DEPTH_MAX = 32
"""A limit on nested jumps. The kernel forbids loops, but chains can change while they are being read."""
_NAMED_MAX = 64
"""The most source addresses of a firewall that are traced. One with more is assumed to admit some."""


class Packet(NamedTuple):
    """A hypothetical first packet of a connection."""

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
    insiders: frozenset[Prefix] | None = None
    """If set, the packet stands for those of all clients outside these networks of pods and nodes."""


class Step(NamedTuple):
    """The verdict of a rule that matches a packet or, if `is_certain` is false, may match it."""

    action: Action
    is_certain: bool = True
    chain: str = ""
    """The target of `jump` and `goto`."""


Steps: TypeAlias = Callable[[str], Iterable[Step]]
"""Returns one packet's steps in the chain with the given name, in rule order."""


class _ChainResult(NamedTuple):
    """The possible outcomes of a chain for one packet."""

    may_pass: bool = False
    may_return: bool = False
    dropped_in: str = ""


def dropping_chain(steps: Steps, base: str, *, policy_drops: bool) -> str | None:
    """Returns the name of the chain that drops a packet entering `base`, or None if the packet may pass."""
    result = _trace_chain(steps, base, {}, 0)
    if result.may_pass or (result.may_return and not policy_drops):
        return None
    return base if result.may_return else result.dropped_in


def admits_other_clients(
    packet: Packet, named: Iterable[Address], trace: Callable[[Packet], str | None]
) -> bool:
    """
    Returns whether a firewall that drops an outside client's packet may admit that of another client.

    `named` has an address of each source range in the rules, and `trace` returns the dropping chain.
    """
    if packet.insiders is None:
        return False
    sources = list(islice(named, _NAMED_MAX))
    return len(sources) == _NAMED_MAX or any(
        trace(packet._replace(source=source)) is None
        for source in set(sources)
        if not (source.is_loopback or source.is_link_local or any(source in it for it in packet.insiders))
    )


def _trace_chain(steps: Steps, chain: str, cache: dict[str, _ChainResult], depth: int) -> _ChainResult:
    """Returns the possible outcomes of a chain. `cache` holds the outcomes of the chains that it calls."""
    if depth > _DEPTH_MAX:
        return _ChainResult(may_pass=True)
    may_return = False
    for step in steps(chain):
        if step.chain:
            if step.chain not in cache:
                cache[step.chain] = _trace_chain(steps, step.chain, cache, depth + 1)
            result = cache[step.chain]
        else:
            result = _ChainResult(step.action == "accept", step.action == "return", chain)
        if result.may_pass:
            return result
        # After a `jump`, a return from the target continues in this chain. After a `goto`, it leaves this
        # chain.
        continues = step.action == "jump" and result.may_return
        may_return |= result.may_return and not continues
        if step.is_certain and not continues:
            return _ChainResult(may_return=may_return, dropped_in=result.dropped_in)
    return _ChainResult(may_return=True)
