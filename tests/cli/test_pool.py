"""`weaveipam pool` with a real daemon that is a cluster of its own."""

from __future__ import annotations

import ipaddress
import json
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks

pytestmark = pytest.mark.slow


def run(socket: Path, *words: str, typed: str = "") -> tuple[int, Any, str]:
    """Returns the exit status, JSON output and standard error of a command."""
    ran = forks.run("--socket", str(socket), "-o", "json", *words, typed=typed)
    return ran.returncode, json.loads(ran.stdout) if ran.stdout else None, ran.stderr


def test_a_full_family_is_not_hidden(place: Path) -> None:
    """`status` and `pool show` have one row per family, so free IPv6 addresses do not hide a full range."""
    run(place, "pool", "create", "dual", "--range", "10.9.0.0/30", "--range", "fd00:9::/64")
    assert run(place, "allocate", "--key", "k", "--pool", "dual")[0] == 0

    for command in (("pool", "show", "dual"), ("status",)):
        output = forks.run("--socket", str(place), *command).stdout
        heads, *rows = (line.split() for line in output.splitlines() if line.startswith(("NAME", "dual")))
        shown = [[row[heads.index(column)] for column in ("RANGES", "FREE", "FAMILY")] for row in rows]
        assert shown == [["10.9.0.0/30", "0", "4"], ["fd00:9::/64", "1.8e19", "6"]]
    assert "DEGRADED (pool-full)" in output.splitlines()[0]


def test_a_pool_is_created_used_and_deleted(place: Path) -> None:
    """A pool can be created, used, disabled, drained and deleted. Creating it twice is not an error."""
    made = run(place, "pool", "create", "q", "--range", "10.9.0.0/28", "--gateway", "10.9.0.1")
    assert (0, "") == (made[0], made[2])
    assert ["10.9.0.1"] == made[1]["pool"]["gateways"]
    assert made == run(place, "pool", "create", "q", "--range", "10.9.0.0/28", "--gateway", "10.9.0.1")
    assert 0 == run(place, "allocate", "--key", "k", "--pool", "q")[0]

    assert run(place, "pool", "disable", "q")[1]["pool"]["disabled"]
    assert run(place, "pool", "show", "q")[1]["disabled"]
    status, _, said = run(place, "allocate", "--key", "l", "--pool", "q")
    assert (1, True) == (status, "pool q is disabled" in said)
    assert not run(place, "pool", "enable", "q")[1]["pool"]["disabled"]

    status, _, said = run(place, "pool", "delete", "q")
    assert (1, True) == (status, "at n1 by k" in said)
    status, _, said = run(place, "pool", "delete", "q", "--drain", "--timeout", "1")
    assert 1 == status
    assert "still in use: 10.9.0.2 at n1 by k; wait longer, or stop their holders and then release" in said
    assert 0 == run(place, "release", "--key", "k")[0]
    assert {"pool": None} == run(place, "pool", "delete", "q")[1]
    assert {"pool": None} == run(place, "pool", "delete", "q")[1]
    assert 1 == run(place, "pool", "show", "q")[0]


def test_a_pool_with_a_node_gets_a_warning(place: Path) -> None:
    """
    A pool that contains a node's address is created with a warning, whose advice resolves it.

    This test's daemon has a loopback address.
    """
    status, _, said = run(place, "pool", "create", "lan", "--range", "127.0.0.0/8")
    assert (0, True) == (status, "weaveipam pool change lan --manual" in said)

    status, _, said = run(place, "pool", "change", "lan", "--manual")
    assert (0, "") == (status, said)
    assert 0 == run(place, "pool", "delete", "lan")[0]


