"""
Detects a link that is up but passes no traffic, such as a switch port that has lost its VLAN.

Probes alone cannot show this after a restart, because a network may drop all of them. So this module compares
this node's probe results with those that other nodes publish. It performs no I/O.

- A watcher reports a live node's link as *cut off* if it does not respond, although another neighbour does.
- A link is *dead* if it is reported as cut off, and its own node hears nobody on it either. That node
  cannot even announce there, so it also publishes the link as `recovering`, which ranks below unfit links.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

from weaveipam.core.protocol.fitness import LINK_DEAD, Fault
from weaveipam.core.protocol.node_profile import Address, LocalReport, NodeProfile
from weaveipam.daemon.kubernetes.services.presence import Presence
from weaveipam.daemon.kubernetes.services.verdict import CAUSES, Evidence
from weaveipam.daemon.kubernetes.services.watchers import WatchedLink

CONFIRM_S = 3.0
"""Seconds for which the evidence must last, because nodes notice the end of an outage at different times."""
MEMORY_S = 120.0
"""Seconds for which a node remembers that its link was reported as cut off, because watchers restart."""
_UNHEARD = "gets no response from any neighbour on {}, although the link is up"
_DEAD = f"{_UNHEARD} and the segment works for the other nodes"
_UNDECIDED = f"{_UNHEARD} and the other nodes are running, so either its link or theirs passes no traffic"


@dataclass(slots=True)
class _LinkState:
    """What is known about one of this node's links."""

    silent: set[Address] = field(default_factory=set)
    """The watched nodes that have stopped responding according to gossip, and have not been heard since."""
    is_faulty: bool = False
    """Whether the link hears none of the running nodes, although probes are known to have worked."""
    dead_at: float = math.inf
    """When the link starts to count as dead."""
    cut_off_until: float = -math.inf
    """Until when a watcher's report that the link is cut off applies. Any response refutes the report."""

    def update_times(self, now: float, *, is_reported: bool, hears: bool, hears_nobody: bool) -> None:
        """Updates the last two times. Just after a start, neither `hears` nor `hears_nobody` is true."""
        if hears:
            self.cut_off_until = -math.inf
        elif is_reported:
            self.cut_off_until = math.inf
        else:
            self.cut_off_until = min(self.cut_off_until, now + MEMORY_S)
        if hears_nobody and now < self.cut_off_until:
            self.dead_at = min(self.dead_at, now + CONFIRM_S)
        else:
            self.dead_at = math.inf


class LinkHealth:
    """The state of the links on which this node probes its neighbours."""

    def __init__(self) -> None:
        self._links: dict[str, _LinkState] = {}

    @property
    def deadlines(self) -> list[float]:
        """The times at which `apply` may have a new result for the same arguments."""
        return [at for state in self._links.values() for at in (state.dead_at, state.cut_off_until)]

    def evidence(self, now: float) -> Iterator[Evidence]:
        """Yields the evidence against each link that hears nobody."""
        for device, state in self._links.items():
            if state.is_faulty and now >= state.dead_at:
                yield Evidence(Fault(LINK_DEAD, _DEAD.format(device), "broken", device))
            elif state.is_faulty:
                fault = Fault(LINK_DEAD, _UNDECIDED.format(device), device=device)
                yield Evidence(fault, delay_s=CAUSES[LINK_DEAD].confirm_s)

    def apply(
        self, own: NodeProfile, probed: Iterable[WatchedLink], presence: Presence, now: float
    ) -> NodeProfile:
        """Returns this node's profile with the conclusions about its links, and about those it probes."""
        by_device: dict[str, dict[Address, WatchedLink]] = {}
        for link in probed:
            by_device.setdefault(link.device, {})[ip_address(link.address)] = link
        self._links = {device: self._links.get(device) or _LinkState() for device in by_device}
        for device, neighbours in by_device.items():
            own = self._apply_to_link(own, device, neighbours, presence, now)
        # The election does not read these, and would examine all nodes whenever they change.
        return own.with_local(heard=(), unheard=())

    def _apply_to_link(
        self,
        own: NodeProfile,
        device: str,
        neighbours: Mapping[Address, WatchedLink],
        presence: Presence,
        now: float,
    ) -> NodeProfile:
        state = self._links[device]
        results, local = own.probe_results, own.local
        source = ip_address(next(iter(neighbours.values())).source)
        is_reported, is_accused = source in presence.cut_off, source in presence.unresponsive
        hears_nobody = all(address in local.unheard for address in neighbours)
        hears = any(address in local.heard for address in neighbours)
        state.update_times(now, is_reported=is_reported, hears=hears, hears_nobody=hears_nobody)
        is_dead = now >= state.dead_at
        has_live_neighbour = any(link.node in presence.live for link in neighbours.values())
        has_worked = is_dead or is_accused or device in local.isolated
        state.is_faulty = hears_nobody and has_live_neighbour and has_worked
        # A restarted watcher learns from gossip that its probes used to work. Two nodes without a witness
        # cannot tell whose link has failed, so they report each other, and both announce.
        state.silent = {
            address
            for address, link in neighbours.items()
            if link.is_needed and address not in local.heard and not is_dead
            if address in state.silent or address in presence.silent or (is_accused and len(neighbours) == 1)
        }
        if is_dead:
            return _with_dead_link(own, device, neighbours)
        learned = [key for key in local.unheard if key in state.silent and key not in results.silent]
        results = results._replace(
            silent=(*results.silent, *learned),
            cut_off=(*results.cut_off, *_find_cut_off(neighbours, local, presence)),
        )
        if now < state.cut_off_until:
            # Take no address until this node's own probes have confirmed or refuted the report.
            own = own.with_local(isolated=(*local.isolated, device))
        return own._replace(probe_results=results)


def _find_cut_off(
    neighbours: Mapping[Address, WatchedLink], local: LocalReport, presence: Presence
) -> list[Address]:
    """
    Returns the watched links of live nodes that do not respond, although another neighbour does.

    A gateway counts only if that node probes it too, because a network may drop just the probes among nodes.
    """
    heard = [address for address in neighbours if address in local.heard]
    return [
        address
        for address, link in neighbours.items()
        if link.is_needed and address in local.unheard and link.node in presence.live
        if any(neighbours[other].node or other in presence.gateways_of(link.node) for other in heard)
    ]


def _with_dead_link(own: NodeProfile, device: str, neighbours: Collection[Address]) -> NodeProfile:
    """Returns a profile in which a link ranks last, takes no address, and blames none of its neighbours."""

    def elsewhere(addresses: Sequence[Address]) -> tuple[Address, ...]:
        return tuple(address for address in addresses if address not in neighbours)

    results = own.probe_results
    return own._replace(
        links=tuple(
            link._replace(state="recovering") if (link.name, link.state) == (device, "up") else link
            for link in own.links
        ),
        probe_results=results._replace(silent=elsewhere(results.silent), quiet=elsewhere(results.quiet)),
        local=own.local._replace(isolated=(*own.local.isolated, device)),
    )
