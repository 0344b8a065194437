"""`weaveipam import metallb` with a real daemon. tests/controller/services/test_metallb.py has Services."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from weaveipam.cli.program import program

pytestmark = pytest.mark.slow

POOL = """\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {{name: {}}}
spec: {{addresses: [{}], avoidBuggyIPs: yes}}
---
"""
ALL = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: all}\n"


def imported(place: Path, text: str, *more: str) -> tuple[int, dict[str, Any]]:
    """The exit status, and the rows of the pools by name."""
    words = ["--socket", str(place), "-o", "json", "import", "metallb", "-", *more]
    result = CliRunner().invoke(program, words, input=text)
    return result.exit_code, {row["name"]: row for row in json.loads(result.stdout)["pools"]}


def test_a_dry_run_and_repetitions(place: Path) -> None:
    """Only the first real import creates the pool. Later ones name the differences, and how to fix them."""
    pool = POOL.format("lan", "192.0.2.200 - 192.0.2.255, 2001:db8::/120")
    for more, outcome in ((["--dry-run"], "created"), ([], "created"), ([], "exists")):
        status, rows = imported(place, pool + ALL, *more)
        assert (status, rows["lan"]["outcome"]) == (0, outcome)
    assert rows["lan"]["detail"] is None
    assert "keeps its own services." in imported(place, pool)[1]["lan"]["detail"]
    status, rows = imported(place, POOL.format("lan", "192.0.2.0/24") + ALL)
    assert (status, rows["lan"]["outcome"]) == (1, "failed")

    advised = rows["lan"]["detail"].partition(": weaveipam ")[2].split()
    assert CliRunner().invoke(program, ["--socket", str(place), *advised]).exit_code == 0
    status, rows = imported(place, POOL.format("lan", "192.0.2.0/24") + ALL)
    assert (status, rows["lan"]["outcome"], rows["lan"]["detail"]) == (0, "exists", None)


@pytest.mark.parametrize("more", [["--dry-run"], []])
def test_pools_that_cannot_be_created(place: Path, more: list[str]) -> None:
    """A pool that cannot be created does not stop the others, and a dry run predicts its failure."""
    pools = {
        "a": "203.0.113.0/25",
        "b": "203.0.113.64/26",
        "buggy": "198.51.100.0/32",
        "inside": "10.32.0.64/26",
        "p": "198.51.100.8/29",
    }
    status, rows = imported(place, "".join(POOL.format(*each) for each in pools.items()) + ALL, *more)
    assert (status, [name for name in rows if rows[name]["outcome"] != "failed"]) == (1, ["a"])
    assert "a pool for pods has this name" in rows["p"]["detail"]


def test_modes_that_add_addresses_to_nodes_need_a_flag(place: Path) -> None:
    """A layer 2 pool gets `layer2` by default, and a BGP pool has no default."""
    pool = POOL.format("vlan", "198.18.0.0/28")
    words = ["--socket", str(place), "import", "metallb", "-", "--dry-run"]
    bgp = ALL.replace("L2Advertisement", "BGPAdvertisement")
    for text, more, mode in (
        (ALL, [], "layer2"),
        (ALL, ["--local"], "local"),
        (bgp, ["--remote"], "remote"),
        ("", ["--layer2"], "none"),
    ):
        output = CliRunner().invoke(program, [*words, *more], input=pool + text).stdout
        assert f"services: {mode}" in output
    assert "Add --bgp" in CliRunner().invoke(program, words, input=pool + bgp).stderr


def test_a_file_over_the_limit(place: Path, tmp_path: Path) -> None:
    """Without a memory limit, only `--max-size` refuses a file of a few MiB."""
    (file := tmp_path / "large.yaml").write_text(f"# {'x' * (4 << 20)}\n{POOL.format('lan', '192.0.2.0/28')}")
    words = ["--socket", str(place), "import", "metallb", str(file), "--dry-run"]

    assert "larger than the limit of 4 MiB" in CliRunner().invoke(program, [*words, "--max-size=4"]).stderr
    assert 0 == CliRunner().invoke(program, words).exit_code
