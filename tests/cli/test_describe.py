"""`weaveipam describe` with a real daemon outside Kubernetes."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys
from collections.abc import Iterator

import pytest

import weaveipam
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from support.lone_daemon import lone_daemon
from weaveipam.daemon.http.describe.pools import LISTED_MAX
from weaveipam.daemon.http.describe.report import ROWS_MAX

pytestmark = pytest.mark.slow

CONFIG = """
[[pool]]
name = "vms"
ranges = ["10.5.0.0/24", "fd05::/64"]
exclude = ["10.5.0.7"]
reserve = ["10.5.0.8"]
preallocate = {db = ["10.5.0.9"]}
limit = 100
cooldown = 5

[[pool]]
name = "large"
ranges = ["10.6.0.0/16"]
manual = true
"""


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """A daemon with the pools in `CONFIG`."""
    directory = tmp_path_factory.mktemp("describe")
    (config := directory / "config.toml").write_text(CONFIG)
    with lone_daemon(directory / "n1", config=config) as started:
        yield started


def describe(daemon: Daemon, *words: str) -> str:
    """Returns all output of the command, with single spaces between the words of a line."""
    ran = forks.run("--socket", daemon.socket, "describe", *words)
    return "\n".join(" ".join(line.split()) for line in (ran.stdout + ran.stderr).splitlines())


@pytest.mark.parametrize(
    ("address", "rule"),
    [
        ("10.5.0.0", "It is a network, broadcast or anycast address"),
        ("10.5.0.1", "It is the pool's gateway."),
        ("10.5.0.7", "The pool's setting exclude lists it."),
        ("[::ffff:10.5.0.8]:443", "The pool's setting reserve"),
        ("10.5.0.9", "The pool preallocates it for db."),
        ("10.5.0.200", "It is beyond the pool's limit of 100 addresses."),
        ("192.0.2.1", "No pool contains it."),
    ],
)
def test_an_address_names_the_rule_that_keeps_it_out(daemon: Daemon, address: str, rule: str) -> None:
    """Each rule that keeps an address from automatic allocation is named."""
    assert f"Rule: {rule}" in describe(daemon, address)


def test_a_pool_shows_its_settings(daemon: Daemon) -> None:
    """Every setting that is not a default appears, and each family has its own usage."""
    text = describe(daemon, "pool", "vms")

    assert f"Defined by: {daemon.plan.config}\nRanges: 10.5.0.0/24, fd05::/64\n" in text
    for line in (
        "exclude: 10.5.0.7",
        "reserve: 10.5.0.8",
        "preallocate: db=10.5.0.9",
        "limit: 100",
        "IPv6 usage",
    ):
        assert f"\n{line}" in text
    assert "order" not in text


def test_a_long_list_is_shortened(daemon: Daemon) -> None:
    """A large pool shows its lowest addresses, and the command that it names prints all of them."""
    addresses = [f"10.6.{40 + number // 250}.{number % 250}" for number in range(LISTED_MAX + 16)]
    for start in range(0, len(addresses), 16):  # the keys sort in the opposite order
        body = {"key": f"large-{9999 - start}", "addresses": addresses[start : start + 16]}
        daemon.ask("POST", "/v1/allocations", body)

    def listed(text: str) -> list[str]:
        return [line.split()[0] for line in text.splitlines() if line.startswith("10.6.")]

    text = describe(daemon, "large")
    assert listed(text) == addresses[:ROWS_MAX]
    assert listed(describe(daemon, *text.rpartition("weaveipam describe ")[2].split())) == addresses


def test_released_and_idle_addresses(daemon: Daemon) -> None:
    """An address shows its earlier user, a released key its earlier address, and a sticky name its own."""
    labels = {"namespace": "shop", "pod": "db-0"}
    daemon.ask("POST", "/v1/allocations", {"key": "old", "address": "10.5.0.20"})
    sticky = {"address": "10.5.0.21", "name": "shop/db-0", "sticky": True, "labels": labels}
    daemon.ask("POST", "/v1/allocations", {"key": "cni/net/4f/eth0", **sticky})
    assert "eth0 10.5.0.21 vms n1 sticky" in describe(daemon, "db-0")
    for key in ("old", "cni/net/4f/eth0"):
        daemon.ask("DELETE", f"/v1/allocations/{key}")

    assert "Used by: nothing\nEarlier: key old, until " in describe(daemon, "10.5.0.20")
    assert "Address: none in use\nEarlier: 10.5.0.20, until " in describe(daemon, "old")
    assert "eth0 10.5.0.21 vms - sticky kept" in describe(daemon, "pod", "shop/db-0")
    assert "10.5.0.21" in describe(daemon, "db-0")


def test_names_that_match_several_things_or_none(daemon: Daemon) -> None:
    """Ambiguous and partial names list their matches, and unknown names fail with a suggestion."""
    daemon.ask("POST", "/v1/allocations", {"key": "n1", "address": "10.5.0.30"})
    daemon.ask("POST", "/v1/allocations", {"key": "Printer\u202e-2", "address": "10.5.0.31"})

    assert describe(daemon, "n1").endswith("KIND NAME\nkey n1\nnode n1")
    assert "10.5.0.30" in describe(daemon, "key", "n1")
    assert describe(daemon, "printer").endswith("key Printer\\u202e-2")
    assert "not-found: no pool is named larg3. Did you mean large?" in describe(daemon, "pool", "larg3")
    assert "expected NAME, or one of pool, service" in describe(daemon, "deployment", "web")


def test_all_clients_get_the_same_document(daemon: Daemon) -> None:
    """The command prints the route's response as JSON, which the Python client returns too."""
    document = daemon.ask("GET", "/v1/cluster/describe/10.5.0.7")

    assert json.loads(describe(daemon, "10.5.0.7", "-o", "json")) == document
    with weaveipam.Client(daemon.socket) as client:
        assert client.describe("10.5.0.7") == document


@pytest.mark.parametrize(
    ("words", "hint"), [("lookup 10.5.0.7", "describe 10.5.0.7"), ("pool show vms", "describe pool vms")]
)
def test_only_a_terminal_gets_a_pointer_to_describe(daemon: Daemon, words: str, hint: str) -> None:
    """`lookup` and `pool show` name `describe` on standard error, and only if they print to a terminal."""
    command = [sys.executable, "-m", "weaveipam", "--socket", str(daemon.socket), *words.split()]
    ends = pty.openpty()
    try:
        ran = subprocess.run(command, stdout=ends[1], stderr=subprocess.PIPE, text=True, check=True)
    finally:
        for end in ends:
            os.close(end)

    assert ran.stderr == f"weaveipam: to see more, run: weaveipam {hint}\n"
    assert forks.run(*command[3:]).stderr == ""
