"""
Moves layer 2 addresses back to their homes, so that traffic uses all nodes. This module performs no I/O.

The *home* of an address is the node that the election would choose if nobody held it. Only the holder decides
when the address moves there, so the daemons need no common clock. It *offers* the address in its profile,
which makes all daemons elect as if it were no incumbent. `forwarding` keeps the connections open.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.services.candidates import Candidates, Rule, Segment
from weaveipam.daemon.kubernetes.services.forwarding import Chains
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, parse_address
from weaveipam.daemon.kubernetes.services.ranking import elect_node
from weaveipam.daemon.kubernetes.services.rendezvous import Rendezvous

SETTLE_S = 180.0
"""Seconds for which an address must have had the same home, and no obstacle, before it moves there."""
DOUBLINGS_MAX = 7
"""How often that time doubles for an address that keeps coming back, because its home or its pod flaps."""
MEMORY_S = 86_400.0
"""Seconds after an address's last offer at which its wait is `SETTLE_S` again."""
INHERITED_S = 86_400.0
"""Seconds for which an address stays with another load balancer's node, which may still respond for it."""
OFFER_S = 5.0
"""Seconds for which an offer stands. That suffices for a move, so a node gives up one address at a time."""

_choose_by_hash = Rendezvous().first
"""Homes have their own cache, because the election of a held address has only one candidate."""


class Home(NamedTuple):
    """The home of an address."""

    node: str
    obstacle: str = ""
    """Why the address must not move there from its holder, as a clause. Empty if it may."""

    def explain(self, holder: str) -> str:
        """Returns why `holder` announces the address."""
        if holder == self.node:
            return "that node is the address's home"
        if self.obstacle:
            return f"{self.obstacle}. The address does not move to its home {self.node}"
        return f"it held the address first. The address moves to its home {self.node} after a calm period"


class Homes:
    """The homes of all addresses, for one view of the cluster."""

    def __init__(self, candidates: Candidates, chains: Chains, profiles: Mapping[str, NodeProfile]) -> None:
        self._candidates = candidates
        self._chains = chains
        self._profiles = profiles

    def find(
        self,
        address: str,
        services: Sequence[AnnouncedService],
        rule: Rule,
        holder: str,
        failed: Collection[str],
    ) -> Home | None:
        """Returns the home of an address, or None if no node is eligible. The `failed` nodes are not."""
        segment = self._candidates.local(rule, parse_address(address))
        ranks = segment.ranks(address, services, (), failed)
        home = elect_node(address, services, ranks, {}, segment.preferences, _choose_by_hash)
        if home is None:
            return None
        if home == holder:
            return Home(home)
        if not rule.rebalances:
            return Home(home, "its pool has rebalance = false")
        obstacle = _why_clients_would_notice(services)
        return Home(home, obstacle or self._why_not_forwarded(address, rule, segment, holder, home))

    def _why_not_forwarded(self, address: str, rule: Rule, segment: Segment, holder: str, home: str) -> str:
        """Returns why the connections to an address might not survive a move between two nodes, or ""."""
        if others := [name for name in self._chains.of(address) if name != holder]:
            return f"it still forwards connections to {listed(others)}"
        for name, other in ((home, holder), (holder, home)):
            if name not in (segment.verdicts.fit if name == home else segment.steady):
                return f"{name} is not healthy"
            if not self._profiles[name].can_forward:
                return f"{name} cannot forward connections, because of its kernel, Service proxy or network"
            has_hop = self._chains.hop(address, name, other, segment.devices)
            if not has_hop or self._candidates.other_devices(rule, segment, name, rule.version):
                return f"forwarding needs IPv{rule.version} addresses of both nodes on the clients' network"
        return f"{home} is cordoned" if home in segment.preferences.cordoned else ""


def _why_clients_would_notice(services: Sequence[AnnouncedService]) -> str:
    """Returns why clients of these Services would notice a move although it is forwarded, or ""."""
    for service in services:
        if not service.ports:
            return f"kube-proxy may not serve {service.name}"
        if others := [port for port in service.ports if not port.endswith("/TCP")]:
            return f"a move could break the flows to port {others[0]}"
        if service.has_affinity:
            return f"a move would end the session affinity of {service.name}"
    return ""


class _Offers(NamedTuple):
    """The recent offers of one address."""

    number: int = 0
    last_at: float = -math.inf


class HomeMoves:
    """Decides when this node offers which of its addresses."""

    def __init__(self) -> None:
        self.offered: str | None = None
        """The address that this node offers."""
        self.due_at = math.inf
        """When `step` may change `offered` even if no home changes."""
        self._waiting: dict[str, tuple[float, str]] = {}
        """For each address that may move, when it is due, and its home."""
        self._recent: dict[str, _Offers] = {}
        self._inherited_until: dict[str, float] = {}
        self._next_at = -math.inf
        """When the latest offer ends."""

    def note_inherited(self, address: str, now: float) -> None:
        """Notes that this node is about to take an address from another load balancer on this node."""
        self._inherited_until[address] = now + INHERITED_S

    def step(self, homes: Mapping[str, str | None], now: float, *, is_taken: bool) -> None:
        """
        Updates `offered`.

        Args:
            homes: The node to which each changed address may move, or None if it must stay or is not here.
            now: The current time.
            is_taken: Whether another node holds the offered address. The offer then stays until its end,
                because it tells the other daemons why the address has moved.
        """
        for address, home in homes.items():
            if address in self._waiting and self._waiting[address][1] == home:
                continue
            self._waiting.pop(address, None)
            if home is not None:
                self._waiting[address] = now + self._wait_s(address, now), home
            if address == self.offered and not is_taken:
                self.offered = None
        if now >= self._next_at:
            self.offered = None
            if self._waiting and now >= min(self._waiting.values())[0]:
                self._offer(min(self._waiting, key=lambda it: (self._waiting[it], it)), now)
        first_at = min(self._waiting.values())[0] if self._waiting else math.inf
        self.due_at = self._next_at if self.offered else max(self._next_at, first_at)

    def _offer(self, address: str, now: float) -> None:
        self._recent = {key: it for key, it in self._recent.items() if now < it.last_at + MEMORY_S}
        self._recent[address] = _Offers(self._recent.get(address, _Offers()).number + 1, now)
        # This applies if the home does not take the address.
        self._waiting[address] = now + self._wait_s(address, now), self._waiting[address][1]
        self.offered, self._next_at = address, now + OFFER_S

    def _wait_s(self, address: str, now: float) -> float:
        recent = self._recent.get(address, _Offers())
        doublings = min(recent.number, DOUBLINGS_MAX) if now < recent.last_at + MEMORY_S else 0
        return max(SETTLE_S * (1 << doublings), self._inherited_until.get(address, now) - now)
