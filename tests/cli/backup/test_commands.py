"""`weaveipam backup` and `weaveipam backup restore` with a real daemon that is a cluster of its own."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from weaveipam import Client
from weaveipam.cli.backup.pools import RESTORING_LABEL

pytestmark = pytest.mark.slow


def run(place: Path, *words: str | Path, typed: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command with JSON output."""
    return forks.run("--socket", place, "-o", "json", *words, typed=typed)


def ask(place: Path, *words: str | Path) -> Any:
    """The output of a command that must succeed."""
    done = run(place, *words)
    assert 0 == done.returncode, done.stderr
    return json.loads(done.stdout)


def restore(place: Path, document: Any, *words: str) -> tuple[int, Any]:
    """The exit status and the output of a restore from standard input."""
    done = run(place, "backup", "restore", "-", *words, typed=json.dumps(document))
    return done.returncode, json.loads(done.stdout)


def durable(key: str, address: str, pool: str = "p", **fields: Any) -> dict[str, Any]:
    """An allocation in a backup."""
    return {"key": key, "addresses": [{"range": address, "pool": pool}], "durable": True, **fields}


def keys(place: Path) -> list[str]:
    """The daemon's keys."""
    return [each["key"] for each in ask(place, "allocations")]


def test_a_backup_goes_to_standard_output_or_to_a_private_file(place: Path, tmp_path: Path) -> None:
    """Every form of the command writes the same contents: durable allocations, but no tunnels or pods."""
    ask(place, "claim", "--key", "vm", "10.32.0.50", "--durable")
    ask(place, "allocate", "--key", "routes/n1/ipv4", "--durable")
    file = tmp_path / "backup.json"
    documents = [ask(place, "backup", *words) for words in ((), ("-",), ("create", "-"), ("/dev/stdout",))]

    assert {"file": str(file), "networks": 1, "pools": 1, "allocations": 1} == ask(place, "backup", file)
    for document in (*documents, json.loads(file.read_text())):
        assert [durable("vm", "10.32.0.50", network="default", node="n1")] == document["allocations"]
    assert (0o600, [file]) == (file.stat().st_mode & 0o777, list(tmp_path.iterdir()))


def test_the_backup_of_another_cluster_is_not_overwritten(place: Path, tmp_path: Path) -> None:
    """
    Another cluster's backup is not overwritten, in case an operator forgets the word `restore`.

    Backups of the same cluster are replaced.
    """
    file = tmp_path / "backup.json"
    ask(place, "backup", file)
    ask(place, "backup", file)
    other = json.dumps({**json.loads(file.read_text()), "cluster_id": "0" * 16})
    file.write_text(other)

    done = run(place, "backup", file)

    assert (1, other) == (done.returncode, file.read_text())
    assert "backup of another cluster" in done.stderr


def test_a_truncated_backup_changes_nothing(place: Path) -> None:
    """A truncated backup restores nothing, not even the entries before the truncation."""
    allocations = [durable("a", "10.32.0.50"), durable("b", "10.32.0.51")]
    text = json.dumps({**ask(place, "backup"), "networks": ["red"], "allocations": allocations})

    done = run(place, "backup", "restore", "-", typed=text[: text.index('{"key": "b"')])

    assert 1 == done.returncode
    assert "truncated" in done.stderr
    assert (["first"], 1) == (keys(place), len(ask(place, "network", "list")))


def test_conflicts_are_listed_and_the_rest_is_restored(place: Path) -> None:
    """Existing allocations always win, and a dry run predicts the same conflicts."""
    ask(place, "claim", "--key", "other", "10.32.0.50")
    backup = ask(place, "backup")
    backup["allocations"] = [
        durable("taken", "10.32.0.50"),
        durable("around", "10.32.0.48/29"),
        durable("first", "10.32.0.60"),
        durable("outside", "10.99.0.1"),
        durable("broadcast", "10.32.0.255"),
        durable("good", "10.32.0.61"),
        durable("twice", "10.32.0.61"),
    ]
    predicted, (status, result) = restore(place, backup, "--dry-run"), restore(place, backup)

    assert (1, {**result, "dry_run": True}) == predicted
    assert 1 == status
    assert {
        "taken": "in-use",
        "around": "in-use",
        "first": "conflict",
        "outside": "not-found",
        "broadcast": "invalid",
        "twice": "in-use",
    } == {row["name"]: row["reason"] for row in result["conflicts"]}
    assert ["first", "good", "other"] == keys(place)


def test_a_different_pool_is_only_replaced_on_request(place: Path) -> None:
    """A pool that differs from the backup is replaced only on request. The conflict lists the differences."""
    backup = ask(place, "backup")
    backup["pools"][0]["labels"] = {"zone": "a"}

    status, result = restore(place, backup)
    assert 1 == status
    assert "different settings (labels)" in result["conflicts"][0]["detail"]
    assert "labels" not in ask(place, "pool", "show", "p")["definition"]

    assert 0 == restore(place, backup, "--replace-pools")[0]
    assert backup["pools"][0] == ask(place, "pool", "show", "p")["definition"]


