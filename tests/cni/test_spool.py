"""Deletions that were recorded while no daemon ran."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cni.framing import REQUEST_BYTES_MAX, Call, encode_request
from cni.plugin import Plugin
from cni.spool import Spool
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Release

MakeCall = Callable[..., Call]


@pytest.fixture
def reports() -> list[Report]:
    """All reports."""
    return []


@pytest.fixture
def spool(tmp_path: Path, reports: list[Report]) -> Spool:
    """An empty spool."""
    return Spool(tmp_path, tmp_path, reports.append)


def record(spool: Spool, number: int, call: Call) -> Path:
    """Records a deletion as the CNI binary does."""
    path = spool.directory / f"{number:020}-7.del"
    path.write_bytes(encode_request(call))
    return path


async def test_deletions_are_carried_out_in_order(
    spool: Spool, plugin: Plugin, allocator: Any, make_call: MakeCall
) -> None:
    """Spooled deletions are carried out in order, and their files are removed afterwards."""
    for number in (3, 1, 2):
        record(spool, number, make_call("DEL", container=f"c{number}"))

    assert await spool.drain(plugin) == 3
    assert [Release(key=f"cni/net/c{number}/eth0") for number in (1, 2, 3)] == allocator.changes
    assert (list(spool.directory.iterdir()), await spool.drain(plugin)) == ([], 0)


async def test_a_deletion_that_must_wait_stays(
    spool: Spool, plugin: Plugin, allocator: Any, make_call: MakeCall
) -> None:
    """A deletion that must wait stays and is listed as unfinished, while later ones are carried out."""
    first = record(spool, 1, make_call("DEL", container="c1"))
    record(spool, 2, make_call("DEL", container="c2"))
    allocator.responses = [Refusal(Reason.NOT_READY, "soon")]

    assert await spool.drain(plugin) == 1
    assert ([first], ["c1"]) == (list(spool.list_pending()), list(spool.unfinished))
    assert await spool.drain(plugin) == 1
    assert ([], []) == (list(spool.list_pending()), list(spool.unfinished))


async def test_an_exception_loses_no_deletion(
    spool: Spool, plugin: Plugin, allocator: Any, make_call: MakeCall, reports: list[Report]
) -> None:
    """A deletion that raises an exception stays and is reported, and the others are carried out."""
    record(spool, 1, make_call("DEL"))
    record(spool, 2, make_call("DEL", container="c2"))
    allocator.responses = [RuntimeError("a bug")]

    assert await spool.drain(plugin) == 1
    assert {"c1"} == spool.unfinished
    assert ["cni-call-failed", "cni-spool-drained"] == [report.event for report in reports]


@pytest.mark.parametrize("kind", ["empty", "noise", "cut", "longer", "huge", "directory", "add", "not json"])
async def test_invalid_files_are_set_aside(
    spool: Spool, plugin: Plugin, make_call: MakeCall, reports: list[Report], kind: str
) -> None:
    """Invalid files are renamed, are reported once, and block nothing."""
    path = record(spool, 1, make_call("DEL"))
    whole = path.read_bytes()
    content = {"empty": b"", "noise": b"\xff" * 40, "cut": whole[:-1], "longer": whole + b"x"}
    if kind == "directory":
        path.unlink()
        path.mkdir()
    elif kind == "add":
        path.write_bytes(encode_request(make_call("ADD")))
    elif kind == "not json":
        path.write_bytes(encode_request(make_call("DEL", b"{")))
    elif kind == "huge":
        path.write_bytes(b"\0" * (REQUEST_BYTES_MAX + 1))
    else:
        path.write_bytes(content[kind])
    record(spool, 2, make_call("DEL"))

    assert await spool.drain(plugin) == 1
    assert [path.with_suffix(".bad")] == list(spool.directory.iterdir())
    assert await spool.drain(plugin) == 0
    assert ["cni-spool-bad", "cni-spool-drained"] == [report.event for report in reports]


async def test_only_lost_drafts_are_removed(spool: Spool, plugin: Plugin) -> None:
    """A draft that is being written stays. An abandoned one is removed."""
    fresh, lost = spool.directory / "1-1.tmp", spool.directory / "0-1.tmp"
    for draft in (fresh, lost):
        draft.write_bytes(b"wip1")
    os.utime(lost, (0, 0))
    spool.tidy()

    assert [fresh] == list(spool.directory.iterdir())
    assert await spool.drain(plugin) == 0


async def test_a_missing_directory_is_empty(tmp_path: Path, plugin: Plugin) -> None:
    """There are no deletions if none was ever recorded."""
    spool = Spool(tmp_path / "gone", tmp_path / "gone")
    spool.tidy()

    assert (spool.list_pending(), await spool.drain(plugin)) == ((), 0)
