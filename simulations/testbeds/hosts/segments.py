"""
A dual-stack test network with several layer 2 segments and a router between them.

Host N on segment S has the addresses 172.30.S.N and fd30:S::N. The router is host 254 on every segment.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pyroute2 import IPRoute

from simulations.testbeds.hosts.namespaces import Lab, port_of, veth
from simulations.testbeds.hosts.place import GOSSIP_PORT, Place, within
from simulations.testbeds.waiting import wait_until

UPLINK = "eth0"
"""The interface that connects a host to its segment."""
_ROUTER = 254
_CARRIER_S = 60.0
"""Seconds to wait for a new link's carrier."""


class Segments(Lab):
    """A `Lab` with several routed segments. Closing it removes all of its hosts and pods."""

    def __init__(self, count: int = 1) -> None:
        """Creates the router and `count` segments, numbered from 0."""
        super().__init__()
        try:
            within(self.switch, lambda: _build_router(count))
        except BaseException:
            self.close()
            raise

    def add(self, name: str, segment: int, number: int, *, family: int = 4) -> str:
        """
        Adds a host, and returns the name of its namespace.

        Args:
            name: A unique name of at most 12 characters.
            segment: The number of the host's segment.
            number: The host number, from 1 to 253, which must be unique on the segment.
            family: The IP version of the address that the host's daemon uses for gossip, 4 or 6.
        """
        host = self._add(name)
        veth(self.switch, port_of(name), host, UPLINK)
        within(self.switch, lambda: _plug(port_of(name), bridge_of(segment)))
        within(host, lambda: _build_host(segment, number))
        within(host, lambda: _wait_for_carrier(UPLINK))
        within(self.switch, lambda: _wait_for_carrier(port_of(name), bridge_of(segment)))
        address = f"172.30.{segment}.{number}" if family == 4 else f"[fd30:{segment}::{number}]"  # noqa: PLR2004 - IP version
        endpoint = f"{address}:{GOSSIP_PORT}"
        self._places[name] = Place(endpoint, endpoint, host)
        return host

    @contextmanager
    def gap(self, name: str, segment: int = 0) -> Iterator[None]:
        """
        Stops forwarding a host's packets inside a `with` block, while its link stays up.

        The router, which shares the switch's namespace, still responds to the host's ARP requests.
        """
        within(self.switch, lambda: _plug(port_of(name), None))
        try:
            yield
        finally:
            within(self.switch, lambda: _plug(port_of(name), bridge_of(segment)))


def set_sysctl(namespace: str, name: str, value: str) -> None:
    """Sets a network sysctl, such as `net.ipv4.ip_forward`, in a namespace."""
    path = Path("/proc/sys", *name.split("."))
    within(namespace, lambda: path.write_text(value))


def bridge_of(segment: int) -> str:
    """Returns the name of a segment's bridge in the namespace `Segments.switch`."""
    return f"segment{segment}"


def _build_router(count: int) -> None:
    with IPRoute() as route:
        for segment in range(count):
            route.link("add", ifname=bridge_of(segment), kind="bridge")
            index = route.link_lookup(ifname=bridge_of(segment))[0]
            _add_addresses(route, index, segment, _ROUTER)
            route.link("set", index=index, state="up")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")


def _plug(port: str, bridge: str | None) -> None:
    with IPRoute() as route:
        master = route.link_lookup(ifname=bridge)[0] if bridge else 0
        route.link("set", index=route.link_lookup(ifname=port)[0], master=master, state="up")


def _build_host(segment: int, number: int) -> None:
    with IPRoute() as route:
        route.link("set", index=route.link_lookup(ifname="lo")[0], state="up")
        index = route.link_lookup(ifname=UPLINK)[0]
        _add_addresses(route, index, segment, number)
        route.link("set", index=index, state="up")
        route.route("add", dst="default", gateway=f"172.30.{segment}.{_ROUTER}")
        route.route("add", dst="default", gateway=f"fd30:{segment}::{_ROUTER}", family=10)


def _wait_for_carrier(*devices: str) -> None:
    """Waits for the devices' carrier, which can be a second late. Until then, the kernel drops packets."""
    with IPRoute() as route:
        wait_until(
            lambda: {route.link("get", ifname=device)[0].get("operstate") for device in devices},
            f"there is a carrier on {', '.join(devices)}",
            accept={"UP", "UNKNOWN"}.issuperset,
            timeout_s=_CARRIER_S,
            pause_s=0.01,
        )


def _add_addresses(route: IPRoute, index: int, segment: int, number: int) -> None:
    route.addr("add", index=index, address=f"172.30.{segment}.{number}", prefixlen=24)
    route.addr("add", index=index, address=f"fd30:{segment}::{number}", prefixlen=64, flags=2)  # IFA_F_NODAD