def test_only_a_claim_gets_the_gateway(place: Path) -> None:
    """A new pool has the first address as its gateway, unless it has none."""
    assert ["10.70.0.1"] == run(place, "pool", "create", "g", "--range", "10.70.0.0/30")[1]["pool"][
        "gateways"
    ]
    (given,) = run(place, "allocate", "--key", "pod", "--pool", "g")[1]["addresses"]
    assert ("10.70.0.2", "10.70.0.1") == (given["address"], given["gateway"])
    assert 1 == run(place, "allocate", "--key", "another", "--pool", "g")[0]
    assert 0 == run(place, "claim", "--key", "bridge", "10.70.0.1")[0]

    none = ("pool", "create", "services", "--range", "10.71.0.0/30", "--gateway", "none")
    assert [] == run(place, *none)[1]["pool"]["gateways"]
    (given,) = run(place, "allocate", "--key", "service", "--pool", "services")[1]["addresses"]
    assert ("10.71.0.1", None) == (given["address"], given["gateway"])
    definition = run(place, "pool", "show", "services")[1]["definition"]
    assert {"name": "services", "ranges": ["10.71.0.0/30"], "gateway": []} == definition
    again = run(place, "pool", "change", "services", "--file", "-", typed=json.dumps(definition))
    assert (0, definition) == (again[0], again[1]["pool"]["definition"])


def test_a_pool_grows(place: Path) -> None:
    """The command names all ranges, and new addresses can be allocated."""
    ranges = ("--range", "10.32.0.0/24", "--range", "10.33.0.0/24")
    assert 0 == run(place, "pool", "change", "p", *ranges)[0]
    assert ["10.32.0.0/24", "10.33.0.0/24"] == run(place, "pool", "show", "p")[1]["ranges"]
    assert 0 == run(place, "claim", "--key", "c", "10.33.0.7")[0]


def test_each_setting_of_a_pool_can_be_changed(place: Path) -> None:
    """Each pool setting can be changed with options or a TOML or JSON table, and the others stay."""
    options = (
        "--range 10.50.0.0-10.50.0.99 --prefix-length 24 --set-aside --gateway 10.50.0.1 --exclude 10.50.0.9"
    )
    options += (
        " --reserve 10.50.0.8 --dns 10.0.0.53 --search a.example --domain a --route 10.0.0.0/8=10.50.0.1"
    )
    options += (
        " --route 10.9.0.0/16 --vlan 7 --label zone=a --label x= --order sequential --manual --cooldown 9"
    )
    options += " --node-selector zone=a --namespace-selector team --pod-selector !b --limit 50 --node-limit 5"
    options += " --preallocate vm=1=10.50.0.7 --network red --disabled"
    assert run(place, "network", "create", "red")[0] == 0
    status, made, said = run(place, "pool", "create", "full", *options.split())
    assert (0, "") == (status, said)
    routes = [{"dst": "10.0.0.0/8", "gw": "10.50.0.1"}, {"dst": "10.9.0.0/16"}]
    ranges: dict[str, Any] = {
        "range": "10.50.0.0-10.50.0.99",
        "prefix_length": 24,
        "set_aside": True,
        "vlan": 7,
        "routes": routes,
    }
    ranges |= {"gateway": "10.50.0.1", "exclude": ["10.50.0.9"], "reserve": ["10.50.0.8"]}
    ranges["dns"] = {"nameservers": ["10.0.0.53"], "domain": "a", "search": ["a.example"]}
    table: dict[str, Any] = {
        "name": "full",
        "ranges": [ranges],
        "labels": {"zone": "a", "x": ""},
        "order": "sequential",
    }
    table |= {"manual": True, "node_selector": "zone=a", "namespace_selector": "team", "pod_selector": "!b"}
    table |= {"cooldown": 9, "limit": 50, "node_limit": 5, "preallocate": {"vm=1": ["10.50.0.7"]}}
    table |= {"network": "red", "disabled": True}
    assert table == made["pool"]["definition"]

    words = (
        "--label",
        "zone-",
        "--label",
        "rack=3",
        "--preallocate",
        "vm=1=",
        "--clear",
        "limit",
        "--vlan",
        "8",
    )
    changed = run(place, "pool", "change", "full", *words)[1]["pool"]["definition"]
    del table["limit"], table["preallocate"]
    assert table | {"ranges": [ranges | {"vlan": 8}], "labels": {"rack": "3", "x": ""}} == changed

    again = run(place, "pool", "change", "full", "--file", "-", "--manual", typed=json.dumps(changed))
    assert (0, changed) == (again[0], again[1]["pool"]["definition"])
    toml = '[[pool]]\nranges = ["10.50.0.0/24"]\ndisabled = false\nlabels = { a = "b" }'
    replacing = ("pool", "change", "full", "--file", "-", "--limit", "3")
    assert "would let any client get 10.50.0.9, 10.50.0.8, " in run(place, *replacing, typed=toml)[2]
    last = run(place, *replacing, "--free-addresses", typed=toml)[1]["pool"]
    short = {"name": "full", "network": "red", "ranges": ["10.50.0.0/24"], "labels": {"a": "b"}, "limit": 3}
    assert short == last["definition"]
    assert 0 == run(place, "pool", "delete", "full")[0]


