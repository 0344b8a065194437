"""Daemons on hosts that get, change or lose their network addresses, in network namespaces."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.waiting import wait_until
from weaveipam.client.errors import DaemonError
from weaveipam.client.sync_transport import Transport

UNAVAILABLE = why_unavailable()

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(UNAVAILABLE is not None, reason=str(UNAVAILABLE)),
]


def ip(*arguments: str) -> None:
    """Runs `ip`, which must succeed."""
    subprocess.run(["ip", *arguments], check=True)


class Host:
    """A network namespace with one cable and a daemon."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.space = f"weaveipam-{os.getpid()}-{name}"
        self.directory = directory / name
        self.process: subprocess.Popen[bytes] | None = None
        self.api = Transport(str(self.directory / "api.sock"))

    def start(self, *more: str) -> None:
        """Starts the daemon and waits until it serves."""
        self.directory.mkdir(exist_ok=True)
        agent = [sys.executable, "-m", "weaveipam", "agent", "--name", self.name, "--preset", "test"]
        places = ["--data-dir", str(self.directory / "data"), "--socket", str(self.directory / "api.sock")]
        # Unlike `within`, this also shows the devices of the namespace in /sys, where the daemon looks.
        command = [
            "ip",
            "netns",
            "exec",
            self.space,
            *agent,
            *places,
            "--log-format",
            "json",
            "--no-create-key",
            *more,
        ]
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stderr=log)
        self.wait(lambda: bool(self.api.ask("GET", "/readyz")))

    def stop(self) -> None:
        """Kills the daemon as a power failure does. Does nothing if no daemon runs."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def wait(self, holds: Callable[[], bool]) -> None:
        """Waits until a condition holds. Refusals and connection errors count as "not yet"."""
        wait_until(holds, ignoring=DaemonError, pause_s=0.1, details=(self.directory / "log").read_text)

    def address(self, verb: str, *addresses: str) -> None:
        """Adds or deletes addresses of the host's interface."""
        for address in addresses:
            ip("-n", self.space, "addr", verb, address, "dev", "eth0", *(["nodad"] if ":" in address else []))

    def allocate(self, key: str) -> Any:
        """The response to a request for an address."""
        return self.api.ask("POST", "/v1/allocations", {"key": key})

    def sees(self, other: Host) -> tuple[str, str]:
        """The state and address of another host's daemon, as this daemon sees them."""
        members = {member["name"]: member for member in self.api.ask("GET", "/v1/members")}
        found = members.get(other.name, {"state": "unknown", "endpoint": ""})
        return found["state"], found["endpoint"]

    def events(self) -> list[str]:
        """The events in the daemon's log, in order."""
        return [json.loads(line)["event"] for line in (self.directory / "log").read_text().splitlines()]


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[Host, Host]]:
    """Two connected hosts without addresses, routes and daemons."""
    first, second = Host("a", tmp_path), Host("b", tmp_path)
    try:
        for host in (first, second):
            ip("netns", "add", host.space)
            ip("-n", host.space, "link", "set", "lo", "up")
        cable = ("type", "veth", "peer", "name", "eth0", "netns", second.space)
        ip("link", "add", "eth0", "netns", first.space, *cable)
        for host in (first, second):
            ip("-n", host.space, "link", "set", "eth0", "up")
        yield first, second
    finally:
        for host in (first, second):
            host.stop()
            subprocess.run(["ip", "netns", "del", host.space], check=False)


def test_a_host_without_an_address_serves_and_joins_later(hosts: tuple[Host, Host]) -> None:
    """At boot, each daemon allocates its own addresses. They find each other once there is a network."""
    first, second = hosts
    first.start("--pool", "p=10.32.0.0/24")
    first.allocate("early")
    assert "no-address" in first.events()

    first.address("add", "10.9.0.1/24")
    second.address("add", "10.9.0.2/24")
    second.start("--join", "10.9.0.1:6783")
    second.allocate("late")
    second.stop()
    second.address("del", "10.9.0.2/24")
    second.start("--join", "10.9.0.1:6783")
    second.allocate("alone")

    second.address("add", "10.9.0.2/24")
    first.wait(lambda: first.sees(second) == ("alive", "10.9.0.2:6783"))
    second.wait(lambda: second.sees(first) == ("alive", "10.9.0.1:6783"))


