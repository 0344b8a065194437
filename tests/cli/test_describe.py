"""`weaveipam describe` with a real daemon outside Kubernetes."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import weaveipam
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from support.lone_daemon import lone_daemon
from support.tls_daemon import tls_daemon
from weaveipam.daemon.queries.describe.pools import LISTED_MAX
from weaveipam.daemon.queries.describe.report import ROWS_MAX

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

[[pool]]
name = "blue"
network = "blue"
ranges = ["10.5.0.64/28"]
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


def test_a_node_shows_its_pools_but_not_their_findings(tmp_path: Path) -> None:
    """A node's description omits Service pools, and does not check every pool for problems of its own."""
    with lone_daemon(tmp_path, "p=10.32.0.0/24") as daemon:
        daemon.ask("POST", "/v1/pools", {"name": "lb", "ranges": "10.7.0.0/28", "services": "local"})
        daemon.ask("POST", "/v1/pools", {"name": "held", "ranges": "10.8.0.0/28", "hold": ["10.8.0.5"]})

        node = daemon.ask("GET", "/v1/cluster/describe/n1?kind=node")
        pool = daemon.ask("GET", "/v1/cluster/describe/held?kind=pool")

    (free,) = (fact["text"] for fact in node["facts"] if fact["label"] == "Free")
    assert [part.split()[-1] for part in free.split(", ")] == ["held", "p"]
    assert "restore-unfinished" not in [finding["kind"] for finding in node["findings"]]
    assert "restore-unfinished" in [finding["kind"] for finding in pool["findings"]]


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


def allocate(daemon: Daemon, key: str, *, release: bool = False, **fields: object) -> str:
    """Allocates an address, optionally releases it again, and returns it."""
    allocation = daemon.ask("POST", "/v1/allocations", {"key": key, "pool": "large", **fields})
    if release:
        daemon.ask("DELETE", f"/v1/allocations/{key}")
    return str(allocation["addresses"][0]["address"])


def test_a_name_is_found_only_as_its_own_kind(daemon: Daemon) -> None:
    """Neither the history nor a key with a slash turns a user into one of another kind."""
    allocate(daemon, "cni/net/5a/eth0", release=True, labels={"namespace": "s", "pod": "gone"})
    allocate(daemon, "r1", release=True)
    address = allocate(daemon, "shop/plain", address="10.6.200.1")

    for words in ("service s/gone", "service gone", "claim r1", "pod shop/plain"):
        assert "not-found" in describe(daemon, *words.split())
    allocate(daemon, "cni/net/5b/eth0", address="10.6.200.2", labels={"namespace": "shop", "pod": "plain"})
    text = describe(daemon, "pod", "shop/plain")
    assert ("10.6.200.2" in text, address in text) == (True, False)


def test_a_deleted_pod_is_found_in_all_namespaces(daemon: Daemon) -> None:
    """The history finds a pod by its short name, and several such pods are listed."""
    address = allocate(daemon, "cni/net/6a/eth0", release=True, labels={"namespace": "a", "pod": "job"})
    assert describe(daemon, "job").startswith(f"Pod: a/job\nAddress: none in use\nEarlier: {address}, ")

    allocate(daemon, "cni/net/6b/eth0", release=True, labels={"namespace": "b", "pod": "job"})
    assert describe(daemon, "pod", "job").endswith("pod a/job\npod b/job")
    assert describe(daemon, "po/job", "-n", "b").startswith("Pod: b/job\n")


def test_exact_names_come_before_partial_ones(daemon: Daemon) -> None:
    """A sticky name in use, and a released key, win over keys that only end with the name."""
    allocate(daemon, "a/cache", address="10.6.201.1")
    allocate(daemon, "cache", release=True)
    assert describe(daemon, "key", "cache").startswith("Key: cache\nAddress: none in use\n")

    allocate(daemon, "k1", address="10.6.201.2", name="cache", sticky=True)
    assert "10.6.201.2 large key k1 n1 sticky" in describe(daemon, "cache")


def test_an_address_in_several_networks(daemon: Daemon) -> None:
    """Each line names its network, and each allocation of a key has its own expiry time."""
    allocate(daemon, "before", release=True, pool="vms", address="10.5.0.70")
    allocate(daemon, "twice", pool="vms", address="10.5.0.70", ttl=600)
    text = describe(daemon, "10.5.0.70")
    for line in ("Used by: nothing (network blue)", "Used by: twice (network default)"):
        assert f"\n{line}\n" in text
    assert "Earlier: key before (network default), until " in text

    allocate(daemon, "twice", pool="blue", network="blue", address="10.5.0.71", ttl=900)
    expiries = [line for line in describe(daemon, "twice").splitlines() if line.startswith("Expires: ")]
    assert sorted(line.split()[-1] for line in expiries) == ["(10.5.0.70)", "(10.5.0.71)"]


def test_other_ways_to_write_a_name(daemon: Daemon) -> None:
    """An address has no namespace, KIND/NAME works unless it is a name, and a CIDR gets a note."""
    assert describe(daemon, "-n", "shop", "10.5.0.7") == describe(daemon, "10.5.0.7")
    assert describe(daemon, "pool/vms").startswith("Pool: vms\n")
    allocate(daemon, "pool/blue", address="10.6.202.1")
    assert describe(daemon, "pool/blue").startswith("Key: pool/blue\n")
    assert "Note: This describes one address, not a range." in describe(daemon, "10.6.0.0/16")


def test_history_knows_a_pod_and_its_service(daemon: Daemon) -> None:
    """`history` finds an allocation with both labels by either name."""
    address = allocate(daemon, "both", release=True, labels={"namespace": "s", "pod": "p", "service": "v"})

    for name in ("s/p", "s/v"):
        assert address in forks.run("--socket", daemon.socket, "history", name).stdout


def test_a_scoped_token_can_describe(tmp_path: Path) -> None:
    """With `--host`, a token for one pool reads the same descriptions as the local socket."""
    with tls_daemon(tmp_path) as port:
        (file := tmp_path / "token").write_text(port.token("ci", "b"))
        remote = ("--host", f"https://{port.host}", "--ca-file", port.certificate, "--token-file", file)
        address = allocate(port.daemon, "vm", release=True, pool="b")
        for name in ("vm", address, "pool/a", "n1"):
            ran = forks.run(*remote, "describe", name)
            assert (ran.returncode, ran.stdout.split()) == (0, describe(port.daemon, name).split())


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