def test_a_replacement_keeps_a_newer_exclusion(place: Path) -> None:
    """A restore does not free an address that was excluded after the backup, until the operator does."""
    backup = ask(place, "backup")
    ask(place, "pool", "change", "p", "--add-exclude", "10.32.0.9")

    status, result = restore(place, backup, "--replace-pools")

    assert (1, True) == (status, "let any client get 10.32.0.9, " in result["conflicts"][0]["detail"])
    assert 1 == run(place, "claim", "--key", "vm", "10.32.0.9").returncode
    ask(place, "pool", "change", "p", "--clear", "exclude")
    assert 0 == restore(place, backup, "--replace-pools")[0]


def test_an_interrupted_restore_is_finished(place: Path) -> None:
    """A pool with lifted limits gets them back, and a name that a temporary key still holds becomes idle."""
    backup = ask(place, "backup")
    pool = {"name": "q", "ranges": ["10.40.0.0/24"], "disabled": True}
    backup |= {"pools": [pool], "allocations": [durable("name/db", "10.40.0.5", "q", name="db")]}
    ask(
        place, "pool", "create", "q", "--range", "10.40.0.0/24", "--manual", f"--label={RESTORING_LABEL}=true"
    )
    temporary = "restoring/7bdc25d1694ef984782a16f6f1710c1c"
    with Client(place) as client:
        client.claim(temporary, "10.40.0.5", sticky=True, name="db")

    assert 0 == restore(place, backup)[0]

    assert ["first", "name/db"] == keys(place)
    assert pool == ask(place, "pool", "show", "q")["definition"]


def test_a_disabled_pool_can_be_restored_node_by_node(place: Path) -> None:
    """A disabled pool can be restored node by node. The second run finds it disabled and leaves it so."""
    backup = ask(place, "backup")
    pool = {"name": "q", "ranges": ["10.40.0.0/24"], "disabled": True}
    allocations = [durable("a", "10.40.0.5", "q", node="n1"), durable("b", "10.40.0.6", "q", node="n2")]
    backup |= {"pools": [pool], "allocations": allocations}

    assert [0, 0] == [restore(place, backup, "--node", node)[0] for node in ("n1", "n2")]

    assert ["a", "b", "first"] == keys(place)
    assert pool == ask(place, "pool", "show", "q")["definition"]


def test_a_support_bundle_does_not_replace_the_daemon(place: Path, tmp_path: Path) -> None:
    """A restore that reads a bundle claims nothing, and a bundle is too old to be backed up."""
    bundle = tmp_path / "bundle.tar.gz"
    ask(place, "support-bundle", bundle)
    text = json.dumps({**ask(place, "backup"), "allocations": [durable("vm", "10.32.0.50")]})

    for words in (["restore", "-"], ["create"]):
        done = run(place, "--bundle", bundle, "backup", *words, typed=text)
        assert (1, True) == (done.returncode, "without --bundle" in done.stderr)

    assert ["first"] == keys(place)


def hold(place: Path, pool: str) -> list[str]:
    """The addresses that a pool holds."""
    return list(ask(place, "pool", "show", pool)["hold"])


def test_a_hold_outlives_other_changes_of_its_pool(place: Path, tmp_path: Path) -> None:
    """No client gets a held address, and the pool cannot lose it, until the operator clears the hold."""
    backup = ask(place, "backup") | {"cluster_id": "0" * 16}
    pool = {"name": "q", "ranges": ["10.40.0.0/30"], "gateway": []}
    backup |= {"pools": [pool], "allocations": [durable("vm", "10.40.0.1", "q", node="gone")]}
    assert 0 == restore(place, backup, "--node", "n1")[0]
    (file := tmp_path / "pool.json").write_text(json.dumps({**pool, "labels": {"a": "b"}}))
    ask(place, "pool", "change", "q", "--file", file)
    ask(place, "pool", "change", "q", "--clear", "reserve")

    assert ["10.40.0.1"] == hold(place, "q")
    assert "10.40.0.2" == ask(place, "allocate", "--key", "pod", "--pool", "q")["addresses"][0]["address"]
    assert "exhausted" in run(place, "allocate", "--key", "next", "--pool", "q").stderr
    ask(place, "release", "--key", "pod")
    for words in (
        ("claim", "10.40.0.1", "--key", "service/shop/web"),
        ("pool", "delete", "q"),
        ("pool", "change", "q", "--range", "10.41.0.0/24"),
        ("pool", "change", "q", "--reserve", "10.40.0.1"),
        ("pool", "change", "q", "--exclude", "10.40.0.1"),
    ):
        assert "pool change q --clear hold" in run(place, *words).stderr

    ask(place, "claim", "10.40.0.1", "--key", "static")  # a user may, as with any reserved address
    ask(place, "release", "--key", "static")
    ask(place, "pool", "change", "q", "--clear", "hold")
    ask(place, "claim", "10.40.0.1", "--key", "service/shop/web")


