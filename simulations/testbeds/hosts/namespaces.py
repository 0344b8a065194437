"""
Builds test hosts and pods from Linux network namespaces, connected by one layer 2 segment.

    [host a: cni0 - uplink]----+
                               |
    [host b: cni0 - uplink]----+ switch
                               |
    [host c: cni0 - uplink]----+

On each host, `cni0` is a bridge that carries the host's address, and to which the CNI `bridge` plugin
connects pods. The switch is a bridge in a separate namespace, so the machine's own network is not modified.

This module requires root (CAP_NET_ADMIN and CAP_SYS_ADMIN). Namespace names include the PID of their creator,
so that several labs can coexist, and namespaces left behind by killed processes can be recognized.
"""

from __future__ import annotations

import ctypes
import os
import re
import signal
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface
from itertools import count
from pathlib import Path
from typing import TypeAlias

from pyroute2 import IPRoute, netns

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import GOSSIP_PORT, Place, within

HOST_BRIDGE = "cni0"
"""The name of the bridge on every host. The `bridge` plugin's configuration must use this name."""

SWITCH = "switch0"
"""The bridge in the namespace `Lab.switch`."""

UPLINK = "uplink0"
"""A host's interface that is connected to the switch."""

_CLONE_NEWNET = 0x40000000
_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_ECHO_REQUEST_V6, _ECHO_REPLY_V6 = 128, 129
_PING_HEADER = struct.Struct("!BBHHH")
"""The ICMP echo header: type, code, checksum, identifier and sequence number (RFC 792, page 14)."""

_TAG = re.compile(r"weaveipam-(\d+)-")
"""Matches the prefix of our namespace names, and captures the PID of the process that created them."""

Cable: TypeAlias = Callable[[str, str, str, str], None]
"""A function that creates two linked interfaces, given the namespace and interface name of each end."""

_lab_numbers = count()


def why_unavailable() -> str | None:
    """Returns the reason why this process cannot create network namespaces, or None if it can."""
    if sys.platform != "linux":
        return "network namespaces exist on Linux only"
    if os.geteuid() != 0:
        return "creating network namespaces requires root"
    name = f"weaveipam-{os.getpid()}-probe"
    try:
        _create(name)
    except OSError as error:
        return f"root is not permitted to create network namespaces here ({error})"
    netns.remove(name)
    return None


def ping(namespace: str, target: str, timeout_s: float = 2.0) -> float | None:
    """
    Pings an address from a namespace, and returns the seconds until the first reply, or None on timeout.

    The request is repeated every 0.25 s, because the first packet can be lost during ARP resolution.
    """
    return within(namespace, lambda: _ping(target, timeout_s))


def routes_via(namespace: str | None, protocol: int) -> list[tuple[str, str]]:
    """
    Returns the IPv4 routes in a namespace that have a gateway and the given routing protocol number.

    Returns:
        A (destination, next hop) pair for each route, with the shortest prefix first.
    """

    def list_here() -> list[tuple[str, str]]:
        with IPRoute() as route:
            found = [
                entry
                for entry in route.get_routes(family=socket.AF_INET, proto=protocol)
                if entry.get("gateway")
            ]
            found.sort(key=lambda entry: int(entry["dst_len"]))
            return [(f"{entry.get('dst')}/{entry['dst_len']}", str(entry.get("gateway"))) for entry in found]

    return within(namespace, list_here)


def veth(namespace: str, name: str, peer_namespace: str, peer: str) -> None:
    """Connects two namespaces with a veth pair. This is the default `Cable`."""

    def add() -> None:
        with IPRoute() as route:
            route.link("add", ifname=name, kind="veth", peer={"ifname": peer, "net_ns_fd": peer_namespace})

    within(namespace, add)


def port_of(host: str) -> str:
    """Returns the name of the switch port to which a host is connected."""
    return f"to-{host}"


def hardware_address(host: IPv4Address) -> str:
    """Returns the MAC address of the host that has this IP address."""
    return "02:" + ":".join(f"{byte:02x}" for byte in (0, *host.packed))


def remove_leftovers() -> list[str]:
    """
    Removes the namespaces whose creator has exited, and kills any processes that still run in them.

    Returns:
        The names of the removed namespaces.
    """
    dead = [
        name
        for name in netns.listnetns()
        if (tag := _TAG.match(name)) is not None and not Path("/proc", tag[1]).exists()
    ]
    _remove(dead)
    return dead


