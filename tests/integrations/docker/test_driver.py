"""The calls of dockerd, sent to a real driver beside a real daemon."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from threading import Thread
from typing import Any

import pytest

from simulations.testbeds.docker import DriverProcess
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon, http_request
from support.lone_daemon import lone_daemon
from support.patience import PATIENCE_S
from weaveipam import Client
from weaveipam.integrations.docker.driver import GATEWAY_TYPE, MAC_OPTION, OFFERS_MAX, TYPE_OPTION

pytestmark = pytest.mark.slow

MAC = "02:00:00:00:00:01"
POOLS = ("lan=10.7.0.0/28,fd07::/64", "four=10.8.0.0/24", "six=fd08::/64", "two=10.9.0.0/24,10.9.1.0/24")


class Calls:
    """Sends calls as dockerd does."""

    def __init__(self, daemon: Daemon, driver: DriverProcess) -> None:
        self.daemon = daemon
        self.driver = driver

    def send(self, method: str, **fields: object) -> Any:
        """Sends a call, and returns the response. Without fields, the body is empty."""
        return http_request(self.driver.socket, "POST", f"/IpamDriver.{method}", fields or None, PATIENCE_S)

    def pool(self, pool: str = "lan", **fields: object) -> Any:
        """The response to `RequestPool`."""
        return self.send("RequestPool", AddressSpace="weaveipam", Options={"pool": pool}, **fields)

    def address(self, pool: Any, address: str = "", options: dict[str, str] | None = None) -> str:
        """The address or the error in the response to `RequestAddress`."""
        answer = self.send("RequestAddress", PoolID=pool["PoolID"], Address=address, Options=options)
        return str(answer.get("Address") or answer["Error"])

    def container(self, pool: Any, address: str = "") -> str:
        """The address or the error that a container gets from `RequestAddress`."""
        return self.address(pool, address, {MAC_OPTION: MAC})

    def named(self, pool: Any, name: str, address: str = "") -> str:
        """A container's address without the prefix length, requested by name as Docker 29 does."""
        options = {"com.docker.network.endpoint.name": name}
        return self.address(pool, address, options).partition("/")[0]

    def fill(self, pool: Any) -> list[int]:
        """The last numbers of all addresses that containers can get, sorted."""
        given = []
        while not (answer := self.container(pool)).startswith("weaveipam: exhausted"):
            given.append(int(answer.split("/")[0].rpartition(".")[2]))
        return sorted(given)

    def release(self, pool: Any, address: str) -> None:
        """Sends `ReleaseAddress`."""
        assert self.send("ReleaseAddress", PoolID=pool["PoolID"], Address=address) == {}

    def keys(self) -> dict[str, str]:
        """The key of each allocated address."""
        return {
            found["addresses"][0]["address"]: found["key"]
            for found in self.daemon.ask("GET", "/v1/allocations")
        }


@pytest.fixture
def calls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Calls]:
    """A daemon and a driver, without dockerd."""
    directory = tmp_path_factory.mktemp("d")
    with lone_daemon(directory, *POOLS) as daemon, DriverProcess(daemon, directory) as driver:
        driver.start()
        yield Calls(daemon, driver)
        assert driver.stop() == 0  # `make coverage` does not count a process that is killed


