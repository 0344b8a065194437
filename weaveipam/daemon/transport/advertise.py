"""
Chooses the address that this daemon advertises to its peers, and updates it when the host changes.

A daemon that listens on a wildcard address must pick one of the host's addresses to advertise. The choice
depends only on the present host and configuration, and a background task repeats it periodically. History
only delays a change, so that a restart of a VPN does not move the cluster's traffic to another network.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from weaveipam.config.config import NODE_ADDRESS
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.settings import SetEndpoint
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.host_addresses import (
    default_source,
    interface_of,
    is_local_address,
    pod_network_addresses,
    reachable_addresses,
    source_towards,
)
from weaveipam.daemon.transport.resolve import numeric_family
from weaveipam.daemon.transport.transport import Transport

CHECK_INTERVAL_S = 1.0
"""Seconds between two checks of the host's addresses. Usually a check only looks up one or two routes."""
GRACE_S = 60.0
"""Seconds for which the daemon waits for its address or route to return, before it takes a worse address."""
_FIRST_LOOKUP_S = 1.0
"""Seconds for which a starting daemon waits for the names in `join`. It must also start without DNS."""


class _Origin(IntEnum):
    """Why an address is a candidate. A lower value is preferred."""

    NODE = 0
    """It is `NODE_ADDRESS`. Virtual machines often have a first interface with one address on every host."""
    ROUTE_TO_PEERS = 1
    DEFAULT_ROUTE = 2
    ANY_INTERFACE = 3
    LOOPBACK = 4


class _Candidate(NamedTuple):
    host: str
    origin: _Origin


