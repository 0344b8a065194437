"""
Probes the kernels of other nodes, to detect nodes that have lost power or no longer receive IP packets.

A kernel responds even while its processes are busy or stopped, so these probes detect a failure sooner than
gossip can. ARP or NDP probes show whether a node is up, and pings show whether it receives IP packets.
`segment_watch` decides which nodes to probe and when, for one link and one kind of probe.

This module combines those watches. `_Watches` derives the `State`s of the probed addresses from them, with
one method per state. `NodeProbes` publishes them, and logs their changes. `README.md` defines the words.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import NamedTuple, TypeAlias

from weaveipam.core.protocol.node_profile import LocalReport, ProbeResults
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import Channel, Probe
from weaveipam.routing.services.segment_watch import FAST, PINGS, STEADY, SegmentWatch


class Target(NamedTuple):
    """An interface of another node, or a gateway, to probe. `WatchedLink` in the API documents the fields."""

    node: str
    """The node's name, or an empty string for a gateway."""
    address: Address
    hardware: str
    device: str
    source: Address
    is_needed: bool = True
    """
    Whether this host must detect the target's failure.

    If not, the target is only a witness, whose responses show that this host's own link works.
    """
    is_fast: bool = False
    """Whether the target has an address from a `fast_failover` pool, and so is probed more often."""


class State(Enum):
    """
    What the probes show about an address. An address can be in several states, or in none.

    A watched node that fails goes from ANSWERING to SILENT, by way of QUIET if it is probed at the fast pace.
    One response makes it ANSWERING again. Until it is SILENT, it can also be DEAF.

    Those four states blame the node, so the rounds in which this host is isolated do not count towards them.
    HEARD and UNHEARD blame neither side, and apply to witnesses too.
    """

    ANSWERING = auto()
    """It has responded to ARP or NDP, and is neither quiet nor silent."""
    QUIET = auto()
    """It has stopped responding to ARP or NDP for long enough to lose its `fast_failover` addresses."""
    SILENT = auto()
    """It has stopped responding to ARP or NDP for long enough to count as down."""
    DEAF = auto()
    """It has stopped responding to pings, but is not silent."""
    HEARD = auto()
    """Its responses to ARP or NDP reach this host."""
    UNHEARD = auto()
    """No response of any kind reaches this host, and perhaps none ever did."""


_Addresses: TypeAlias = tuple[Address, ...]
_States: TypeAlias = Mapping[State, _Addresses]
"""The addresses in each state."""

_UNRESPONSIVE = (State.QUIET, State.SILENT)
"""The states of a node that has stopped responding to ARP or NDP."""


class _Watches:
    """A read-only view of the watches of all channels."""

    def __init__(self, watches: Mapping[Channel, SegmentWatch]) -> None:
        self._links = {channel.device: watch for channel, watch in watches.items() if channel.kind == "nodes"}
        self._pings = [watch for channel, watch in watches.items() if channel.kind == "pings"]

    def states(self) -> _States:
        """Returns the addresses in each state."""
        return {
            State.ANSWERING: self._answering(),
            State.QUIET: self._quiet(),
            State.SILENT: self._silent(),
            State.DEAF: self._deaf(),
            State.HEARD: self._heard(),
            State.UNHEARD: self._unheard(),
        }

    def _answering_or_quiet(self) -> _Addresses:
        return tuple(address for watch in self._links.values() for address in watch.responding)

    def _answering(self) -> _Addresses:
        quiet = self._quiet()
        return tuple(address for address in self._answering_or_quiet() if address not in quiet)

    def _quiet(self) -> _Addresses:
        return tuple(address for watch in self._links.values() for address in watch.quiet)

    def _silent(self) -> _Addresses:
        return tuple(address for watch in self._links.values() for address in watch.silent)

    def _deaf(self) -> _Addresses:
        up = self._answering_or_quiet()
        return tuple(address for watch in self._pings for address in watch.silent if address in up)

    def _heard(self) -> _Addresses:
        return tuple(address for watch in self._links.values() for address in watch.heard)

    def _unheard(self) -> _Addresses:
        by_link = (address for watch in self._links.values() for address in watch.unheard)
        by_ping = {address for watch in self._pings for address in watch.unheard}
        return tuple(address for address in by_link if address in by_ping)

    # The state of this host

    def isolated_devices(self) -> tuple[str, ...]:
        """Returns the interfaces on which all neighbours have stopped responding to ARP or NDP."""
        return tuple(device for device, watch in self._links.items() if watch.is_isolated)

    def is_host_deaf(self) -> bool:
        """Returns whether all neighbours on some interface have stopped responding to pings."""
        return any(watch.is_isolated for watch in self._pings)

    def has_lost_gateway(self) -> bool:
        """Returns whether the gateway on some interface has stopped responding."""
        return any(watch.has_lost_gateway for watch in self._links.values())


def _entered(group: tuple[State, ...], before: _States, after: _States) -> set[Address]:
    """Returns the addresses that are in one of a group of states, and were in none of them before."""
    addresses = {address for state in group for address in after[state]}
    return addresses.difference(*(before[state] for state in group))


def _count_silences(before: _States, after: _States) -> int:
    """Counts a node once when it stops responding, and again when it goes from quiet to silent."""
    quiet_to_silent = set(before[State.QUIET]).intersection(after[State.SILENT])
    return len(_entered(_UNRESPONSIVE, before, after)) + len(quiet_to_silent)