@contextmanager
def serve_engine_api(run: Path, documents: dict[str, object]) -> Iterator[None]:
    """Serves a document for each path on dockerd's socket, for releases that Debian does not package."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            body = json.dumps(documents[self.path.partition("?")[0]]).encode()
            self.send_response_only(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingUnixStreamServer(str(run / "docker.sock"), Handler) as server:
        server.daemon_threads = True
        (run / "docker.pid").touch()
        Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("api_version", "driver", "gateway", "protected"),
    [
        ("1.51", "macvlan", "", ["10.6.0.1"]),
        ("1.52", "macvlan", "", []),
        ("1.52", "ipvlan", "", []),
        ("1.52", "macvlan", "10.6.0.9", ["10.6.0.9"]),
        ("1.52", "bridge", "", ["10.6.0.1"]),
    ],
)
def test_only_a_gateway_that_exists_is_allocated(
    tmp_path_factory: pytest.TempPathFactory,
    api_version: str,
    driver: str,
    gateway: str,
    protected: list[str],
) -> None:
    """A round allocates the implicit gateway of a network, unless Docker 29 has given that network none."""
    config = {"Subnet": "10.6.0.0/24", "Gateway": gateway}
    ipam = {"Driver": "weaveipam", "Options": {"pool": "bare"}, "Config": [config]}
    network = {"Id": "1", "Name": "lan", "Driver": driver, "IPAM": ipam}
    documents = {"/version": {"ApiVersion": api_version}, "/networks": [network], "/networks/1": network}
    directory = tmp_path_factory.mktemp("d")
    with (
        lone_daemon(directory, *POOLS) as daemon,
        serve_engine_api(directory, {**documents, "/containers/json": []}),
        DriverProcess(daemon, directory) as process,
    ):
        daemon.ask(
            "POST", "/v1/pools", {"name": "bare", "ranges": ["10.6.0.1-10.6.0.99"], "prefix_length": 24}
        )
        process.start()
        process.wait_for("docker-checked")

        assert not process.events("docker-unprotected")
        assert protected == list(Calls(daemon, process).keys())


@pytest.mark.essential("docker")
def test_a_network_gets_the_subnet_and_gateway_of_its_pool(calls: Calls) -> None:
    """Without options, both families come from the named pools. Their gateways need no allocation."""
    for name, is_v6, gateway in (
        ("lan", False, "10.7.0.1/28"),
        ("lan", True, "fd07::1/64"),
        ("four,six", True, "fd08::1/64"),
    ):
        pool = calls.pool(name, V6=is_v6)
        assert pool == calls.pool(name, Pool=pool["Pool"])
        assert pool["Data"] == {"com.docker.network.gateway": gateway}
        assert gateway == calls.address(pool, "", {TYPE_OPTION: GATEWAY_TYPE})
    assert calls.pool(Pool="10.7.0.8/29")["Data"] == {}
    assert calls.keys() == {}


def test_a_container_gets_its_last_address_again(calls: Calls) -> None:
    """A container regains its last address in each subnet, even after a reboot, unless another has had it."""
    pools = [calls.pool(), calls.pool(V6=True), calls.pool("four")]
    before = [calls.named(pool, "web") for pool in pools]
    assert " web " in forks.run("lookup", before[0], "--socket", calls.daemon.socket).stdout
    for pool, address in zip(pools, before, strict=True):
        calls.release(pool, address)
    calls.daemon.ask("GET", "/v1/cluster/history/web")  # waits until the history is written
    calls.driver.close()
    calls.daemon.kill()
    calls.daemon.start()
    calls.daemon.wait_ready()
    calls.driver.start()

    assert [calls.named(pool, "web") for pool in pools] == before
    calls.release(pools[0], before[0])
    calls.release(pools[0], calls.named(pools[0], "db", before[0]))
    assert calls.named(pools[0], "web") == "10.7.0.3" != before[0]


def test_a_container_without_a_name_gets_the_lowest_released_address(calls: Calls) -> None:
    """
    A container without a name gets the lowest released address.

    A static IP is not reused this way, nor is an address that another key has had since.
    """
    pool = calls.pool()
    assert not calls.send("GetCapabilities")["RequiresMACAddress"]
    assert calls.address(pool, "10.7.0.2") == "10.7.0.2/28"
    assert "in use by key docker/static/" in calls.address(pool, "10.7.0.2")
    assert [calls.address(pool) for _ in range(3)] == ["10.7.0.3/28", "10.7.0.4/28", "10.7.0.5/28"]
    for last in (2, 4, 3, 5):
        calls.release(pool, f"10.7.0.{last}")
    calls.daemon.ask("POST", "/v1/allocations", {"key": "vm", "address": "10.7.0.3"})

    assert [calls.address(pool) for _ in range(3)] == ["10.7.0.4/28", "10.7.0.5/28", "10.7.0.6/28"]


def test_addresses_of_stopped_containers_are_given_out_last(calls: Calls) -> None:
    """
    The addresses of stopped containers are reused last, in the order of their release.

    That order survives the cooldown and a restart of the daemon.
    """
    calls.daemon.ask("POST", "/v1/pools", {"name": "quick", "ranges": ["10.6.0.0/29"], "cooldown": 1})
    pool = calls.pool("quick")
    for number in (4, 2):
        calls.release(pool, calls.named(pool, f"old{number}", f"10.6.0.{number}"))
    with Client(str(calls.daemon.socket)) as client:
        calls.daemon.wait(lambda: not any(usage.cooling for usage in client.usage()), "without cooldowns")
    calls.daemon.kill()
    calls.daemon.start()
    calls.daemon.wait_ready()

    assert [calls.named(pool, name) for name in "abcde"] == [f"10.6.0.{last}" for last in (3, 5, 6, 4, 2)]


def test_containers_get_exactly_what_the_options_leave(calls: Calls) -> None:
    """Containers stay in the range, and avoid the gateway and auxiliary addresses even after `network rm`."""
    calls.driver.close()
    calls.driver.command.append("--require-mac")  # otherwise only dockerd knows which address is auxiliary
    calls.driver.start()
    assert calls.send("GetCapabilities")["RequiresMACAddress"]
    pool = calls.pool(Pool="10.7.0.0/28", SubPool="10.7.0.8/29")
    assert calls.address(pool, "10.7.0.9", {TYPE_OPTION: GATEWAY_TYPE}) == "10.7.0.9/28"
    assert calls.address(pool, "10.7.0.10") == calls.address(pool, "10.7.0.10") == "10.7.0.10/28"
    assert "is a gateway" in calls.container(pool, "10.7.0.1")
    for address in ("10.7.0.9", "10.7.0.10"):
        calls.release(pool, address)

    assert calls.fill(pool) == [8, 11, 12, 13, 14]
    assert calls.container(pool, "10.7.0.2") == "10.7.0.2/28"
    assert f"in use by key docker/{MAC}/" in calls.container(pool, "10.7.0.2")
    assert "--aux-address" in calls.address(pool, "10.7.0.2")
    assert calls.fill(calls.pool(Pool="10.7.0.0/29")) == [3, 4, 5, 6]
    assert calls.keys()["10.7.0.9"] == "gateway/docker/10.7.0.9"


def test_a_release_frees_only_addresses_of_containers(calls: Calls) -> None:
    """A release leaves other clients' keys alone, and an address in no pool does not block later calls."""
    pool = calls.pool()
    calls.daemon.ask("POST", "/v1/allocations", {"key": "docker/mine", "address": "10.7.0.3"})
    calls.container(pool, "10.7.0.4")
    for address in ("10.7.0.3", "10.7.0.4", "10.7.0.4", "192.0.2.1"):
        calls.release(pool, address)

    assert calls.container(pool, "10.7.0.5") == "10.7.0.5/28"
    assert set(calls.keys()) == {"10.7.0.3", "10.7.0.5"}


