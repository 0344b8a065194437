"""`weaveipam import` with a real daemon that is a cluster of its own."""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from support.lone_daemon import lone_daemon
from support.workbooks import xlsx
from weaveipam.cli.imports.addresses import Outcome

HOME = Path(__file__).parents[3]
TAKEN = "10.32.0.200"
STORE = HOME / "tests" / "integrations" / "migration" / "weave-netdata.db.gz"

pytestmark = pytest.mark.slow


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Path]:
    """The socket of a daemon with pools p (10.32.0.0/24) and q (fd00::/64, with a gateway)."""
    config = tmp_path / "config.toml"
    config.write_text(
        '[[pool]]\nname = "p"\nranges = ["10.32.0.0/24"]\n'
        '[[pool]]\nname = "q"\nranges = ["fd00::/64"]\ngateway = "fd00::1"\n'
    )
    with lone_daemon(tmp_path, config=config) as daemon:
        assert run(daemon.socket, "claim", "--key", "first", TAKEN)[0] == 0
        yield daemon.socket


def run(socket: Path, *words: str, said: str = "") -> tuple[int, Any, str]:
    """Returns the exit status, JSON output and standard error of a command with this standard input."""
    ran = forks.run("--socket", str(socket), "-o", "json", *words, typed=said)
    return ran.returncode, json.loads(ran.stdout) if ran.stdout else None, ran.stderr


def imported(socket: Path, text: str, *words: str) -> tuple[int, Any, str]:
    """Imports a list of addresses, and returns the exit status, JSON output and standard error."""
    return run(socket, "import", "addresses", "-", *words, said=text)


def outcomes(answer: Any) -> dict[str, tuple[str, str | None, str | None]]:
    """Outcome, reason and key of each address."""
    return {item["address"]: (item["outcome"], item["reason"], item["key"]) for item in answer["addresses"]}


def allocated(socket: Path) -> dict[str, list[str]]:
    """The addresses of each key, except the first one."""
    found = run(socket, "allocations")[1]
    return {
        item["key"]: [address["address"] for address in item["addresses"]]
        for item in found
        if item["key"] != "first"
    }


@pytest.mark.essential("import")
def test_an_import_can_be_repeated(place: Path) -> None:
    """A dry run claims nothing, an import claims all, and the next one finds all of them held."""
    text = "10.32.0.7 vm\nfd00::7 vm\n10.32.0.8 nas\n"
    keys = {"vm": ["10.32.0.7", "fd00::7"], "nas": ["10.32.0.8"]}
    dry = imported(place, text, "--dry-run")
    assert (0, "", {}) == (dry[0], dry[2], allocated(place))
    assert (True, 3, 0, 0) == tuple(dry[1][name] for name in ("dry_run", "taken", "held", "failed"))

    first = imported(place, text)
    assert (0, "", keys) == (first[0], first[2], allocated(place))
    assert {**dry[1], "dry_run": False} == first[1]

    again = imported(place, text)
    assert (0, "", keys) == (again[0], again[2], allocated(place))
    assert {(Outcome.ALREADY_ALLOCATED, None)} == {item[:2] for item in outcomes(again[1]).values()}


def test_the_preview_lists_rows_and_free_rows_stay_free(place: Path) -> None:
    """A dry run shows every row, doubtful rows get a warning, and the import skips the free rows."""
    sheet = "IP,Hostname,Status\n10.32.0.2,nas,used\n10.32.0.3,,\n10.32.0.4,,Free\n10.32.0.5,old,free\n"

    preview = forks.run("--socket", str(place), "import", "addresses", "-", "--dry-run", typed=sheet)

    summary, table = preview.stdout.split("\n\n")
    assert {"would be imported  2", "skipped as free    2"} <= {*summary.splitlines()}
    outcomes = [(line.split()[0], line.split()[-1]) for line in table.splitlines()[1:]]
    assert outcomes == [(f"10.32.0.{n}", "imported" if n < 4 else "free") for n in range(2, 6)]
    unnamed, named = preview.stderr.splitlines()
    assert (": 10.32.0.3. " in unnamed, ": 10.32.0.5. " in named) == (True, True)
    assert [row["address"] for row in imported(place, sheet)[1]["free"]] == ["10.32.0.4", "10.32.0.5"]
    assert allocated(place) == {"nas": ["10.32.0.2"], "imported/10.32.0.3": ["10.32.0.3"]}