@pytest.mark.parametrize(
    ("bind", "places"),
    [
        ("0.0.0.0:6783", ["10.9.0.{}/24", "10.9.0.7{}/24", "10.9.0.8{}/24"]),
        ("[::]:6783", ["fd09::{}/64", "fd09::7{}/64", "fd09::8{}/64"]),
    ],
)
def test_peers_follow_a_changed_address(hosts: tuple[Host, Host], bind: str, places: list[str]) -> None:
    """Peers follow a host to a new DHCP address and back, and also after a time without any address."""
    first, second = hosts
    first.address("add", places[0].format(1))
    second.address("add", places[0].format(2))

    def endpoint(place: str, number: int) -> str:
        host = place.format(number).partition("/")[0]
        return f"[{host}]:6783" if ":" in host else f"{host}:6783"

    first.start("--bind", bind, "--pool", "p=10.32.0.0/24")
    second.start("--bind", bind, "--join", endpoint(places[0], 1))
    for before, after, is_long in ((0, 1, False), (1, 0, False), (0, 2, True)):
        first.address("del", places[before].format(1))
        if is_long:
            second.wait(lambda: second.sees(first)[0] == "dead")
        first.address("add", places[after].format(1))
        expected = ("alive", endpoint(places[after], 1))
        second.wait(lambda expected=expected: second.sees(first) == expected)  # type: ignore[misc]
        first.wait(lambda: first.sees(second) == ("alive", endpoint(places[0], 2)))
        second.allocate(f"after-{after}")

    assert {"next-life", "clone", "name-in-use"}.isdisjoint(first.events() + second.events())


@pytest.mark.parametrize(("bind", "length"), [("0.0.0.0:6783", 24), ("[::]:6783", 64)])
def test_no_address_of_the_pod_network_is_advertised(
    hosts: tuple[Host, Host], bind: str, length: int
) -> None:
    """A daemon waits for a host address, even if the kernel would send from a pod network address."""
    host, _ = hosts
    place = "fd09:{}::1" if "[" in bind else "10.9.{}.1"
    for number, name in enumerate(("weaveipam0", "veth0123abcd", "kube-ipvs0", "pods0"), 1):
        ip("-n", host.space, "link", "add", name, "up", "type", "bridge" if name == "pods0" else "veth")
        ip("-n", host.space, "addr", "add", place.format(number), "dev", name, *["nodad"] * ("[" in bind))
    ip("-n", host.space, "link", "add", "veth4567cdef", "master", "pods0", "type", "veth")
    ip("-n", host.space, "-6" if "[" in bind else "-4", "route", "add", "default", "dev", "eth0")
    host.start("--bind", bind, "--pool", "p=10.32.0.0/24")
    host.wait(lambda: "no-address" in host.events())

    host.address("add", f"{place.format(9)}/{length}")
    host.wait(lambda: place.format(9) in host.sees(host)[1])


def test_the_address_of_a_probe_is_not_advertised(hosts: tuple[Host, Host]) -> None:
    """
    A daemon does not advertise the address that a probe has put on `lo`.

    IPv6 ignores the scope `host`, and sends from a deprecated address if it has no other.
    """
    host, _ = hosts
    ip("-n", host.space, "addr", "add", "fd32::5", "dev", "lo", "valid_lft", "600", "preferred_lft", "0")
    ip("-n", host.space, "-6", "route", "add", "default", "dev", "eth0")
    host.start("--bind", "[::]:6783", "--pool", "p=fd32::/112")
    host.wait(lambda: "no-address" in host.events())

    host.address("add", "fd09::1/64")
    host.wait(lambda: "fd09::1" in host.sees(host)[1])


def test_an_address_that_was_said_comes_later(hosts: tuple[Host, Host]) -> None:
    """A daemon that binds to one address can start before its host has that address."""
    first, second = hosts
    first.start("--bind", "10.9.0.1:6783", "--http", "10.9.0.1:9090", "--pool", "p=10.32.0.0/24")
    second.address("add", "10.9.0.2/24")
    first.address("add", "10.9.0.1/24")
    second.start("--join", "10.9.0.1:6783")
    first.wait(lambda: first.sees(second)[0] == "alive")

    asked = ["ip", "netns", "exec", second.space, sys.executable, "-c", "import socket, sys"]
    asked[-1] += "; socket.create_connection(('10.9.0.1', 9090), 5).close()"
    subprocess.run(asked, check=True)


def test_what_is_advertised_never_changes(hosts: tuple[Host, Host]) -> None:
    """Peers get the address that the operator set, whatever addresses the host has."""
    first, second = hosts
    first.address("add", "10.9.0.1/24", "10.9.0.9/24")
    second.address("add", "10.9.0.2/24")
    first.start("--advertise", "10.9.0.9:6783", "--pool", "p=10.32.0.0/24")
    second.start("--join", "10.9.0.1:6783")
    first.address("del", "10.9.0.1/24")
    first.address("add", "10.9.0.5/24", "10.9.0.9/24")
    # Both daemons look at their addresses equally often. So the first has looked once the second has twice.
    for before, after in (("10.9.0.2", "10.9.0.3"), ("10.9.0.3", "10.9.0.4")):
        second.address("del", f"{before}/24")
        second.address("add", f"{after}/24")
        first.wait(lambda after=after: first.sees(second) == ("alive", f"{after}:6783"))  # type: ignore[misc]
    second.wait(lambda: second.sees(first)[0] == "alive")

    assert ("alive", "10.9.0.9:6783") == second.sees(first)
    assert "endpoint-changed" not in first.events()
