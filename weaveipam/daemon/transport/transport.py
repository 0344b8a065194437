"""
The gossip transport, which exchanges packets with peers over UDP and TCP on a single port.

It combines `udp` for datagrams, `streams` for large packets, and `resolve` for the host names of peers.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ipaddress
import socket
from collections import Counter
from collections.abc import Callable

from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport import sockets, streams, udp
from weaveipam.daemon.transport.resolve import Lookup, Resolver, system_lookup
from weaveipam.daemon.transport.streams import StreamLimits, Streams
from weaveipam.daemon.transport.udp import Datagrams
from weaveipam.errors import ConfigError

COUNTERS = (*udp.COUNTERS, *streams.COUNTERS, "dropped.unresolved", "dropped.invalid-endpoint")
"""The counters that are always in `Transport.counters`. `errors.<errno name>` are added as they occur."""

HOST_CHARACTERS_MAX = 253
"""The maximum length of a DNS name (RFC 1035, section 2.3.4)."""
PORT_MAX = 65535
"""
The highest valid port. Ports come from peers, and sending to a higher one makes asyncio close the socket.
"""
PORT_ATTEMPTS = 16
"""The number of attempts to find a port that is free for both TCP and UDP."""


class Transport:
    """A UDP socket and a TCP listener on one address. Create it with `open`, and call `close` when done."""

    def __init__(
        self,
        bound: Endpoint,
        datagrams: Datagrams,
        streams: Streams,
        resolver: Resolver,
        counters: Counter[str],
    ) -> None:
        self.bound = bound
        """The bound IP address, which may be a wildcard, and the port."""
        self._datagrams = datagrams
        self._streams = streams
        self.resolver = resolver
        self._counters = counters
        self._is_loopback_only = False

    @classmethod
    async def open(
        cls,
        bind: Endpoint,
        deliver: Callable[[bytes, Endpoint], None],
        *,
        allow_unassigned: bool = False,
        limits: StreamLimits | None = None,
        lookup: Lookup = system_lookup,
        on_unresolved: Callable[[str], None] = lambda _host: None,
    ) -> Transport:
        """
        Listens for datagrams and TCP connections on one address and port.

        Args:
            bind: An IP address or a name of this host, which also determines the family (`::` is IPv6 only).
                Port 0 selects a port that is free for both UDP and TCP.
            deliver: Called in the event loop with each packet and its source. Packets are never empty, and
                never exceed the size limit of their channel. The callback must neither block nor raise, and
                must limit how much it buffers.
            allow_unassigned: Whether to allow an address that the host does not have yet.
            limits: The limits for TCP connections, or None for the defaults.
            lookup: Resolves a name. It is called in a separate thread.
            on_unresolved: Called when a peer's name fails to resolve. It is not called again for that name
                until a lookup has succeeded.

        Raises:
            ConfigError: the transport cannot listen on that address. All sockets have been closed.
        """
        family, host = await _resolve_bind(bind)
        udp_socket, tcp_socket = _bind_both(family, host, bind, allow_unassigned=allow_unassigned)
        port = int(udp_socket.getsockname()[1])
        counters = Counter(dict.fromkeys(COUNTERS, 0))
        local_host = None if ipaddress.ip_address(host).is_unspecified else host
        datagrams = await Datagrams.open(udp_socket, deliver, counters)
        try:
            listening = await Streams.open(
                tcp_socket, deliver, counters, limits=limits or StreamLimits(), local_host=local_host
            )
        except OSError as error:
            # Both sockets can be bound while another process is about to listen on the port, and then only
            # `listen` fails.
            tcp_socket.close()
            await datagrams.close()
            raise ConfigError(
                f"cannot listen on {bind}: {error.strerror}. Choose another port with --bind"
            ) from error
        resolver = Resolver(family, lookup, on_failure=on_unresolved)
        return cls(Endpoint(host, port), datagrams, listening, resolver, counters)

    @property
    def counters(self) -> dict[str, int]:
        """A copy of all counters. The names in `COUNTERS` are always present."""
        self._datagrams.refresh_counters()
        return dict(self._counters)

    def send(self, effect: Send) -> None:
        """
        Queues a packet for sending, or drops and counts it. Never blocks or raises.

        A host name is resolved first. If it has several addresses, they are used round-robin.
        """
        host, port = effect.target
        if not 0 < len(host) <= HOST_CHARACTERS_MAX or not 0 < port <= PORT_MAX:
            self._counters["dropped.invalid-endpoint"] += 1
            return
        self.resolver.resolve(host, functools.partial(self._send_to, effect))

    def readdress(self, *, is_loopback_only: bool) -> None:
        """
        Closes the outgoing connections after the host's addresses have changed, so that new ones are opened.

        Args:
            is_loopback_only: Whether the host has only loopback addresses. If so, packets to other hosts are
                dropped, because those hosts could not reply.
        """
        self._is_loopback_only = is_loopback_only
        self._streams.reconnect()

    def hang_up(self, source: Endpoint) -> None:
        """Closes the TCP connection on which a packet arrived. Does nothing if it was a datagram."""
        self._streams.hang_up(source)

    async def close(self) -> None:
        """Sends the queued packets for up to about a second, and closes the sockets."""
        self.resolver.close()
        await self._streams.close()
        await self._datagrams.close()

    def _send_to(self, effect: Send, address: str | None) -> None:
        if address is None:
            self._counters["dropped.unresolved"] += 1
            return
        if self._is_loopback_only and not ipaddress.ip_address(address).is_loopback:
            self._counters["errors.ENETUNREACH"] += 1
            return
        channel = self._datagrams if effect.channel is Channel.DATAGRAM else self._streams
        channel.send(effect.packet, (address, effect.target.port))


async def _resolve_bind(bind: Endpoint) -> tuple[socket.AddressFamily, str]:
    loop = asyncio.get_running_loop()
    try:
        address_infos = await loop.getaddrinfo(bind.host, bind.port, type=socket.SOCK_DGRAM)
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot listen on {bind}: {bind.host!r} is not an address of this host") from error
    family, _, _, _, address = address_infos[0]
    return socket.AddressFamily(family), str(address[0])


def _bind_both(
    family: socket.AddressFamily, host: str, bind: Endpoint, *, allow_unassigned: bool
) -> tuple[socket.socket, socket.socket]:
    """Binds a UDP and a TCP socket to the same address and port, without listening yet."""
    for attempts_left in reversed(range(PORT_ATTEMPTS if bind.port == 0 else 1)):
        with contextlib.ExitStack() as cleanup:
            try:
                tcp = sockets.bind(
                    family, socket.SOCK_STREAM, (host, bind.port), allow_unassigned=allow_unassigned
                )
                cleanup.enter_context(tcp)
                address = (host, tcp.getsockname()[1])
                udp = sockets.bind(family, socket.SOCK_DGRAM, address, allow_unassigned=allow_unassigned)
            except (OSError, OverflowError) as error:
                if attempts_left:
                    continue
                why = error.strerror if isinstance(error, OSError) else "no such port"
                raise ConfigError(f"cannot listen on {bind}: {why}") from error
            cleanup.pop_all()
            return udp, tcp
    raise AssertionError("unreachable")