def test_check_reports_a_hold_until_the_restore_is_finished(place: Path) -> None:
    """
    `check` reports a hold until the restore is finished.

    The final restore may replace the pool with one that reserves the held address.
    """
    backup = ask(place, "backup") | {"cluster_id": "0" * 16}
    backup["allocations"] = [durable("vm", "10.32.0.50", node="gone")]
    assert 0 == restore(place, backup, "--node", "n1")[0]

    for words in ((), ("--all",)):
        done = run(place, "check", *words)
        (problem,) = json.loads(done.stdout)
        assert (4, "restore-unfinished") == (done.returncode, problem["kind"])
        assert "pool change p --clear hold" in problem["detail"]

    backup["pools"][0]["reserve"] = ["10.32.0.48/29"]
    assert 0 == restore(place, backup, "--replace-pools")[0]
    assert ([], ["first", "vm"]) == (ask(place, "check"), keys(place))


@pytest.mark.parametrize(("is_rebuilt", "held"), [(True, ["10.32.0.50"]), (False, [])])
def test_only_a_rebuilt_cluster_holds_an_address_that_another_key_has(
    place: Path, held: list[str], *, is_rebuilt: bool
) -> None:
    """
    An address that another key has is held only in a rebuilt cluster, where its machine still uses it.

    The backup's own cluster has legitimately reassigned the address.
    """
    ask(place, "claim", "--key", "other", "10.32.0.50")
    backup = ask(place, "backup") | {"allocations": [durable("vm", "10.32.0.50")]}
    backup |= {"cluster_id": "0" * 16} if is_rebuilt else {}

    assert 1 == restore(place, backup)[0]
    assert held == hold(place, "p")
    ask(place, "release", "--key", "other")
    assert (0, []) == (restore(place, backup)[0], hold(place, "p"))


def test_a_dry_run_predicts_rejected_pools_and_claims(place: Path) -> None:
    """A dry run reports the same rejections as the restore, and lists the pools that it would create."""
    backup = ask(place, "backup") | {"networks": ["red", "no name"]}
    backup["pools"] = [
        {"name": "p", "ranges": ["10.33.0.0/24"]},
        {"name": "overlapping", "ranges": ["10.32.0.0/16"]},
        {"name": "lost", "network": "blue", "ranges": ["10.40.0.0/24"]},
        {"name": "split", "network": "red", "ranges": ["10.42.0.0/24"], "per_node": ["/27"]},
        {"name": "site", "ranges": ["10.48.0.0/16"], "kind": "aggregate"},
        {"name": "rack", "ranges": ["10.48.1.0/24"], "kind": "network"},
    ]
    backup["allocations"] = [
        durable("in-overlapping", "10.32.9.9"),
        durable("own-block", "10.42.0.5", network="red", node="n1"),
        durable("other-block", "10.42.0.99", network="red", node="n1"),
        durable("sticky", "10.42.0.6", network="red", name="db"),
        durable("block", "10.48.1.8/29"),
        durable("tab\there", "10.32.0.60"),
        durable("forever", "10.32.0.61", ttl=10**10),
    ]

    def reasons(*words: str) -> tuple[dict[str, str], Any, Any]:
        result = restore(place, backup, "--replace-pools", *words)[1]
        return (
            {it["name"]: it["reason"] for it in result["conflicts"]},
            result["pool_changes"],
            result["holds"],
        )

    table = forks.run("--socket", place, "backup", "restore", "-", "--dry-run", typed=json.dumps(backup))
    predicted = reasons("--dry-run")

    assert re.search(r"^rack +create +default +10.48.1.0/24$", table.stdout, re.MULTILINE), table.stdout
    assert predicted == reasons()
    failed = {"no name", "p", "overlapping", "lost", *(each["key"] for each in backup["allocations"])}
    assert failed - {"own-block"} == predicted[0].keys()


def test_a_file_beyond_the_limit_is_refused(place: Path) -> None:
    """A file that exceeds the size limit is rejected, and the command stops reading at the limit."""
    done = run(place, "backup", "restore", "/dev/zero")

    assert (1, True) == (done.returncode, "larger than the limit of 64 MiB" in done.stderr)


def test_an_option_sets_the_size_limit(place: Path, tmp_path: Path) -> None:
    """Every error about the size names `--max-size`, which works before and after the other arguments."""
    file = tmp_path / "backup.json"
    ask(place, "backup", file)
    file.write_text(file.read_text() + " " * (64 << 20))

    for words in (("restore", file), (file,)):
        done = run(place, "backup", *words)
        assert (1, True) == (done.returncode, "--max-size" in done.stderr)
    ask(place, "backup", "restore", file, "--max-size", "9" * 30)
    ask(place, "backup", "--max-size", "65", "restore", file)
    ask(place, "backup", "--max-size", "65", file)
