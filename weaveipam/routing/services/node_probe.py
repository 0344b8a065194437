"""
Probes the kernels of other nodes, to detect nodes that have lost power or no longer receive IP packets.

A kernel responds even while its processes are busy or stopped, so these probes detect a failure sooner than
gossip can. ARP or NDP probes show whether a node is up, and pings show whether it receives IP packets.
`segment_watch` decides which nodes to probe and when. `README.md` defines the words for the results.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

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


class NodeProbes:
    """The probes of the nodes that this host monitors."""

    def __init__(self, host: Interfaces) -> None:
        self._host = host
        self.channels: dict[Channel, dict[Address, Target]] = {}
        self._watches: dict[Channel, SegmentWatch] = {}
        self._heard: dict[Channel, set[Address]] = {}
        self._pinged_gateways: set[Address] = set()
        """Gateways that respond to pings. Their ARP is ignored, as a hypervisor can respond for them."""
        self._responding: Collection[Address] = ()
        self._states: object = None
        """What `results` and `local` were derived from."""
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
            self.due_at, self._states = -math.inf, None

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
        if (states := [watch.state for watch in self._watches.values()]) != self._states:
            self._states = states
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
        names = {address: it.node for targets in self.channels.values() for address, it in targets.items()}
        links = {key.device: watch for key, watch in self._watches.items() if key.kind == "nodes"}
        pings = [watch for key, watch in self._watches.items() if key.kind == "pings"]
        responding = [address for watch in links.values() for address in watch.responding]
        lost_pings = {address for watch in pings for address in watch.unheard}
        before, was_isolated = self.results, self.local.isolated
        after = ProbeResults(
            quiet=tuple(address for watch in links.values() for address in watch.quiet),
            silent=tuple(address for watch in links.values() for address in watch.silent),
            deaf=tuple(address for watch in pings for address in watch.silent if address in responding),
        )
        self.local = LocalReport(
            isolated=tuple(device for device, watch in links.items() if watch.is_isolated),
            is_deaf=any(watch.is_isolated for watch in pings),
            has_lost_gateway=any(watch.has_lost_gateway for watch in links.values()),
            heard=tuple(address for watch in links.values() for address in watch.heard),
            unheard=tuple(key for watch in links.values() for key in watch.unheard if key in lost_pings),
        )
        lost = {*after.quiet, *after.silent}.difference(before.quiet, before.silent)
        responding = [address for address in responding if address not in after.quiet]

        def log_fields(addresses: Iterable[Address]) -> list[dict[str, str]]:
            return [{"node": names.get(address, ""), "address": str(address)} for address in addresses]

        for fields in log_fields({*responding}.difference(self._responding)):
            yield Report.info("node-answers", **fields)
        for fields in log_fields(lost):
            yield Report.info("node-silent", **fields)
        for fields in log_fields({*after.deaf}.difference(before.deaf)):
            yield Report.info("node-drops-packets", **fields)
        for device in {*self.local.isolated}.difference(was_isolated):
            yield Report.info("segment-silent", device=device)
        # A node counts once when it stops responding, and again when it goes from quiet to silent.
        silences = before.silences + len(lost) + len({*after.silent}.intersection(before.quiet))
        self._responding = responding
        self.results = after._replace(silences=silences)
