"""
Probes the kernels of other nodes, to detect nodes that have lost power or no longer receive IP packets.

A kernel responds even while its processes are busy or stopped, so these probes detect a failure sooner than
gossip can. ARP or NDP probes show whether a node is up, and pings show whether it receives IP packets. The
results classify a node as follows:

- *quiet*: it has not responded to ARP or NDP for half a second, which suffices for `fast_failover` pools.
- *silent*: it has not responded to ARP or NDP for a few seconds, and is considered down.
- *deaf*: it responds to ARP or NDP, but no longer to pings.

`segment_watch` decides which nodes to probe and when, and `probe_sockets` sends the packets.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple, Protocol

from weaveipam.core.protocol.node_profile import ProbeResults
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address
from weaveipam.routing.services.gratuitous_arp import unsent_report
from weaveipam.routing.services.segment_watch import FAST, PINGS, STEADY, SegmentWatch
from weaveipam.system.log import PlainLog

RETRY_S = 10.0
"""Seconds to wait before retrying if probes cannot be sent."""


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


class Channel(NamedTuple):
    """One kind of probe (ping, or ARP/NDP) in one IP version on one interface."""

    device: str
    version: int
    is_ping: bool


class Prober(Protocol):
    """The sender of one channel's probes. Its methods may raise OSError."""

    def probe_host(self, address: Address, hardware: str, source: Address, /) -> None:
        """Sends one probe to the host with this IP address and MAC address."""

    def responses(self) -> Iterable[tuple[Address, str]]:
        """Returns the IP address and the MAC address in each response since the last call."""

    def close(self) -> None:
        """Closes the prober's sockets."""


class NodeProbes:
    """The probes of the nodes that this host monitors. Only the probers from `open_prober` perform I/O."""

    def __init__(self, open_prober: Callable[[Channel], Prober], log: PlainLog) -> None:
        self._open_prober = open_prober
        self._log = log
        self._channels: dict[Channel, tuple[SegmentWatch, Prober]] = {}
        self._responding: Collection[Address] = ()
        self.probe_results = ProbeResults()
        """The latest results. Safe to read from other threads."""

    def reconcile(self, targets: Collection[Target], now: float) -> float:
        """Reads responses, and sends the probes that are due. Returns the time at which to call it again."""
        by_channel: dict[Channel, dict[Address, Target]] = {}
        for target in targets:
            for is_ping in (False, True):
                channel = Channel(target.device, target.address.version, is_ping)
                by_channel.setdefault(channel, {})[target.address] = target
        for channel in self._channels.keys() - by_channel.keys():
            self._close(channel)
        due_at, report = math.inf, None
        for channel, neighbours in by_channel.items():
            try:
                due_at = min(due_at, self._run_channel(channel, neighbours, now))
            except OSError as error:  # gossip still detects a failed node, only later
                due_at, report = min(due_at, now + RETRY_S), unsent_report(error)
                self._close(channel)
        self._log.update("node probes", report)
        self._update_results({target.address: target.node for target in targets})
        return due_at

    def _run_channel(self, channel: Channel, targets: Mapping[Address, Target], now: float) -> float:
        """Runs a channel's next round of probes if it is due, and returns the time of the following round."""
        if channel not in self._channels:
            self._channels[channel] = SegmentWatch(), self._open_prober(channel)
        watch, prober = self._channels[channel]
        if now >= watch.due_at:
            is_fast = any(target.is_fast for target in targets.values())
            if channel.is_ping:
                pace = PINGS
            elif is_fast:
                pace = FAST
            else:
                pace = STEADY
            watched = {address: target.is_needed for address, target in targets.items()}
            watch.gateway = next((address for address, target in targets.items() if not target.node), None)
            for address in watch.round(watched, pace, dict(prober.responses()), now):
                prober.probe_host(address, targets[address].hardware, targets[address].source)
        return watch.due_at

    def _update_results(self, names: Mapping[Address, str]) -> None:
        """Updates `probe_results`, and logs the changes. `names` maps addresses to node names."""
        links = {key.device: watch for key, (watch, _) in self._channels.items() if not key.is_ping}
        pings = [watch for key, (watch, _) in self._channels.items() if key.is_ping]
        responding = [address for watch in links.values() for address in watch.responding]
        lost_pings = {address for watch in pings for address in watch.unheard}
        before, after = (
            self.probe_results,
            ProbeResults(
                quiet=tuple(address for watch in links.values() for address in watch.quiet),
                silent=tuple(address for watch in links.values() for address in watch.silent),
                deaf=tuple(address for watch in pings for address in watch.silent if address in responding),
                isolated=tuple(device for device, watch in links.items() if watch.is_isolated),
                is_deaf=any(watch.is_isolated for watch in pings),
                has_lost_gateway=any(watch.has_lost_gateway for watch in links.values()),
                heard=tuple(address for watch in links.values() for address in watch.heard),
                unheard=tuple(key for watch in links.values() for key in watch.unheard if key in lost_pings),
            ),
        )
        lost = {*after.quiet, *after.silent}.difference(before.quiet, before.silent)
        responding = [address for address in responding if address not in after.quiet]

        def log_fields(addresses: Iterable[Address]) -> list[dict[str, str]]:
            return [{"node": names.get(address, ""), "address": str(address)} for address in addresses]

        for fields in log_fields({*responding}.difference(self._responding)):
            self._log(Report.info("node-answers", **fields))
        for fields in log_fields(lost):
            self._log(Report.info("node-silent", **fields))
        for fields in log_fields({*after.deaf}.difference(before.deaf)):
            self._log(Report.info("node-drops-packets", **fields))
        for device in {*after.isolated}.difference(before.isolated):
            self._log(Report.info("segment-silent", device=device))
        # A node counts once when it stops responding, and again when it goes from quiet to silent.
        silences = before.silences + len(lost) + len({*after.silent}.intersection(before.quiet))
        self._responding, self.probe_results = responding, after._replace(silences=silences)

    def _close(self, channel: Channel) -> None:
        if channel in self._channels:
            self._channels.pop(channel)[1].close()

    def close(self) -> None:
        """Closes the sockets."""
        for channel in [*self._channels]:
            self._close(channel)