def test_refused_addresses_are_listed(place: Path) -> None:
    """A dry run and an import reject the same addresses for the same reasons. The import claims the rest."""
    text = f"{TAKEN} other\n10.99.0.1\n10.32.0.0\nfd00::1\nbogus\n10.32.0.9 vm\n10.99.0.2 vm\n"
    expected = {
        None: ("failed", "invalid", None),
        TAKEN: ("failed", "in-use", "other"),
        "10.99.0.1": ("failed", "not-found", "imported/10.99.0.1"),
        "10.99.0.2": ("failed", "not-found", "vm"),
        "10.32.0.0": ("failed", "invalid", "imported/10.32.0.0"),
        "fd00::1": ("failed", "invalid", "imported/fd00::1"),
        "10.32.0.9": ("taken", None, "vm"),
    }
    for words in (["--dry-run"], []):
        status, answer, said = imported(place, text, *words)
        assert (1, expected) == (status, outcomes(answer))
        assert said.endswith("\nweaveipam: 6 of 7 could not be imported\n")
        wheres = {item["address"]: item["where"] for item in answer["addresses"]}
        assert ("<stdin>:5", "<stdin>:7") == (wheres[None], wheres["10.99.0.2"])
    assert {"vm": ["10.32.0.9"]} == allocated(place)

    status, answer, _ = imported(place, "10.32.0.9 vm\n10.32.0.10 vm\n")
    assert (1, "held") == (status, outcomes(answer)["10.32.0.9"][0])
    assert ("failed", "conflict", "vm") == outcomes(answer)["10.32.0.10"]


def test_a_pool_can_be_required(place: Path) -> None:
    """Addresses of other pools, and of disabled ones, are not claimed."""
    status, answer, _ = imported(place, "10.32.0.7\nfd00::7\n", "--pool", "q", "--durable")
    assert (1, "failed", "taken") == (
        status,
        *(outcomes(answer)[address][0] for address in ("10.32.0.7", "fd00::7")),
    )

    run(place, "pool", "disable", "p")
    answers = [imported(place, "10.32.0.7\n", *words)[1] for words in (["--dry-run"], [])]
    assert [("failed", "invalid")] * 2 == [outcomes(item)["10.32.0.7"][:2] for item in answers]


def test_a_preallocated_address_does_not_block_the_others(place: Path) -> None:
    """If the daemon rejects one address of a key, the key still gets its other address."""
    assert 0 == run(place, "pool", "change", "p", "--preallocate", "db=10.32.0.7")[0]

    status, answer, _ = imported(place, "10.32.0.7 vm\nfd00::7 vm\n")

    assert (1, {"vm": ["fd00::7"]}) == (status, allocated(place))
    assert {"10.32.0.7": ("failed", "conflict", "vm"), "fd00::7": ("taken", None, "vm")} == outcomes(answer)


def test_addresses_of_weave_net_are_claimed(place: Path, tmp_path: Path) -> None:
    """Containers get the keys that the CNI plugin uses, and the output shows the range to configure."""
    store = tmp_path / "weave-netdata.db"
    store.write_bytes(gzip.decompress(STORE.read_bytes()))
    status, answer, _ = run(place, "import", "weave", str(store), "--ifname", "net1")
    pod = f"cni/weave/{'0' * 60}beef/net1"

    assert (1, "--pool pods=10.32.0.0/12") == (status, answer["facts"]["pool_option"])
    assert ["192.168.7.5"] == [
        address for address, (became, _, _) in outcomes(answer).items() if became == "failed"
    ]
    assert ["10.32.0.10"] == allocated(place)[pod]
    assert ["10.32.0.1"] == allocated(place)["imported/weave:expose"]