@pytest.mark.parametrize(
    ("words", "status", "said"),
    [
        (("create", "r", "--range", "10.32.0.128/25"), 1, "overlap in network default"),
        (("create", "r", "--range", "nonsense"), 1, "nonsense"),
        (("create", "r"), 2, "--range"),
        (("change", "nobody", "--range", "10.1.0.0/24"), 1, "no pool nobody"),
        (("disable", "nobody"), 1, "no pool nobody"),
        (("change", "p"), 2, "add an option that changes the pool"),
        (("change", "p", "--label", "x"), 2, "--label takes K=V"),
        (("change", "p", "--preallocate", "x"), 2, "--preallocate takes NAME=ADDRESS"),
        (("change", "p", "--clear", "ranges"), 2, "'ranges' is not one of"),
        (("change", "p", "--limit", "0", "--order", "random"), 1, "order: expected spread"),
        (("create", "r", "--file", "/dev/null"), 2, "--range"),
        (("create", "r", "--file", "README.md"), 1, "README.md: "),
    ],
)
def test_invalid_commands_are_refused(place: Path, words: tuple[str, ...], status: int, said: str) -> None:
    """An invalid command is rejected with a message that describes the problem, and changes nothing."""
    before = run(place, "pools")[1]
    ended = run(place, "pool", *words)
    assert status == ended[0]
    assert said in ended[2]
    assert before == run(place, "pools")[1]


def test_an_overlap_with_a_derived_pool_names_its_namespace(place: Path) -> None:
    """A command cannot take addresses from the pool of a NAD, so the error says whose it is and what can."""
    derived = ("--range", "10.70.0.0/24", "--manual", "--label", "weaveipam.io/nad-namespace=web")
    assert 0 == run(place, "pool", "create", "nad.web.lan", *derived)[0]
    said = run(place, "pool", "create", "r", "--range", "10.70.0.0/26")[2]
    assert 0 == run(place, "pool", "delete", "nad.web.lan")[0]
    assert "nad.web.lan follows the NetworkAttachmentDefinitions of namespace web. A WeavePool" in said


def test_nested_pools(place: Path) -> None:
    """The inner pool shows the outer one, and must be deleted first."""
    top = ("--range", "10.60.0.0/24", "--kind", "aggregate")
    assert 0 == run(place, "pool", "create", "top", *top)[0]
    status, _, said = run(place, "pool", "create", "net", "--range", "10.60.0.0/26")
    assert (1, True) == (status, "overlap in network default" in said)
    assert 0 == run(place, "pool", "create", "net", "--range", "10.60.0.0/26", "--kind", "network")[0]
    shown = run(place, "pool", "show", "net")[1]
    assert ("network", "top", 62) == (shown["kind"], shown["parent"], shown["size"])
    assert 192 == run(place, "pool", "show", "top")[1]["size"]

    status, _, said = run(place, "allocate", "--key", "x", "--pool", "top")
    assert (1, True) == (status, "cannot serve an address: only pools of" in said)
    assert 1 == run(place, "claim", "--key", "lo", "10.60.0.99")[0]
    assert 0 == run(place, "claim", "--key", "lo", "--kind", "loopback", "10.60.0.99")[0]
    block = run(place, "allocate", "--key", "vpc", "--kind", "network", "--prefix-length", "27")[1]
    assert "top" == block["addresses"][0]["pool"]
    kept = run(place, "pool", "change", "net", "--range", "10.60.0.0/27")[1]["pool"]
    assert ("network", 224) == (kept["kind"], run(place, "pool", "show", "top")[1]["size"])

    assert 1 == run(place, "pool", "delete", "top")[0]
    for key in ("lo", "vpc"):
        run(place, "release", "--key", key)
    assert [0, 0] == [run(place, "pool", "delete", name)[0] for name in ("net", "top")]