class AdvertisedEndpoint:
    """
    The endpoint that a daemon advertises to its peers.

    An endpoint that is specified with `--advertise` or `--bind` never changes. Otherwise a preferred address
    replaces the current one immediately, and so does a new address of the same interface, as from DHCP. Any
    other change waits for `GRACE_S`.

    Args:
        bound: The endpoint on which the daemon listens.
        advertise: The value of `--advertise`, or None.
        join: The peers to join. The source address of the host's route to them is preferred.
        environ: The process environment. In a pod, `NODE_ADDRESS` holds the node's address, which takes
            precedence over all other candidates.
        addresses_of: Returns the known addresses of a host name in `join`, without blocking.
        clock: Returns the monotonic time in seconds.
    """

    def __init__(
        self,
        bound: Endpoint,
        advertise: Endpoint | None,
        join: Sequence[Endpoint],
        environ: Mapping[str, str] = os.environ,
        *,
        addresses_of: Callable[[str], Sequence[str]] = lambda _: (),
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        host = ipaddress.ip_address(bound.host)
        self._family = socket.AF_INET if isinstance(host, ipaddress.IPv4Address) else socket.AF_INET6
        self._node_address = _canonical_address(environ.get(NODE_ADDRESS, ""), host.version)
        self._is_configured = advertise is not None or not host.is_unspecified
        self._can_be_missing = advertise is None
        self._addresses_of = addresses_of
        self._clock = clock
        self._confirmed_at = clock()
        """When the advertised address was last the best candidate."""
        self._interface: str | None = None
        """The interface that had the advertised address when it was chosen."""
        self.join = join
        """The peers to join. A configuration reload can replace them."""
        self.is_service_address: Callable[[str], bool] = lambda _: False
        """Returns whether an address is a Service address, which can move away and is never advertised."""
        loopback = "127.0.0.1" if self._family == socket.AF_INET else "::1"
        self._origin = _Origin.NODE if self._node_address else _Origin.LOOPBACK
        self.endpoint = advertise or bound
        if not self._is_configured:
            self.endpoint = bound._replace(host=self._node_address or loopback)
        self.refresh()

    @property
    def is_loopback_only(self) -> bool:
        """Whether the host has only had loopback addresses so far, so that no other host can reach it."""
        return not self._is_configured and self._origin is _Origin.LOOPBACK

    @property
    def depends_on_names(self) -> bool:
        """Whether host names in `join` can affect the first choice."""
        return not self._is_configured and not self._node_address

    @property
    def missing(self) -> bool:
        """
        Whether the host lacks the advertised address.

        An address from `--advertise` never counts as missing, because it may belong to a NAT router.
        """
        return self.is_loopback_only or (self._can_be_missing and not is_local_address(self.endpoint.host))

    def refresh(self) -> None:
        """
        Updates `endpoint` from the host's current addresses and routes.

        Raises:
            OSError: the host cannot be read. The endpoint is unchanged.
        """
        if self._is_configured or (best := self._best_candidate()) is None:
            return
        if best.host != self.endpoint.host:
            if not self._may_switch_to(best):
                return
            self._interface = interface_of(self._family, best.host)
            self.endpoint = self.endpoint._replace(host=best.host)
        self._origin, self._confirmed_at = best.origin, self._clock()

    def _may_switch_to(self, best: _Candidate) -> bool:
        current = self.endpoint.host
        if best.origin < self._origin or self.is_service_address(current):
            return True
        if self._clock() - self._confirmed_at >= GRACE_S:
            return True
        if self._origin is _Origin.NODE or is_local_address(current):
            return False
        return self._interface == interface_of(self._family, best.host)

    def _best_candidate(self) -> _Candidate | None:
        """Returns the address that the host should advertise, or None if it has no suitable one."""
        pod_network: set[str] | None = None
        for candidate in self._candidates():
            if self.is_service_address(candidate.host):
                continue
            if candidate.host == self.endpoint.host:
                return candidate  # without reading all interfaces, of which there is one for each pod
            if pod_network is None:
                pod_network = pod_network_addresses(self._family)
            if candidate.host not in pod_network:
                return candidate
        return None

    def _candidates(self) -> Iterator[_Candidate]:
        """Yields addresses of the host, in the order of preference."""
        if self._node_address and is_local_address(self._node_address):
            yield _Candidate(self._node_address, _Origin.NODE)
        default = default_source(self._family)
        to_peers = next(filter(None, (source_towards(self._family, peer) for peer in self._peers())), None)
        if to_peers and to_peers != default:
            yield _Candidate(to_peers, _Origin.ROUTE_TO_PEERS)
        if default:
            yield _Candidate(default, _Origin.DEFAULT_ROUTE)
        for host in reachable_addresses(self._family):
            yield _Candidate(host, _Origin.ANY_INTERFACE)

    def _peers(self) -> Iterator[str]:
        """Yields the IP addresses in `join`, followed by the other hosts' addresses that its names have."""
        yield from (peer.host for peer in self.join if numeric_family(peer.host) == self._family)
        for name in _names(self.join):
            # A host's own name often resolves to 127.0.1.1, or to all of its addresses.
            yield from (host for host in sorted(self._addresses_of(name)) if not is_local_address(host))


async def choose_endpoint(
    transport: Transport, advertise: Endpoint | None, join: Sequence[Endpoint]
) -> AdvertisedEndpoint:
    """Returns the endpoint for a starting daemon, after a short wait for the host names in `join`."""
    advertised = AdvertisedEndpoint(
        transport.bound, advertise, join, addresses_of=transport.resolver.addresses_of
    )
    if advertised.depends_on_names:
        await transport.resolver.prefetch(_names(join), _FIRST_LOOKUP_S)
        advertised.refresh()
    transport.readdress(is_loopback_only=advertised.is_loopback_only)
    return advertised


async def keep_endpoint_current(
    advertised: AdvertisedEndpoint,
    transport: Transport,
    ask: Ask,
    report: Callable[[Report], None],
) -> None:
    """
    Keeps the node's advertised endpoint up to date, until cancelled.

    Args:
        advertised: The endpoint that the node was started with.
        transport: Sends the node's packets.
        ask: Sends requests to the node.
        report: Receives an event when the host loses the advertised address, and when it has an address
            again.
    """
    last, missing = advertised.endpoint, False
    while True:
        with contextlib.suppress(OSError):  # such as running out of file descriptors; the next check retries
            advertised.refresh()
            if missing is not advertised.missing:
                missing = not missing
                report(_no_address_report(advertised.endpoint) if missing else Report.info("has-address"))
        changed = advertised.endpoint != last
        if changed and not isinstance(await ask(SetEndpoint(advertised.endpoint)), Refusal):
            last = advertised.endpoint
            # Update the transport after the node, so that no packet advertises a loopback address to another
            # host.
            transport.readdress(is_loopback_only=advertised.is_loopback_only)
        await asyncio.sleep(CHECK_INTERVAL_S)


def _names(join: Sequence[Endpoint]) -> list[str]:
    return [peer.host for peer in join if numeric_family(peer.host) is None]


def _canonical_address(text: str, version: int) -> str:
    """Returns the canonical form of an IP address, or "" if it is invalid or of another IP version."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return ""
    return str(address) if address.version == version else ""


def _no_address_report(endpoint: Endpoint) -> Report:
    detail = (
        "the host does not have this address, so peers cannot reach the daemon. "
        "It still allocates addresses that it owns"
    )
    return Report.warning("no-address", endpoint=str(endpoint), detail=detail)
