"""
Chooses the address that this daemon advertises to its peers, and updates it when the host changes.

A daemon that listens on a wildcard address must pick one of the host's addresses to advertise. The host may
have none at startup, or may lose the chosen one later, so a background task repeats the choice periodically.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
from collections.abc import Callable, Mapping, Sequence

from weaveipam.config.config import NODE_ADDRESS
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.settings import SetEndpoint
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.host_addresses import (
    is_local_address,
    pod_network_addresses,
    reachable_addresses,
)
from weaveipam.daemon.transport.sockets import reachable_endpoint
from weaveipam.daemon.transport.transport import Transport
from weaveipam.errors import ConfigError

CHECK_INTERVAL_S = 1.0
"""Seconds between two checks of the host's addresses. A check takes about 0.02 ms."""


class AdvertisedEndpoint:
    """
    The endpoint that a daemon advertises to its peers.

    An endpoint that is specified with `--advertise` or `--bind` never changes. An automatically chosen
    endpoint is replaced when the host loses its address and has another one, or when the routing table starts
    to offer a better address than a fallback.

    Args:
        bound: The endpoint on which the daemon listens.
        advertise: The value of `--advertise`, or None.
        join: The peers to join. The source address of the host's route to them is preferred.
        environ: The process environment. In a pod, `NODE_ADDRESS` holds the node's address, which takes
            precedence over all other candidates.
    """

    def __init__(
        self,
        bound: Endpoint,
        advertise: Endpoint | None,
        join: Sequence[Endpoint],
        environ: Mapping[str, str] = os.environ,
    ) -> None:
        host = ipaddress.ip_address(bound.host)
        self._bound = bound
        self._node_address = _canonical_address(environ.get(NODE_ADDRESS, ""), host.version)
        self._is_configured = advertise is not None or not host.is_unspecified
        self._can_be_missing = advertise is None
        self._is_preferred = False
        """
        Whether the address came from `NODE_ADDRESS` or the routing table. If not, it is only a fallback.
        """
        self.join = join
        """The peers to join. A configuration reload can replace them."""
        self.is_service_address: Callable[[str], bool] = lambda _: False
        """Returns whether an address is a Service address, which can move away and is never advertised."""
        self.is_loopback_only = not self._is_configured
        """Whether the host has only had loopback addresses so far, so that no other host can reach it."""
        loopback = "127.0.0.1" if isinstance(host, ipaddress.IPv4Address) else "::1"
        self.endpoint = advertise or (bound._replace(host=loopback) if self.is_loopback_only else bound)
        self.refresh()

    @property
    def missing(self) -> bool:
        """
        Whether the host lacks the advertised address.

        An address from `--advertise` never counts as missing, because it may belong to a NAT router.
        """
        return self.is_loopback_only or (self._can_be_missing and not is_local_address(self.endpoint.host))

    def refresh(self) -> None:
        """Updates `endpoint` and `is_loopback_only` from the host's current addresses."""
        host = self.endpoint.host
        if self._is_configured or (
            self._is_preferred and is_local_address(host) and not self.is_service_address(host)
        ):
            return
        if (endpoint := self._choose_endpoint()) is not None:
            self.endpoint, self.is_loopback_only = endpoint, False

    def _choose_endpoint(self) -> Endpoint | None:
        """
        Returns the best endpoint to advertise, or None if the host has no suitable address.

        The order of preference is the node's address, the source address from the routing table, the current
        address, and any address that the host's neighbours can reach.
        """
        family = socket.AF_INET6 if ":" in self._bound.host else socket.AF_INET
        pod_network = pod_network_addresses(family)

        def is_own(host: str) -> bool:
            return host not in pod_network and not self.is_service_address(host)

        self._is_preferred = True
        # Virtual machines often have a first interface with the same address on every host.
        if self._node_address and is_local_address(self._node_address) and is_own(self._node_address):
            return self._bound._replace(host=self._node_address)
        with contextlib.suppress(ConfigError):
            if is_own((routed := reachable_endpoint(self._bound, self.join)).host):
                return routed
        self._is_preferred = False
        if (
            not self.is_loopback_only
            and is_local_address(self.endpoint.host)
            and not self.is_service_address(self.endpoint.host)
        ):
            return self.endpoint
        hosts = filter(is_own, reachable_addresses(family))
        return next((self._bound._replace(host=host) for host in hosts), None)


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
