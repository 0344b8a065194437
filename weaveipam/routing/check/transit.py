"""
Chooses the addresses of transit probes.

A *transit probe* goes from an unused address of this node to any address of another node, so it looks like
pod traffic and needs no allocation. As in `traceroute`, its TTL is 1, so it reaches neither a pod nor the
other node's input firewall. That node's kernel responds with an ICMP error, even while weaveipam is down.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address
from itertools import islice

from ring.address import Family, Range
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.model import Address, Prefix, View

REST_S = 4.2
"""Seconds after which Linux's default rate limits allow two more ICMP errors to the same address."""
_TRIES = 8
"""How many addresses are examined for each source that is needed."""


class Sources:
    """Rations source addresses among threads, so that the ICMP rate limit does not look like packet loss."""

    def __init__(self) -> None:
        self._resting_until: dict[Address, float] = {}
        self._lock = threading.Lock()

    def take(self, family: Family, own: Range, count: int, *, wait: bool = False) -> list[Address]:
        """
        Returns up to `count` addresses from `own`, each of which may send two probes to every node.

        With `wait`, this takes up to `REST_S` seconds if too many of the addresses were used recently.
        """
        with self._lock, Netlink() as netlink:
            now = time.monotonic()
            resting = self._resting_until = {it: end for it, end in self._resting_until.items() if end > now}
            candidates = random_addresses(family, own, _TRIES * count)
            candidates.sort(key=lambda it: resting.get(it, now))
            unused = (it for it in candidates if not look_up(netlink, it).device.name)
            # A pod's address is the last resort, because it has network policies.
            taken = [*islice(unused, count)] or candidates[:count]
            taken = [it for it in taken if resting.get(it, now) <= now + wait * REST_S]
            ready_at = max((resting.get(it, now) for it in taken), default=now)
            resting.update(dict.fromkeys(taken, ready_at + REST_S))
        time.sleep(ready_at - now)
        return taken


def largest_ranges(view: View, prefixes: Sequence[Prefix], family: Family) -> Mapping[str, Range]:
    """Returns the largest routed range of each node that has one."""
    routed = [(int(prefix[0]), int(prefix[-1])) for prefix in prefixes if prefix.version == family]
    pieces = [
        piece
        for piece in view.owned
        if piece.family is family and any(first <= piece.range.start <= last for first, last in routed)
    ]
    pieces.sort(key=lambda piece: piece.range.stop - piece.range.start)
    return {piece.member: piece.range for piece in pieces}


def random_addresses(family: Family, addresses: Range, count: int) -> list[Address]:
    """Returns up to `count` distinct addresses of a range."""
    numbers = range(addresses.start, addresses.stop)[: 1 << 30]  # `len` fails for a large IPv6 range
    chosen = random.sample(numbers, min(count, len(numbers)))
    return [IPv4Address(number) if family is Family.V4 else IPv6Address(number) for number in chosen]


def random_address(family: Family, addresses: Range) -> Address:
    """Returns any address of a range."""
    return random_addresses(family, addresses, 1)[0]
