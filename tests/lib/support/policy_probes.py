"""Sends real TCP, UDP, SCTP and ICMP packets between network namespaces, and compares what passes."""

from __future__ import annotations

import itertools
import select
import socket
import struct
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from simulations.testbeds.hosts.place import within
from support.patience import PATIENCE_S
from support.policy_model import PORTS, End, Object, World

TARGETS = [*itertools.product(("TCP", "UDP"), PORTS), ("SCTP", PORTS[1]), ("ICMP", 0)]
"""The protocol and the port of each probe. The kernel may lack SCTP, so its packets are only headers."""
_FAMILIES = (socket.AF_INET, socket.AF_INET6)
_ECHO = {socket.AF_INET: (socket.IPPROTO_ICMP, 8), socket.AF_INET6: (socket.IPPROTO_ICMPV6, 128)}
_MARKER = b"probe"
_QUIET_S = 0.01
"""Seconds without an arrival after which the remaining probes count as dropped."""
_numbers = itertools.count(1)


class Probe(NamedTuple):
    """An attempt to connect."""

    source: str
    destination: str
    protocol: str
    port: int


class Host:
    """A pod or a node that listens on all ports of `TARGETS`. `stack` closes its sockets."""

    def __init__(self, stack: ExitStack, namespace: str, addresses: Sequence[str], node: str = "") -> None:
        self.namespace = namespace
        self.addresses = addresses
        self.node = node
        self.pod: Object | None = None
        """The pod that runs here."""
        self.receivers: list[socket.socket] = []
        within(namespace, lambda: self._listen(stack))

    def _listen(self, stack: ExitStack) -> None:
        for family in _FAMILIES:
            for port in PORTS:
                listener = socket.create_server(("", port), family=family, backlog=4096)
                self.receivers.append(stack.enter_context(listener))
            for protocol in (socket.IPPROTO_UDP, socket.IPPROTO_SCTP, _ECHO[family][0]):
                self.receivers.append(stack.enter_context(socket.socket(family, socket.SOCK_RAW, protocol)))


def find_differences(world: World, hosts: Sequence[Host], patience_s: float = PATIENCE_S) -> list[str]:
    """
    Probes all pairs of hosts, and describes the probes whose fate is not what `world` says.

    The result has only those of the first client that has any. An allowed probe has `patience_s` to arrive.
    """
    for client in hosts:
        servers = {address: it for it in hosts if it is not client for address in it.addresses}
        with ExitStack() as stack:
            connections, datagrams = within(client.namespace, lambda: _send(stack, servers))  # noqa: B023 - called here
            allowed = {
                probe
                for probe in (*connections.values(), *datagrams.values())
                for server in [End(probe.destination, servers[probe.destination].pod)]
                if world.allows(End(probe.source, client.pod, client.node), server, *probe[2:])
            }
            receivers = [receiver for host in hosts for receiver in host.receivers]
            passed = _collect(connections, datagrams, receivers, allowed, patience_s)
        if passed != allowed:
            return [f"{'passed' if it in passed else 'dropped'}: {it}" for it in sorted(passed ^ allowed)]
    return []


def _send(
    stack: ExitStack, servers: Mapping[str, Host]
) -> tuple[dict[socket.socket, Probe], dict[bytes, Probe]]:
    """Starts all probes. Returns those of TCP by their sockets, and the others by their payloads."""
    connections, datagrams = {}, {}
    for address, (protocol, port) in itertools.product(servers, TARGETS):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        if protocol == "TCP":
            sender = stack.enter_context(socket.socket(family))
            sender.setblocking(False)
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            sender.connect_ex((address, port))
            connections[sender] = Probe(sender.getsockname()[0], address, protocol, port)
            continue
        number = next(_numbers)
        payload = _MARKER + number.to_bytes(5)
        kind, header = _header(family, protocol, port, number % 65536, payload)
        with socket.socket(family, *kind) as sender:
            sender.connect((address, port if protocol == "UDP" else 0))
            with suppress(PermissionError):  # the sender's own kernel has dropped it
                sender.send(header + payload)
            datagrams[payload] = Probe(sender.getsockname()[0], address, protocol, port)
    return connections, datagrams


def _header(
    family: socket.AddressFamily, protocol: str, port: int, number: int, payload: bytes
) -> tuple[tuple[int, int], bytes]:
    """Returns the type and protocol of a probe's socket, and the header that the kernel does not add."""
    if protocol == "UDP":
        return (socket.SOCK_DGRAM, 0), b""
    if protocol == "SCTP":
        return (socket.SOCK_RAW, socket.IPPROTO_SCTP), struct.pack("!HH8x", number, port)
    icmp, echo = _ECHO[family]
    checksum = -int.from_bytes(struct.pack("!B3xH2x", echo, number) + payload) % 0xFFFF
    return (socket.SOCK_RAW, icmp), struct.pack("!BxHH2x", echo, checksum, number)


def _collect(
    connections: Mapping[socket.socket, Probe],
    datagrams: Mapping[bytes, Probe],
    receivers: Sequence[socket.socket],
    allowed: set[Probe],
    patience_s: float,
) -> set[Probe]:
    """Returns the probes that pass, as soon as the allowed ones have."""
    passed: set[Probe] = set()
    deadline = time.monotonic() + patience_s
    with select.epoll() as poll:
        sockets = {it.fileno(): it for it in (*receivers, *connections)}
        for number, sock in sockets.items():
            poll.register(number, select.EPOLLOUT if sock in connections else select.EPOLLIN)
        while (events := poll.poll(_QUIET_S)) or (not allowed <= passed and time.monotonic() < deadline):
            for sock in (sockets[number] for number, _ in events):
                if sock not in connections:
                    passed.update(datagrams[it] for it in _receive(sock) if it in datagrams)
                    continue
                poll.unregister(sock)
                if not sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    passed.add(connections[sock])
    return passed


def _receive(receiver: socket.socket) -> Iterator[bytes]:
    with suppress(OSError):
        if receiver.type == socket.SOCK_STREAM:
            receiver.accept()[0].close()
        else:
            yield receiver.recv(2048)[-len(_MARKER) - 5 :]
