"""The threads of the routes process that poll a real daemon."""

from __future__ import annotations

import io
import json
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from ipaddress import ip_address
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.waiting import wait_until
from weaveipam.client.routes_client import RoutesClient
from weaveipam.client.sync_transport import Transport
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.main import RoutesLoop
from weaveipam.routing.model import Address, RoutedPool
from weaveipam.routing.pods.owners import OwnersWatch, idle_time_s, resolve
from weaveipam.routing.pods.tunnel_addresses import TunnelAddresses, key_of
from weaveipam.routing.state import read_state
from weaveipam.system.log import PlainLog

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[tuple[str, Callable[[], None]]]:
    """The socket of a running daemon with 254 addresses in pool p, and a function that stops it."""
    socket = tmp_path / "api.sock"
    words = ["agent", "--name", "n1", "--preset", "test", "--bind", "127.0.0.1:0", "--pool", "p=10.32.0.0/24"]
    process = forks.start([*words, "--data-dir", tmp_path / "data", "--socket", socket], tmp_path / "log")

    def end() -> None:
        process.kill()
        process.wait()

    yield str(socket), end
    end()


def test_answers_follow_the_daemon(daemon: tuple[str, Callable[[], None]]) -> None:
    """Each new response wakes the main loop. While the daemon is down, the last response stays."""
    socket, end = daemon
    out, woken = io.StringIO(), threading.Event()
    answers = OwnersWatch(RoutesClient(socket), ["p"], PlainLog("json", Level.INFO, out), woken.set)
    answers.start()
    wait_until(lambda: answers.view is not None and answers.view.known and answers.view.ready)
    assert woken.is_set()
    assert not answers.why_stale

    before = answers.view
    end()
    wait_until(lambda: answers.why_stale)
    assert answers.view == before
    assert json.loads(out.getvalue().splitlines()[-1])["event"] == "daemon-away"


def test_all_pools_include_new_ones(daemon: tuple[str, Callable[[], None]]) -> None:
    """A pool that is created later is in the next response, if it has a gateway for pods."""
    socket, _ = daemon
    answers = OwnersWatch(
        RoutesClient(socket), ["p", "*"], PlainLog("json", Level.INFO, io.StringIO()), lambda: None
    )
    answers.start()
    wait_until(lambda: answers.view is not None and answers.view.ready)
    pools = {
        "names": ["100::/64"],
        "services": ["10.50.0.0/24", "--gateway", "none"],
        "new": ["10.40.0.0/24"],
    }
    for name, options in pools.items():
        forks.run("--socket", socket, "pool", "create", name, "--range", *options).check_returncode()

    wait_until(
        lambda: answers.view is not None and [pool.name for pool in answers.view.pools] == ["new", "p"]
    )


def test_a_busy_cluster_takes_a_fifth_of_a_core() -> None:
    """After an expensive change the next one waits longer, but not so long that pods notice it."""
    assert [idle_time_s(worked_s) for worked_s in (0.0, 0.001, 0.2, 2.0)] == [0.0, 0.004, 0.8, 1.0]


def test_a_slow_name_server_holds_up_nothing() -> None:
    """After a DNS timeout, the loop continues with known addresses. New ones come with the next response."""
    nobody = "x" * 64  # too long for a name, so no name server is asked
    names, address = ["localhost", nobody], ip_address("192.0.2.1")
    known: dict[str, Address | None] = {nobody: address}
    resolve(names, known, 0.0)
    assert known.keys() == set(names)
    assert known["localhost"] in {ip_address("127.0.0.1"), ip_address("::1")}

    known = {"localhost": address, nobody: address}
    resolve(names, known, 0.0)
    assert list(known) == [nobody, "localhost"], "the next one is first"
    resolve(names, known, 0.0)
    assert known[nobody] == address


def test_node_addresses_are_held_while_they_are_wanted(daemon: tuple[str, Callable[[], None]]) -> None:
    """The node's address has its own key, is the same after a restart, and is released at the end."""
    client = RoutesClient(daemon[0])
    wait_until(lambda: Path(daemon[0]).exists())
    sources = TunnelAddresses(client, PlainLog("json", Level.INFO, io.StringIO()), lambda: None)
    sources.start({})
    sources.set_desired("n1", {4: "p"})
    wait_until(lambda: sources.addresses)
    held = Transport(daemon[0]).ask("GET", "/v1/allocations")
    assert [(allocation["key"], allocation["durable"]) for allocation in held] == [(key_of("n1", 4), True)]

    forks.run("--socket", daemon[0], "pool", "create", "q", "--range", "10.40.0.0/24").check_returncode()
    sources.set_desired("n1", {4: "q"})
    wait_until(lambda: sources.addresses and str(sources.addresses[4]).startswith("10.40.0."))
    sources.set_desired("n1", {4: "p"})
    wait_until(lambda: sources.addresses and str(sources.addresses[4]).startswith("10.32.0."))

    before = sources.addresses
    client.release(key_of("n1", 4))  # as the controller does before it removes a range
    sources.set_desired("n1", {4: "p"}, [RoutedPool("p", ())])
    wait_until(lambda: sources.addresses != before)

    again = TunnelAddresses(client, PlainLog("json", Level.INFO, io.StringIO()), lambda: None)
    again.start(sources.addresses)
    again.set_desired("n1", {4: "p"})
    again.set_desired("n1", {})
    wait_until(lambda: not again.addresses)
    assert Transport(daemon[0]).ask("GET", "/v1/allocations") == []


def test_no_thread_ends_alone() -> None:
    """An unexpected error ends the whole process with the reason, so that it is restarted."""
    program = (
        "import threading, time; from weaveipam.routing.main import exit_on_thread_error; "
        "exit_on_thread_error(); threading.Thread(target=lambda: 1 / 0).start(); time.sleep(60)"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    assert ended.returncode == 1
    assert "ZeroDivisionError" in ended.stderr


@pytest.mark.root
def test_the_state_says_what_is_waited_for(tmp_path: Path) -> None:
    """Without a daemon the process runs, changes nothing, and reports why it is not ready."""
    socket = str(tmp_path / "api.sock")
    follower = RoutesLoop(
        RoutesConfig(pools=("p",), socket=socket, masquerade=False, forward_accept=False),
        PlainLog("json", Level.INFO, io.StringIO()),
        lambda _: None,
    )
    thread = threading.Thread(target=follower.run)
    thread.start()
    try:
        wait_until(lambda: "cannot reach the daemon" in read_state(socket).detail)
    finally:
        follower.end()
        thread.join()