def test_the_range_is_shown_without_a_daemon(tmp_path: Path) -> None:
    """A report without addresses can be read before a daemon runs here."""
    report = json.dumps({"IPAM": {"Range": "10.32.0.0/12", "Entries": None}})
    status, answer, said = run(tmp_path / "none.sock", "import", "weave", "-", said=report)

    assert (0, "", []) == (status, said, answer["addresses"])
    assert "--pool pods=10.32.0.0/12" == answer["facts"]["pool_option"]


def test_a_file_in_another_format_is_refused(place: Path, tmp_path: Path) -> None:
    """A file in the wrong format is rejected with exit status 1 and one line that names the file."""
    file = tmp_path / "it"
    file.write_bytes(b"\0" * 9999)
    status, answer, said = run(place, "import", "weave", str(file))

    assert (1, None, 1) == (status, answer, len(said.splitlines()))
    assert f"{file}: not a BoltDB file" in said


def test_an_empty_answer_is_pointed_out(tmp_path: Path) -> None:
    """Empty input is pointed out, because the host may have no addresses in use or its daemon may be down."""
    status, answer, said = run(tmp_path / "none.sock", "import", "weave", "-")

    assert (0, []) == (status, answer["addresses"])
    assert "<stdin> is empty" in said


def test_a_directory_of_networks_is_no_network(tmp_path: Path) -> None:
    """A directory that contains networks is rejected with a message that names one of its subdirectories."""
    (tmp_path / "networks" / "pods").mkdir(parents=True)
    status, answer, said = run(tmp_path / "none.sock", "import", "host-local", str(tmp_path / "networks"))

    assert (1, None) == (status, answer)
    assert f"such as {tmp_path}/networks/pods" in said


def test_an_invalid_network_name_fails_for_each_address(place: Path, tmp_path: Path) -> None:
    """Each address in a network with an invalid name fails, and nothing is claimed for its containers."""
    directory = tmp_path / "a b"
    directory.mkdir()
    (directory / "10.32.0.7").write_text("c1\r\neth0")
    status, answer, _ = run(place, "import", "host-local", str(directory))

    assert (1, {"10.32.0.7": ("failed", "invalid", None)}) == (status, outcomes(answer))
    assert "'a b' is not the name of a CNI network" == answer["addresses"][0]["detail"]
    assert 0 == run(place, "import", "host-local", str(directory), "--cni-network", "ab")[0]
    assert {"cni/ab/c1/eth0": ["10.32.0.7"]} == allocated(place)


def test_a_hidden_sheet_with_other_hosts_needs_a_choice(place: Path, tmp_path: Path) -> None:
    """Nothing is imported until then. An address that only a title has is named if a pool could use it."""
    file, header = tmp_path / "plan.xlsx", ["IP", "Name"]
    current = [["DNS", "10.32.0.53", "192.0.2.53"], header, ["10.32.0.5", "web"]]
    file.write_bytes(xlsx({"2019": [header, ["10.32.0.6", "old"]], "Hosts": current}, hidden=["2019"]))

    status, _, error = run(place, "import", "addresses", str(file))
    assert (status, allocated(place), "--sheet" in error) == (1, {}, True)
    status, _, error = run(place, "import", "addresses", str(file), "--sheet", "Hosts")
    assert (status, allocated(place)) == (0, {"web": ["10.32.0.5"]})
    assert f"stay free: 10.32.0.53 ({file}[Hosts]:1)." in error
    assert "not a workbook" in imported(place, "10.32.0.7", "--sheet", "Hosts")[2]


def test_a_large_list_needs_a_higher_limit(place: Path, tmp_path: Path) -> None:
    """A list over the limit imports nothing and names `--max-size`, with which it is read to its end."""
    file = tmp_path / "large.txt"
    file.write_text(f"10.32.0.5 head\n# {'x' * (1 << 20)}\n10.32.0.6 tail\n")

    status, _, error = run(place, "import", "addresses", str(file), "--max-size", "1")
    assert (1, {}) == (status, allocated(place))
    assert "limit of 1 MiB" in error
    assert "--max-size" in error
    assert 0 == run(place, "import", "addresses", str(file), "--max-size", "9" * 30)[0]
    assert {"head": ["10.32.0.5"], "tail": ["10.32.0.6"]} == allocated(place)
