"""
Follows a made-up packet through the chains of a firewall, to see whether it is dropped. Without I/O.

A rule may depend on something that is not known here, such as a rate or an ipset. Then both ways are
followed, and the packet counts as dropped only if it is on all of them. So a finding is no guess.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Literal, NamedTuple, TypeAlias

from weaveipam.routing.model import Address

Hook: TypeAlias = Literal["input", "forward", "output"]
Action: TypeAlias = Literal["accept", "drop", "return", "jump", "goto"]

_DEPTH_MAX = 32
"""The kernel allows no loops, but chains can change while they are read."""


class Device(NamedTuple):
    """A network interface."""

    name: str = ""
    number: int = 0
    """The kernel's index."""


class Packet(NamedTuple):
    """The first packet of a connection."""

    hook: Hook
    source: Address
    destination: Address
    protocol: Literal["tcp", "udp"]
    port: int
    """Of the destination."""
    incoming: Device = Device()
    outgoing: Device = Device()
    source_port: int = 49731


class Step(NamedTuple):
    """The verdict of a rule that matches a packet, or may match it."""

    action: Action
    is_certain: bool = True
    chain: str = ""
    """The target of `jump` and `goto`."""


Steps: TypeAlias = Callable[[str], Iterable[Step]]
"""The steps of one packet in a chain, in the order of its rules."""


class _Fate(NamedTuple):
    """The ways on which a packet can leave a chain."""

    may_pass: bool = False
    may_return: bool = False
    dropped_in: str = ""


def dropping_chain(steps: Steps, base: str, *, policy_drops: bool) -> str | None:
    """The name of the chain that drops a packet which enters the chain `base`; None if it may pass."""
    fate = _fate(steps, base, {}, 0)
    if fate.may_pass or (fate.may_return and not policy_drops):
        return None
    return base if fate.may_return else fate.dropped_in


def _fate(steps: Steps, chain: str, known: dict[str, _Fate], depth: int) -> _Fate:
    if depth > _DEPTH_MAX:
        return _Fate(may_pass=True)
    may_return = False
    for step in steps(chain):
        if step.chain:
            if step.chain not in known:
                known[step.chain] = _fate(steps, step.chain, known, depth + 1)
            fate = known[step.chain]
        else:
            fate = _Fate(step.action == "accept", step.action == "return", chain)
        if fate.may_pass:
            return fate
        goes_on = step.action == "jump" and fate.may_return
        may_return |= fate.may_return and not goes_on
        if step.is_certain and not goes_on:
            return _Fate(may_return=may_return, dropped_in=fate.dropped_in)
    return _Fate(may_return=True)