class NodeProbes:
    """The probes of the nodes that this host monitors."""

    def __init__(self, host: Interfaces) -> None:
        self._host = host
        self.channels: dict[Channel, dict[Address, Target]] = {}
        self._watches: dict[Channel, SegmentWatch] = {}
        self._heard: dict[Channel, set[Address]] = {}
        self._pinged_gateways: set[Address] = set()
        """Gateways that respond to pings. Their ARP is ignored, as a hypervisor can respond for them."""
        self._states: _States = dict.fromkeys(State, ())
        self._derived_from: object = None
        """What the watches held when `_states`, `results` and `local` were last updated."""
        self.results = ProbeResults()
        self.local = LocalReport()
        self.due_at = math.inf

    def set_targets(self, targets: Iterable[Target]) -> None:
        """Replaces the targets. They can be outdated, and a probe must not claim a lost address."""
        links = (
            it
            for it in self._host.links.values()
            if self._host.facts.can_probe and self._host.can_send(it.name)
        )
        sources = {
            (link.name, own.ip) for link in links for own in link.addresses if own.ip in self._host.own
        }
        channels: dict[Channel, dict[Address, Target]] = {}
        for target in (it for it in targets if (it.device, it.source) in sources):
            channel = Channel("nodes", target.device, target.address.version)
            channels.setdefault(channel, {})[target.address] = target
            channels[channel._replace(kind="pings")] = channels[channel]
        if channels != self.channels:
            self.channels = channels
            self._watches = {channel: self._watches.get(channel) or SegmentWatch() for channel in channels}
            self._heard = {channel: self._heard.get(channel, set()) for channel in channels}
            self._pinged_gateways &= {address for found in channels.values() for address in found}
            self.due_at, self._derived_from = -math.inf, None

    def hear(self, channel: Channel, address: Address) -> None:
        """Notes a response."""
        target = self.channels.get(channel, {}).get(address)
        if target is None or (channel.kind == "nodes" and address in self._pinged_gateways):
            return
        self._heard[channel].add(address)
        if channel.kind == "pings" and not target.hardware:
            self._pinged_gateways.add(address)
            self._heard[channel._replace(kind="nodes")].add(address)

    def step(self, now: float) -> Iterator[Probe | Report]:
        """Runs the rounds that are due, and updates `results` and `local`."""
        for channel, watch in self._watches.items():
            if now >= watch.due_at:
                yield from self._run_round(channel, watch, now)
        self.due_at = min((watch.due_at for watch in self._watches.values()), default=math.inf)
        if (current := [watch.state for watch in self._watches.values()]) != self._derived_from:
            self._derived_from = current
            yield from self._update_results()

    def _run_round(self, channel: Channel, watch: SegmentWatch, now: float) -> Iterator[Probe]:
        targets = self.channels[channel]
        pace = FAST if any(target.is_fast for target in targets.values()) else STEADY
        watched = {address: target.is_needed for address, target in targets.items()}
        watch.gateway = next((address for address, target in targets.items() if not target.node), None)
        heard, self._heard[channel] = self._heard[channel], set()
        sender = self._host.links[self._host.indices[channel.device]].hardware
        for address in watch.round(watched, PINGS if channel.kind == "pings" else pace, heard, now):
            # Without a source address, a node that is configuring its own address would take the probe for a
            # conflict, and stay offline (RFC 5227, section 2.1.1).
            probe = Probe(channel, address, targets[address].source, sender, targets[address].hardware)
            if channel.kind == "nodes" and address not in self._pinged_gateways:
                yield probe
            if channel.kind == "pings" or not probe.receiver:
                yield probe._replace(channel=channel._replace(kind="pings"))

    def _update_results(self) -> Iterator[Report]:
        """Derives the states from the watches, publishes them, and logs the changes."""
        watches = _Watches(self._watches)
        before, after = self._states, watches.states()
        was_isolated = self.local.isolated
        self._states = after
        self.results = ProbeResults(
            quiet=after[State.QUIET],
            silent=after[State.SILENT],
            deaf=after[State.DEAF],
            silences=self.results.silences + _count_silences(before, after),
        )
        self.local = LocalReport(
            isolated=watches.isolated_devices(),
            is_deaf=watches.is_host_deaf(),
            has_lost_gateway=watches.has_lost_gateway(),
            heard=after[State.HEARD],
            unheard=after[State.UNHEARD],
        )
        yield from self._log_transitions(before, after)
        for device in set(self.local.isolated).difference(was_isolated):
            yield Report.info("segment-silent", device=device)

    def _log_transitions(self, before: _States, after: _States) -> Iterator[Report]:
        names = {address: it.node for targets in self.channels.values() for address, it in targets.items()}

        def log_fields(address: Address) -> dict[str, str]:
            return {"node": names.get(address, ""), "address": str(address)}

        for address in _entered((State.ANSWERING,), before, after):
            yield Report.info("node-answers", **log_fields(address))
        for address in _entered(_UNRESPONSIVE, before, after):
            yield Report.info("node-silent", **log_fields(address))
        for address in _entered((State.DEAF,), before, after):
            yield Report.info("node-drops-packets", **log_fields(address))
