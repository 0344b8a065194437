"""`weaveipam import addresses` with the output of `weaveipam allocations -o json`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from support.lone_daemon import lone_daemon

pytestmark = pytest.mark.slow


def run(socket: Path, *words: str, typed: str = "", status: int = 0) -> Any:
    """The JSON output of a command, or its errors if it has no output."""
    done = forks.run("--socket", socket, "-o", "json", *words, typed=typed)
    assert status == done.returncode, done.stderr + done.stdout
    return json.loads(done.stdout) if done.stdout else done.stderr


def test_exported_allocations_are_imported_with_their_attributes(place: Path, tmp_path: Path) -> None:
    """Blocks, labels, durability, sticky names and cluster-wide keys all arrive, once."""
    with lone_daemon(tmp_path, "p=10.32.0.0/24") as source:
        for fields in (
            {
                "key": "pod",
                "address": "10.32.0.20",
                "durable": False,
                "labels": {"namespace": "shop", "pod": "web"},
            },
            {"key": "block", "address": "10.32.0.64", "prefix_length": 26, "durable": True},
            {"key": "everywhere", "address": "10.32.0.21", "cluster_key": True},
            {"key": "used", "address": "10.32.0.22", "sticky": True},
            {"key": "idle", "address": "10.32.0.23", "sticky": True},
        ):
            source.ask("POST", "/v1/allocations", fields)
        source.ask("DELETE", "/v1/allocations/idle")
        exported = run(source.socket, "allocations")

    results = [
        run(place, "import", "addresses", "-", *words, typed=json.dumps(exported))
        for words in (["--dry-run"], [], [])
    ]

    assert [(5, 0), (5, 0), (0, 5)] == [(result["taken"], result["held"]) for result in results]
    assert [{**each, "since": None} for each in exported] == [
        {**each, "since": None} for each in run(place, "allocations") if each["key"] != "first"
    ]


def test_the_options_apply_to_json(place: Path) -> None:
    """--pool rejects addresses of other pools, and --durable also changes an existing allocation."""
    exported = json.dumps(run(place, "allocations"))
    other = json.dumps([{"key": "vm", "addresses": [{"address": "10.32.0.50"}]}])

    assert 1 == run(place, "import", "addresses", "-", "--pool", "q", typed=other, status=1)["failed"]
    run(place, "import", "addresses", "-", "--durable", typed=exported)

    assert [("first", True)] == [(each["key"], each["durable"]) for each in run(place, "allocations")]


def test_other_json_is_rejected_with_advice(place: Path) -> None:
    """A backup has its own command, and a truncated list is not imported in part."""
    backup, cut = json.dumps(run(place, "backup")), json.dumps(run(place, "allocations"))[:-1]

    assert "weaveipam backup restore" in run(place, "import", "addresses", "-", typed=backup, status=1)
    assert "truncated" in run(place, "import", "addresses", "-", typed=cut, status=1)


def test_imported_addresses_are_durable_except_those_of_containers(place: Path) -> None:
    """Lists and JSON without `durable` get the default of each key, and --no-durable overrides it."""
    run(place, "import", "addresses", "-", typed="10.32.0.50 vm\n10.32.0.51 cni/pods/4f2a/eth0\n10.32.0.52\n")
    run(place, "import", "addresses", "-", "--no-durable", typed="10.32.0.53 scratch\n")
    written = json.dumps([{"key": "json", "addresses": [{"address": "10.32.0.54"}]}])
    run(place, "import", "addresses", "-", typed=written)

    durable = {each["key"] for each in run(place, "allocations") if each["durable"]}
    assert durable == {"vm", "imported/10.32.0.52", "json"}
