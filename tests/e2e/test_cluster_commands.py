"""Commands that query the whole cluster, with real daemons."""

from __future__ import annotations

import json
import subprocess
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from weaveipam import Client

pytestmark = pytest.mark.slow


def run(cluster: Cluster, node: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command on the host of a daemon."""
    return forks.run("--socket", str(cluster.daemons[node].socket), *arguments)


def ask(cluster: Cluster, node: str, *arguments: str) -> Any:
    """The JSON output of a command, which must succeed."""
    ran = run(cluster, node, *arguments, "-o", "json")
    assert (0, "") == (ran.returncode, ran.stderr)
    return json.loads(ran.stdout)


def allocate_for_pod(cluster: Cluster, node: str) -> str:
    """The address of pod db/web-0 on a node."""
    body = {"key": "cni/web/eth0", "labels": {"namespace": "db", "pod": "web-0"}}
    return str(cluster.daemons[node].ask("POST", "/v1/allocations", body)["addresses"][0]["address"])


def test_any_node_shows_who_has_an_address(trio: Cluster) -> None:
    """`lookup` finds an address, a key and a pod of another node, and keeps the fields of the release."""
    address = allocate_for_pod(trio, "b")

    for subject in (address, "cni/web/eth0", "db/web-0"):
        cells = run(trio, "a", "lookup", subject).stdout.splitlines()[1].split()
        assert [address, "db/web-0", "b", "pods"] == [*cells[:3], cells[4]]
    elsewhere, here = (ask(trio, node, "lookup", address) for node in "ab")
    assert (None, "b") == (elsewhere["allocation"], elsewhere["owner"])
    assert "cni/web/eth0" == here["allocation"]["key"]


@pytest.mark.parametrize(
    ("key", "label"), [("cni/podman/4f2a/eth0", "pod"), ("docker/auto/4f2a", "container")]
)
def test_containers_are_known_by_name(trio: Cluster, key: str, label: str) -> None:
    """`lookup` and `allocations` know another node's Podman or Docker container, but a key comes first."""
    name, client = f"shop-{label}", Client(trio.daemons["b"].socket)
    client.allocate(key, labels={label: name})
    assert name == run(trio, "a", "lookup", name).stdout.splitlines()[1].split()[1]
    assert f" {name} " in run(trio, "a", "allocations", "--all").stdout

    client.allocate(name)
    assert [name] == [found["key"] for found in ask(trio, "a", "lookup", name)["found"]]
    client.release(name)
    client.release(key)


@pytest.mark.parametrize(
    ("subject", "status", "hint"),
    [
        ("10.32.0.7/16", 1, "weaveipam lookup 10.32.0.7\n"),
        ("[fd00:0::7]", 1, "weaveipam lookup fd00::7\n"),
        ("web-0", 1, "weaveipam describe web-0\n"),
        ("db/web-9", 1, "weaveipam describe db/web-9\n"),
        ("", 2, "the value is empty\n"),
    ],
)
def test_a_mistaken_look_up_names_the_right_one(trio: Cluster, subject: str, status: int, hint: str) -> None:
    """`lookup` suggests the right command for common mistakes, such as a prefix length or no namespace."""
    ran = run(trio, "a", "lookup", subject)

    assert (status, "", True) == (ran.returncode, ran.stdout, ran.stderr.endswith(hint))


@pytest.mark.parametrize(
    ("address", "answer"),
    [
        ("10.32.0.0", "no, and its pool never allocates it"),
        ("10.32.0.1", "as the gateway of its pool"),
        ("10.32.0.2", "no"),
    ],
)
def test_a_look_up_explains_addresses_without_clients(trio: Cluster, address: str, answer: str) -> None:
    """`lookup` distinguishes excluded and gateway addresses from free ones."""
    assert f"in use  {answer}" == run(trio, "a", "lookup", address).stdout.splitlines()[0]


def test_allocations_of_other_nodes_are_listed(trio: Cluster) -> None:
    """Without an option, `allocations` lists only the allocations of its own daemon."""
    allocate_for_pod(trio, "b")
    ask(trio, "a", "allocate", "--key", "k")

    for options, keys in (
        ((), ["k"]),
        (("--namespace", "db"), []),
        (("--all",), ["k", "cni/web/eth0"]),
        (("--all", "--namespace", "db"), ["cni/web/eth0"]),
        (("--node", "b"), ["cni/web/eth0"]),
    ):
        assert keys == [found["key"] for found in ask(trio, "a", "allocations", *options)]
    unknown = run(trio, "a", "allocations", "--node", "x")
    assert (1, True) == (unknown.returncode, "there is no member x" in unknown.stderr)


def test_release_names_the_node_and_works_there(trio: Cluster) -> None:
    """Without `--node`, `release` changes nothing on other nodes."""
    address = allocate_for_pod(trio, "b")
    key = ("release", "--key", "cni/web/eth0")
    named = run(trio, "a", *key)

    assert 0 == named.returncode
    assert "b has cni/web/eth0" in named.stderr
    assert "weaveipam release --key cni/web/eth0 --node b" in named.stderr
    assert "--node b" in run(trio, "a", "release", "--address", address).stderr
    pod = run(trio, "a", "release", "--key", "db/web-0")
    assert "weaveipam release --key cni/web/eth0 --node b\n" in pod.stderr
    assert "released  nothing\n" == pod.stdout
    again = run(trio, "a", *key, "--network", "default").stderr
    assert again.endswith(" weaveipam release --key cni/web/eth0 --node b --network default\n")
    assert ["b"] == [released["node"] for released in ask(trio, "a", *key, "--node", "b")["released"]]
    assert {"released": []} == ask(trio, "a", *key)
    ask(trio, "b", "claim", "--key", "other", address)
    assert {"released": []} == ask(trio, "a", "release", "--key", address), "a key, and not the address"


def test_release_names_the_network_of_a_key(trio: Cluster) -> None:
    """Without `--network`, only keys of the default network are released."""
    ask(trio, "a", "network", "create", "red")
    ask(trio, "a", "pool", "create", "reds", "--network", "red", "--range", "10.9.0.0/24")
    ask(trio, "a", "allocate", "--key", "k", "--network", "red")
    released = run(trio, "a", "release", "--key", "k")

    assert released.stderr.endswith(": weaveipam release --key k --node a --network red\n")
    assert "released  nothing\n" == released.stdout


def test_a_cluster_key_gets_the_same_answer_on_any_node(trio: Cluster) -> None:
    """A cluster-wide key gets the same response on any node, which names the node that has the key."""
    first, second = (ask(trio, node, "allocate", "--key", "database", "--cluster-key") for node in "ab")

    assert first["addresses"] == second["addresses"]
    assert "a" == second["node"]


def test_pools_and_ring_count_the_whole_cluster(trio: Cluster) -> None:
    """`pools` and `ring` show cluster totals in tables. The released JSON fields still count one daemon."""
    allocate_for_pod(trio, "b")
    table, wide = (run(trio, "a", "pools", *more).stdout.splitlines() for more in ((), ("-o", "wide")))
    (pool,) = ask(trio, "a", "pools")

    assert ["NAME", "FAMILY", "SIZE", "USED", "FREE", "COOLING", "UNREACHABLE"] == table[0].split()
    assert ["pods", "4", "1"] == [table[1].split()[index] for index in (0, 1, 3)]
    assert ["a", "b", "c"] == [line.split()[0] for line in wide[4:]]
    assert (0, 1) == (pool["used"], pool["cluster"][0]["used"])
    assert table == run(trio, "a", "pool", "list").stdout.splitlines()
    heads, cells = map(str.split, run(trio, "a", "pool", "show", "pods").stdout.splitlines())
    assert cells[heads.index("USED")] == "1"
    heads, cells = map(str.split, run(trio, "a", "status").stdout.splitlines()[-2:])
    assert cells[heads.index("USED")] == "0", "status counts only this node"
    assert all(4 <= node["refill_below"] <= node["owned"] for node in pool["cluster"][0]["nodes"])
    shares = [line.split()[-1] for line in run(trio, "c", "ring").stdout.splitlines()[-3:]]
    assert 100 == pytest.approx(sum(map(float, shares)), abs=0.2)


def test_every_daemon_is_checked(trio: Cluster) -> None:
    """A check of all daemons reports each duplicate address once, and each unreachable daemon once."""
    assert [] == ask(trio, "a", "check", "--all")
    address = allocate_for_pod(trio, "c")
    trio.daemons["c"].kill()
    checked = run(trio, "a", "check", "--all", "-o", "json")
    assert 4 == checked.returncode
    assert ["c"] in [
        problem["nodes"] for problem in json.loads(checked.stdout) if problem["kind"] == "no-answer"
    ]

    trio.daemons["a"].wait(
        lambda: all("owner-away" in run(trio, name, "check").stdout for name in "ab"), "reporting owner-away"
    )
    problems = json.loads(run(trio, "a", "check", "--all", "-o", "json").stdout)
    assert [("no-answer", ["c"])] == [(problem["kind"], problem["nodes"]) for problem in problems]
    # The removal claims that this host is gone, but it is not. When it returns, two pods have the address.
    run(trio, "a", "peer", "remove", "c")
    assert "removed from the cluster" in run(trio, "a", "describe", "node", "c").stdout
    assert "The history of c is missing" in run(trio, "a", "describe", address).stdout
    ask(trio, "a", "claim", "--key", "10.99.0.1", address)  # keys can look like addresses
    trio.daemons["c"].start()
    trio.daemons["c"].wait_ready()

    checked = run(trio, "b", "check", "--all", "-o", "json")
    twice = [problem for problem in json.loads(checked.stdout) if problem["kind"] == "in-use-twice"]
    assert [address] == [problem["detail"].split()[0] for problem in twice]


def test_status_shows_the_quorum(trio: Cluster) -> None:
    """`status` prints its verdict first, and exits with 0 without a quorum, as the daemon is still ready."""
    a, b, c = trio.daemons.values()
    a.wait(lambda: run(trio, "a", "status").stdout.split()[:2] == ["status", "OK"], "healthy")
    assert [member["elector"] for member in ask(trio, "a", "peers")] == [True] * 3

    c.kill()
    a.wait(lambda: "c is unreachable" in run(trio, "a", "status").stdout, "aware that c is dead")
    assert "ok (2 of 3 electors reachable)" in run(trio, "a", "status").stdout

    b.kill()
    a.wait(lambda: "LOST (1 of 3 electors reachable)" in run(trio, "a", "status").stdout, "without a quorum")
    shown = run(trio, "a", "status")
    assert (shown.returncode, shown.stdout.split()[:2]) == (0, ["status", "DEGRADED"])
    assert run(trio, "a", "status", "-o", "name").stdout == "a\n"


def test_silent_members_are_named(trio: Cluster) -> None:
    """
    One sentence on standard error names the unreachable members.

    The command does not claim that their addresses are free.
    """
    address = allocate_for_pod(trio, "c")
    assert "in use  no\n" in run(trio, "a", "lookup", "10.32.0.9").stdout
    trio.daemons["c"].kill()
    assert "in use  unknown" in run(trio, "a", "lookup", address).stdout
    listed = run(trio, "a", "allocations", "--all")
    released = run(trio, "a", "release", "--key", "k", "--node", "c")

    assert (0, 1) == (listed.returncode, len(listed.stderr.splitlines()))
    assert "no response from c (" in listed.stderr
    assert (1, "") == (released.returncode, released.stdout)