def test_a_pool_of_any_free_block(place: Path) -> None:
    """
    A pool can be created on any free block, and allocates addresses and smaller blocks to their own keys.

    The next such pool gets another block.
    """
    racks = ("--range", "10.61.0.0/24", "--kind", "aggregate", "--label", "for=racks")
    assert 0 == run(place, "pool", "create", "racks", *racks)[0]
    assert 0 == run(place, "allocate", "--key", "alone", "--pool", "racks", "--prefix-length", "26")[0]
    rack = ("pool", "create", "rack-7", "--range", "/26", "--parent", "racks", "--manual")
    made = run(place, *rack)
    assert (0, "") == (made[0], made[2])
    assert made == run(place, *rack)
    (cidr,) = made[1]["pool"]["ranges"]

    block = run(place, "allocate", "--key", "vm-7", "--pool", "rack-7", "--prefix-length", "28")[1]
    one = run(place, "allocate", "--key", "vm-8", "--pool", "rack-7")[1]
    given = [ipaddress.ip_network(item["addresses"][0]["address"], strict=False) for item in (block, one)]
    assert all(address.subnet_of(ipaddress.ip_network(cidr)) for address in given)  # type: ignore[arg-type]
    assert not given[0].overlaps(given[1])

    status, other, said = run(place, "pool", "create", "rack-8", "--range", "/26", "--selector", "for=racks")
    assert (0, "") == (status, said)
    assert cidr != other["pool"]["ranges"][0]
    inner = run(place, "pool", "create", "slot", "--range", "/29", "--parent", "rack-8")[1]["pool"]
    assert "rack-8" == run(place, "pool", "show", "slot")[1]["parent"]
    assert "/29" in inner["ranges"][0]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--range /26", "parent: specify the pool that provides a free /26"),
        ("--range /26 --parent nowhere", "has no pool nowhere"),
        (
            "--range /26 --parent p",
            "cannot serve a block of kind pool: only pools of kind pool or kind aggregate can",
        ),
        ("--range /23 --parent racks", "pool racks has no block of 512 addresses"),
        ("--range /129 --parent racks", "/129 is longer than any address"),
        ("--range 10.62.0.0/24 --parent racks", "parent: needs a range that is only a prefix length"),
        ("--range /26 --range /27", "/26 is only a prefix length"),
    ],
)
def test_no_free_block_is_found(place: Path, words: str, said: str) -> None:
    """If no free block is found, the error gives the reason and says what to do."""
    run(place, "pool", "create", "racks", "--range", "10.61.0.0/24", "--kind", "aggregate")
    status, _, told = run(place, "pool", "create", "none", *words.split())
    assert (1, True) == (status, said in told), told


def test_a_full_pool_has_one_remedy(place: Path) -> None:
    """`pool-full` advises the command for a pool that a command has created, and the command cures it."""
    run(place, "pool", "create", "small", "--range", "10.9.0.1-10.9.0.2", "--manual")
    for key in "ab":
        assert run(place, "allocate", "--key", key, "--pool", "small")[0] == 0

    (problem,) = run(place, "check", "--all")[1]

    assert problem["steps"] == ["Add a range: `weaveipam pool change small --add-range CIDR`."]
    run(place, "pool", "change", "small", "--add-range", "10.9.0.3-10.9.0.4")
    assert run(place, "check", "--all")[1] == []