class Lab(Closable):
    """A test network with a switch, hosts and pods. Closing it removes all of their namespaces."""

    def __init__(self, cable: Cable = veth) -> None:
        """Creates the switch. `cable` will be used to connect each host to it."""
        self._tag = f"weaveipam-{os.getpid()}-{next(_lab_numbers)}-"
        self._cable = cable
        self._places: dict[str, Place] = {}
        self._pods = count(1)
        try:
            self.switch = self._add("switch")
            """The namespace of the switch."""
            within(self.switch, self._build_switch)
        except BaseException:
            self.close()
            raise

    def add_host(self, name: str, address: str) -> str:
        """
        Adds a host to the segment, and returns the name of its namespace.

        Args:
            name: A name that is unique in this lab. It becomes part of an interface name, so it can have at
                most 12 characters.
            address: The host's address with the segment's prefix length, such as `172.30.0.11/24`.
        """
        host = self._add(name)
        self._cable(self.switch, port_of(name), host, UPLINK)
        within(self.switch, lambda: self._plug(name))
        interface = IPv4Interface(address)
        within(host, lambda: self._build_host(interface))
        endpoint = f"{interface.ip}:{GOSSIP_PORT}"
        self._places[name] = Place(endpoint, endpoint, host)
        return host

    def place(self, name: str) -> Place:
        """Returns the gossip endpoint and namespace for a daemon on the given host."""
        return self._places[name]

    def add_pod(self) -> str:
        """Creates a pod namespace with only a loopback interface, as a runtime does, and returns its path."""
        pod = self._add(f"pod{next(self._pods)}")
        within(pod, _loopback_up)
        return f"{netns.NETNS_RUN_DIR}/{pod}"

    def remove_pod(self, path: str) -> None:
        """Removes a pod's namespace; this also removes the host's end of any veth pair."""
        netns.remove(os.path.basename(path))  # noqa: PTH119 - a namespace name, not a file name

    def cut(self, name: str) -> None:
        """Disconnects a host from the switch."""
        within(self.switch, lambda: self._set_port(name, "down"))

    def heal(self, name: str) -> None:
        """Reconnects a host to the switch."""
        within(self.switch, lambda: self._set_port(name, "up"))

    def close(self) -> None:
        """Kills all processes in the lab and removes its namespaces. Safe to call more than once."""
        _remove([name for name in netns.listnetns() if name.startswith(self._tag)])

    def _add(self, name: str) -> str:
        namespace = f"{self._tag}{name}"
        _create(namespace)
        return namespace

    def _build_switch(self) -> None:
        with IPRoute() as route:
            route.link("add", ifname=SWITCH, kind="bridge")
            route.link("set", index=_index(route, SWITCH), state="up")

    def _plug(self, name: str) -> None:
        with IPRoute() as route:
            port, switch = _index(route, port_of(name)), _index(route, SWITCH)
            route.link("set", index=port, master=switch, state="up")

    def _build_host(self, address: IPv4Interface) -> None:
        with IPRoute() as route:
            # Set a fixed MAC address. Otherwise the bridge uses the lowest one among its ports, which changes
            # as pods come and go, and would invalidate the neighbours' ARP entries in the middle of a test.
            route.link("add", ifname=HOST_BRIDGE, kind="bridge", address=hardware_address(address.ip))
            bridge, uplink = _index(route, HOST_BRIDGE), _index(route, UPLINK)
            route.link("set", index=uplink, master=bridge, state="up")
            route.link("set", index=bridge, state="up")
            route.addr("add", index=bridge, address=str(address.ip), prefixlen=address.network.prefixlen)
        _loopback_up()

    def _set_port(self, name: str, state: str) -> None:
        with IPRoute() as route:
            route.link("set", index=_index(route, port_of(name)), state=state)


def _index(route: IPRoute, name: str) -> int:
    return int(route.link_lookup(ifname=name)[0])


def _loopback_up() -> None:
    with IPRoute() as route:
        route.link("set", index=_index(route, "lo"), state="up")


def _create(name: str) -> None:
    """Creates a named namespace from a thread, because `netns.create` forks, which is not thread-safe."""

    def unshare_and_attach() -> None:
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
        netns.attach(name, threading.get_native_id())

    with ThreadPoolExecutor(max_workers=1) as executor:
        executor.submit(unshare_and_attach).result()


def processes_in(names: list[str]) -> list[int]:
    """Returns the PIDs of all processes in the given namespaces, regardless of who started them."""
    paths = [Path(netns.NETNS_RUN_DIR, name) for name in names]
    inodes = {path.stat().st_ino for path in paths if path.exists()}
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has just exited
            if (process / "ns/net").stat().st_ino in inodes:
                found.append(int(process.name))
    return found


def _remove(names: list[str]) -> None:
    """Kills every process in the given namespaces, and removes the namespaces."""
    for pid in processes_in(names):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    for name in names:
        with suppress(FileNotFoundError):  # another process has already removed it
            netns.remove(name)


def _ping(target: str, timeout_s: float) -> float | None:
    started = time.monotonic()
    identifier = threading.get_native_id() & 0xFFFF
    v6 = ":" in target
    family, protocol = (
        (socket.AF_INET6, socket.IPPROTO_ICMPV6) if v6 else (socket.AF_INET, socket.IPPROTO_ICMP)
    )
    with socket.socket(family, socket.SOCK_RAW, protocol) as raw:
        raw.settimeout(0.25)
        for sequence in count():
            if sequence and time.monotonic() - started > timeout_s:
                return None
            try:
                raw.sendto(_echo_request(identifier, sequence, v6=v6), (target, 0))
                while not _is_reply(raw.recv(2048), identifier, v6=v6):
                    pass
                return time.monotonic() - started
            except TimeoutError:
                continue
            except OSError:  # no route or neighbour entry yet, so retry
                time.sleep(0.1)
    return None


def _echo_request(identifier: int, sequence: int, *, v6: bool) -> bytes:
    if v6:  # the kernel fills in the checksum (RFC 3542, section 3.1)
        return _PING_HEADER.pack(_ECHO_REQUEST_V6, 0, 0, identifier, sequence & 0xFFFF)
    bare = _PING_HEADER.pack(_ECHO_REQUEST, 0, 0, identifier, sequence & 0xFFFF)
    total = sum(struct.unpack("!4H", bare))
    checksum = ~((total >> 16) + (total & 0xFFFF)) & 0xFFFF
    return _PING_HEADER.pack(_ECHO_REQUEST, 0, checksum, identifier, sequence & 0xFFFF)


def _is_reply(packet: bytes, identifier: int, *, v6: bool) -> bool:
    # A raw IPv4 socket includes the IP header (RFC 791, section 3.1), but a raw IPv6 socket does not.
    header_bytes = 0 if v6 else (packet[0] & 0x0F) * 4
    kind, _, _, reply_identifier, _ = _PING_HEADER.unpack_from(packet, header_bytes)
    return bool(kind == (_ECHO_REPLY_V6 if v6 else _ECHO_REPLY) and reply_identifier == identifier)