def test_a_release_waits_for_the_daemon(calls: Calls) -> None:
    """A release that waits for the daemon precedes the next request. A new driver understands the pool ID."""
    pool = calls.pool()
    calls.container(pool, "10.7.0.4")
    before = calls.keys()
    calls.driver.close()
    calls.daemon.kill()
    calls.driver.start()
    calls.release(pool, "10.7.0.4")
    calls.daemon.start()
    calls.daemon.wait_ready()

    assert calls.container(pool, "10.7.0.4") == "10.7.0.4/28"
    assert calls.keys().keys() == before.keys()
    assert calls.keys() != before


def test_refusals_say_what_to_do(calls: Calls) -> None:
    """Each wrong call gets an error with advice, and allocates nothing."""
    for answer, advice in (
        (calls.send("RequestPool", Options=None), "Add --ipam-opt pool=NAME. The pools are: four, lan"),
        (calls.send("RequestPool", Options={"pol": "lan"}), "The only one is --ipam-opt pool=NAME"),
        (calls.pool("wan"), "there is no pool wan. The pools are"),
        (calls.pool("two"), "10.9.0.0/24, 10.9.1.0/24. Choose one with --subnet"),
        (calls.pool("four", V6=True), "--ipam-opt pool=four,OTHER"),
        (calls.pool(Pool="10.6.0.0/24"), "Correct --subnet"),
        (calls.pool(Pool="10.7.0.0/24", SubPool="10.7.0.128/25"), "Correct --ip-range"),
        (calls.pool(Pool=7), "Pool cannot be 7"),
        (calls.send("RequestAddress"), "Repeat the command"),
        (calls.send("RequestAddress", PoolID="x"), "Create the network again"),
    ):
        assert advice in answer["Error"]
    assert calls.keys() == {}


def test_dockerd_cannot_ask_for_a_subnet_for_ever(calls: Calls) -> None:
    """Dockerd gets an error if it keeps requesting subnets without using them. Used ones have no limit."""
    for _ in range(OFFERS_MAX + 1):
        calls.address(calls.pool(), "", {TYPE_OPTION: GATEWAY_TYPE})
    offers = [calls.pool() for _ in range(OFFERS_MAX + 1)]

    assert "Add --subnet 10.7.0.0/28" in offers[-1]["Error"]
    calls.send("ReleasePool", PoolID=offers[0]["PoolID"])
    assert calls.pool() == offers[0]


def test_the_socket_is_for_one_driver_and_its_user(calls: Calls) -> None:
    """The socket belongs to one driver and its user, and a second driver cannot take it."""
    second = forks.run(*calls.driver.command[3:])

    assert (second.returncode, "another program listens there" in second.stderr) == (1, True)
    assert calls.driver.socket.stat().st_mode & 0o777 == 0o600


def test_nothing_connects_to_a_stopped_dockerd(calls: Calls) -> None:
    """
    Neither a check nor a release connects to a stopped dockerd, because systemd would start it.

    No address is collected either.
    """
    pool = calls.pool()
    with socket.socket(socket.AF_UNIX) as activation:
        activation.bind(os.fspath(calls.daemon.plan.directory / "docker.sock"))
        activation.listen()
        activation.setblocking(False)
        calls.container(pool, "10.7.0.4")
        calls.driver.close()
        calls.driver.start(interval_s=1)
        calls.driver.wait_for("docker-unchecked")
        calls.container(pool, "10.7.0.5")
        calls.release(pool, "10.7.0.5")
        calls.container(pool, "10.7.0.6")

        assert set(calls.keys()) == {"10.7.0.4", "10.7.0.6"}
        with pytest.raises(BlockingIOError):
            activation.accept()
