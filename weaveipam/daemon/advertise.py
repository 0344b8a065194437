"""Finds the address at which peers reach this daemon, also when the addresses of its host change."""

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
from weaveipam.daemon.host_addresses import is_here, of_interfaces, of_pod_network
from weaveipam.daemon.sockets import reachable
from weaveipam.daemon.transport import Transport
from weaveipam.errors import ConfigError

LOOK_S = 1.0
"""Seconds between two checks of the host's addresses. A check takes about 0.02 ms."""


class AdvertisedEndpoint:
    """
    The endpoint that a daemon advertises to its peers.

    An endpoint from `--advertise` or `--bind` never changes.  Any other stays while the host has its address,
    or has no address to replace it.

    Args:
        bound: Where the daemon listens.
        advertise: The value of `--advertise`, or None.
        join: The peers to join. An address from which the host would send to them is preferred.
        environ: In a pod, `NODE_ADDRESS` is the address of the node, which is preferred to all others.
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
        self._of_node = _address(environ.get(NODE_ADDRESS, ""), host.version)
        self._is_configured = advertise is not None or not host.is_unspecified
        self._can_be_missing = advertise is None
        self._is_routed = False
        """Whether the host's routes led to this address, so that there is no better one."""
        self.join = join
        """As the argument. It may change."""
        self.is_of_service: Callable[[str], bool] = lambda _: False
        """Whether an address belongs to a Service. The host may lose it at any time, so it is never used."""
        self.alone = not self._is_configured
        """Whether the host only had loopback addresses so far, which no other host can reach."""
        loopback = "127.0.0.1" if isinstance(host, ipaddress.IPv4Address) else "::1"
        self.endpoint = advertise or (bound._replace(host=loopback) if self.alone else bound)
        self.look()

    @property
    def missing(self) -> bool:
        """Whether the host lacks the endpoint's address; a router may have that of `--advertise`."""
        return self.alone or (self._can_be_missing and not is_here(self.endpoint.host))

    def look(self) -> None:
        """Updates `endpoint` and `alone` from the host's present addresses."""
        host = self.endpoint.host
        if self._is_configured or (self._is_routed and is_here(host) and not self.is_of_service(host)):
            return
        if (found := self._find()) is not None:
            self.endpoint, self.alone = found, False

    def _find(self) -> Endpoint | None:
        """An address that the host's routes lead to, or else one that its neighbours can reach."""
        family = socket.AF_INET6 if ":" in self._bound.host else socket.AF_INET
        of_pods = of_pod_network(family)

        def is_own(host: str) -> bool:
            return host not in of_pods and not self.is_of_service(host)

        self._is_routed = True
        # Virtual machines often have a first interface with the same address on every host.
        if self._of_node and is_here(self._of_node) and is_own(self._of_node):
            return self._bound._replace(host=self._of_node)
        with contextlib.suppress(ConfigError):
            if is_own((routed := reachable(self._bound, self.join)).host):
                return routed
        self._is_routed = False
        if not self.alone and is_here(self.endpoint.host) and not self.is_of_service(self.endpoint.host):
            return self.endpoint
        hosts = filter(is_own, of_interfaces(family))
        return next((self._bound._replace(host=host) for host in hosts), None)


async def follow(
    advertised: AdvertisedEndpoint,
    transport: Transport,
    ask: Ask,
    report: Callable[[Report], None],
) -> None:
    """
    Keeps the node's endpoint up to date, until cancelled.

    Args:
        advertised: The endpoint that the node was started with.
        transport: Sends the node's packets.
        ask: Sends requests to the node.
        report: Gets an event when no peer can reach this daemon, and when that is over.
    """
    last, missing = advertised.endpoint, False
    while True:
        with contextlib.suppress(OSError):  # for example no free file descriptor: the next look will work
            advertised.look()
            if missing is not advertised.missing:
                missing = not missing
                report(_missing(advertised.endpoint) if missing else Report.info("has-address"))
        changed = advertised.endpoint != last
        if changed and not isinstance(await ask(SetEndpoint(advertised.endpoint)), Refusal):
            last = advertised.endpoint
            # Only after the node has the new endpoint: no other host may see a loopback address.
            transport.readdress(alone=advertised.alone)
        await asyncio.sleep(LOOK_S)


def _address(text: str, version: int) -> str:
    """An address in canonical form if it has this version of IP, otherwise an empty string."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return ""
    return str(address) if address.version == version else ""


def _missing(endpoint: Endpoint) -> Report:
    detail = (
        "the host does not have this address, so peers cannot reach the daemon. "
        "It still allocates addresses that it owns"
    )
    return Report.warning("no-address", endpoint=str(endpoint), detail=detail)
