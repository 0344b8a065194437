"""The advertised address depends on the present host, and not on what happened to it before."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from simulations.testbeds.waiting import wait_until
from support.histories import history, ip
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.advertise import GRACE_S, AdvertisedEndpoint, choose_endpoint
from weaveipam.daemon.transport.transport import Transport

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

OnHost = Callable[[Callable[[], None]], None]

ANY = Endpoint("0.0.0.0", 7)  # noqa: S104 - only in a namespace of the test
PUBLIC, PRIVATE, PEER = "172.30.0.1", "10.9.0.1", "10.9.0.2"
INPUTS = {
    "vpn": (
        ["link add vpn0 up type veth peer vpn1", "link set vpn1 up", f"address add {PRIVATE}/24 dev vpn0"],
        ["link del vpn0"],
    ),
    "default route": (["route add default via 172.30.0.254"], ["route del default"]),
    "other link": (
        ["link add wlan0 up type veth peer wlan1", "address add 10.8.0.1/24 dev wlan0"],
        ["link del wlan0"],
    ),
    "tunnel": (
        ["link add weaveipam0 up type veth", "address add 10.32.0.1/32 dev weaveipam0"],
        ["link del weaveipam0"],
    ),
    "dns": ([], []),
}
"""The commands that add and remove each input."""
SETTINGS = {
    "node address": ([], {"NODE_ADDRESS": PRIVATE}, PRIVATE),
    "stale node address": ([], {"NODE_ADDRESS": "10.7.0.1"}, PUBLIC),
    "peer address": ([PEER], {}, PRIVATE),
    "peer name": (["self.example", "peer.example"], {}, PRIVATE),
    "nothing": ([], {}, PUBLIC),
}
"""`join`, the environment, and the address that results if all inputs are present."""
NAMES = {"self.example": ("127.0.1.1", PUBLIC), "peer.example": (PEER,)}


class Daemon:
    """The address choice of a daemon, with a clock that the test advances."""

    def __init__(self, setting: str) -> None:
        self.join, self.environ, self.expected = SETTINGS[setting]
        self.now, self.has_dns = 0.0, True
        self.restart()

    def restart(self) -> None:
        """Forgets everything."""
        self.advertised = AdvertisedEndpoint(
            ANY,
            None,
            [Endpoint(host, 7) for host in self.join],
            self.environ,
            addresses_of=lambda name: NAMES[name] if self.has_dns else (),
            clock=lambda: self.now,
        )

    def after(self, seconds: float) -> str:
        """The advertised address after some time."""
        self.now += seconds
        self.advertised.refresh()
        return self.advertised.endpoint.host


@pytest.fixture
def on_host() -> Iterator[OnHost]:
    """Calls a function on a host with the address `PUBLIC` and a default route."""
    with Segments(1) as lab:
        host = lab.add("host", 0, 1)
        yield lambda job: within(host, job)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_any_history_ends_like_a_fresh_start(on_host: OnHost, seed: int) -> None:
    """In whatever order the inputs appear or are briefly missing, the daemon ends with the same address."""

    def job() -> None:
        ip("route del default")
        daemons = [Daemon(setting) for setting in SETTINGS]
        for action, name in history(seed, [*INPUTS]):
            if name:
                ip(*INPUTS[name][action == "remove"])
            for daemon in daemons:
                if name == "dns":
                    daemon.has_dns = action == "add"
                if action == "restart":
                    daemon.restart()
                assert daemon.after(GRACE_S if action == "wait" else 1) != "10.32.0.1"
        for setting, daemon in zip(SETTINGS, daemons, strict=True):
            assert daemon.after(GRACE_S) == Daemon(setting).after(GRACE_S) == daemon.expected, setting

    on_host(job)


@pytest.mark.parametrize("setting", ["node address", "peer address", "peer name"])
def test_a_restart_of_the_vpn_changes_nothing(on_host: OnHost, setting: str) -> None:
    """The daemon leaves a private address only after a long absence, and returns immediately."""
    up, down = INPUTS["vpn"]

    def job() -> None:
        ip(*up)
        daemon = Daemon(setting)
        ip(*down)
        assert (daemon.after(GRACE_S - 1), daemon.advertised.missing) == (PRIVATE, True)
        assert daemon.after(1) == PUBLIC
        ip(*up)
        assert daemon.after(1) == PRIVATE

    on_host(job)


def test_a_starting_daemon_waits_for_the_node_address(on_host: OnHost) -> None:
    """A daemon that starts while the VPN is down does not advertise the public address meanwhile."""

    def job() -> None:
        assert Daemon("node address").after(GRACE_S - 1) == PRIVATE

    on_host(job)


def test_the_first_choice_uses_the_names_of_peers(on_host: OnHost) -> None:
    """The names in `join` are resolved before the daemon advertises anything."""

    async def start() -> None:
        transport = await Transport.open(ANY, lambda *_: None, lookup=lambda name, _: NAMES[name])
        await transport.resolver.prefetch(["peer.example"], 60)  # the daemon's own wait is short
        advertised = await choose_endpoint(transport, None, [Endpoint(name, 7) for name in NAMES])
        await transport.close()
        assert advertised.endpoint.host == PRIVATE

    on_host(lambda: ip(*INPUTS["vpn"][0]))
    on_host(lambda: asyncio.run(start()))


@pytest.mark.parametrize("has_route", [True, False])
def test_a_stable_ipv6_address_is_preferred(on_host: OnHost, has_route: bool) -> None:
    """A temporary address is not advertised, although the kernel prefers it as a source."""

    def usual_source() -> str:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
            sock.connect(("fd30::254", 9))
            return str(sock.getsockname()[0])

    def job() -> None:
        stable = "fd30::ffff:ffff:ffff:fffe"
        for name, value in {"use_tempaddr": "2", "accept_dad": "0"}.items():
            Path("/proc/sys/net/ipv6/conf/eth0", name).write_text(value)
        ip("address del fd30::1/64 dev eth0", f"address add {stable}/64 dev eth0 nodad mngtmpaddr")
        wait_until(lambda: usual_source() != stable)
        if not has_route:
            ip("route del ::/0")
        assert AdvertisedEndpoint(Endpoint("::", 7), None, [], {}).endpoint.host == stable

    on_host(job)
