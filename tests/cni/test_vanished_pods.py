"""Pods that disappear without a deletion, with real files and network namespaces."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from support.traces import Host
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import GetAllocations

MakeCall = Callable[..., Call]


@pytest.fixture
def host(tmp_path: Path, allocator: Any, make_call: MakeCall) -> Host:
    """A host without pods."""
    return Host(tmp_path, allocator, make_call)


async def test_addresses_of_a_vanished_pod_are_released(host: Host) -> None:
    """
    A pod without its netns and cached result is released and reported at the second check.

    Other pods keep their addresses.
    """
    gone, stays = await host.add("c1"), await host.add("c2")
    await host.check()
    host.lose("c1")
    await host.check()
    assert {gone, stays} == set(host.allocator.held)
    await host.check()

    assert [stays] == list(host.allocator.held)
    (report,) = host.reports
    fields = dict(report.fields)
    assert ("pod-vanished", gone) == (report.event, fields["key"])
    assert "10.1.0.2" in str(fields["addresses"])
    await host.check(3)
    assert [report] == host.reports


async def test_a_daemon_that_started_later_knows_the_namespace_from_the_cache(host: Host) -> None:
    """A restarted daemon reads a pod's netns path from the cached result, and releases nothing without it."""
    told, untold = await host.add("c1"), await host.add("c2", notes_netns=False)
    host.restart()
    await host.check()
    host.lose("c1")
    host.lose("c2")
    await host.check(3)

    assert told not in host.allocator.held
    assert untold in host.allocator.held


async def test_pods_that_vanished_while_the_daemon_was_down_are_reported(host: Host) -> None:
    """
    Pods that vanished while the daemon was down keep their addresses, and are reported until released.

    There is too little evidence to release them automatically.
    """
    gone, _ = await host.add("c1"), await host.add("c2")
    host.lose("c1")
    host.restart()
    await host.check()
    assert () == host.allocator.vanished
    await host.check()
    assert (gone,) == host.allocator.vanished
    assert gone in host.allocator.held

    del host.allocator.held[gone]
    await host.check()
    assert () == host.allocator.vanished


async def test_imported_containers_are_not_reported(host: Host) -> None:
    """
    Imported containers are reported only when their network namespace is gone.

    Only their old network has cached a result.
    """
    (host.netns / "other").unlink()
    key = await host.import_container("c1")
    await host.add("c2")
    await host.check(3)
    assert () == host.allocator.vanished

    (host.netns / "c1").unlink()
    await host.check(2)
    assert ((key,), {key}) == (host.allocator.vanished, set(host.allocator.held) - {"cni/net/c2/eth0"})


@pytest.mark.parametrize("left", ["netns", "results"])
async def test_one_of_the_two_is_enough_to_stay(host: Host, left: str) -> None:
    """A pod with only a namespace, or only a cached result, may still run."""
    key = await host.add("c1")
    await host.check()
    (host.results / "net-c1-eth0" if left == "netns" else host.netns / "c1").unlink()
    await host.check(4)

    assert key in host.allocator.held


async def test_files_that_were_never_seen_do_not_count(host: Host) -> None:
    """Files that the daemon never saw are no evidence, as a container may lack one or both directories."""
    for container, unseen in (("c1", host.netns), ("c2", host.results)):
        await host.add(container)
        next(unseen.glob(f"*{container}*")).unlink()
    await host.check(2)
    for path in (*host.netns.glob("c*"), *host.results.glob("net-*")):
        path.unlink()
    await host.check(4)

    assert 2 == len(host.allocator.held)


@pytest.mark.parametrize("unseen", ["netns", "results"])
async def test_containers_that_cannot_be_watched_are_forgotten(host: Host, unseen: str) -> None:
    """Containers whose files the daemon cannot see are forgotten, because it may serve them for years."""
    for number in range(5):
        await host.add(f"c{number}")
        (host.results / f"net-c{number}-eth0").unlink()
    getattr(host, unseen).rename(host.results.with_name("away"))
    await host.check(2)

    assert {} == host.vanished._netns


def spoil(directory: Path, how: str) -> None:
    """Makes a directory useless as evidence."""
    if how == "emptied":
        (directory / "other").unlink()
        return
    directory.rename(directory.with_name("elsewhere"))
    if how == "a file":
        directory.touch()


@pytest.mark.parametrize("what", ["netns", "results"])
@pytest.mark.parametrize("how", ["emptied", "away", "a file"])
async def test_a_useless_directory_releases_nothing(host: Host, what: str, how: str) -> None:
    """An emptied, missing or unreadable directory causes no release."""
    key = await host.add("c1")
    await host.check()
    host.lose("c1")
    spoil(getattr(host, what), how)
    await host.check(4)

    assert key in host.allocator.held


async def test_evidence_must_last_from_one_check_to_the_next(host: Host) -> None:
    """A check with an unreadable directory restarts the count."""
    key = await host.add("c1")
    await host.check()
    host.lose("c1")
    await host.check()
    host.results.rename(host.results.with_name("away"))
    await host.check()
    host.results.with_name("away").rename(host.results)
    await host.check()
    assert key in host.allocator.held
    await host.check()
    assert key not in host.allocator.held


async def test_a_container_that_is_attached_again_keeps_its_addresses(host: Host) -> None:
    """A container that gets an ADD between two checks, or during the second, keeps its addresses."""
    key = await host.add("c1")
    await host.check()
    host.lose("c1")
    await host.check()
    host.allocator.gate.clear()
    checking = asyncio.ensure_future(host.check())
    while GetAllocations(key=key) not in host.allocator.asked:  # noqa: ASYNC110 - the other task's doing
        await asyncio.sleep(0.001)
    adding = asyncio.ensure_future(host.add("c1"))
    await asyncio.sleep(0)
    host.allocator.gate.set()
    await asyncio.gather(checking, adding)
    await host.check(3)

    assert key in host.allocator.held
    assert [] == host.reports


async def test_a_normal_deletion_is_not_reported(host: Host) -> None:
    """A pod that ends with a DEL is not reported, because it has no addresses when it is missed."""
    await host.add("c1")
    await host.check()
    await host.plugin.handle(host.make_call("DEL", container="c1"))
    host.lose("c1")
    await host.check(3)

    assert [] == host.reports


async def test_a_daemon_that_is_not_ready_is_asked_again(host: Host) -> None:
    """If the daemon is not ready, a later check releases the addresses."""
    key = await host.add("c1")
    await host.check()
    host.lose("c1")
    await host.check()
    host.allocator.responses.append(Refusal(Reason.NOT_READY, "starting"))
    await host.check()
    assert key in host.allocator.held
    await host.check()
    assert key not in host.allocator.held


async def test_durable_allocations_stay(host: Host) -> None:
    """A durable allocation stays even if it has the key of an attachment, because it belongs to no pod."""
    key = await host.add("c1")
    host.allocator.held[key] = host.allocator.held[key]._replace(durable=True)
    await host.check()
    host.lose("c1")
    await host.check(3)

    assert key in host.allocator.held


async def test_other_files_in_the_results_are_ignored(host: Host) -> None:
    """The check continues whatever other files are in the results directory."""
    key = await host.add("c1")
    for name, content in (("a", "{"), ("b", "[]"), ("c", '{"kind": "cniCacheV1"}'), ("d", "null")):
        (host.results / name).write_text(content)
    (host.results / "directory").mkdir()
    os.mkfifo(host.results / "pipe")
    await host.check()
    host.lose("c1")
    await host.check(2)

    assert key not in host.allocator.held


@pytest.fixture
def namespaces() -> Iterator[Callable[[str], Path]]:
    """Creates real network namespaces, and removes them at the end."""
    made: list[str] = []

    def make(name: str) -> Path:
        subprocess.run(["ip", "netns", "add", name], check=True)
        made.append(name)
        return Path("/run/netns", name)

    yield make
    for name in made:
        subprocess.run(["ip", "netns", "delete", name], check=False, capture_output=True)


@pytest.mark.root
async def test_real_namespaces_are_missed(
    host: Host, namespaces: Callable[[str], Path], until: Callable[[Callable[[], bool]], Awaitable[None]]
) -> None:
    """Regular checks notice that `ip netns` has deleted a namespace."""
    mark = os.getpid()
    gone, stays = namespaces(f"wv-{mark}-a"), namespaces(f"wv-{mark}-b")
    for path in (gone, stays):
        host.netns = path.parent
        await host.add(path.name)
    host.vanished._interval_s = 0.01
    running = asyncio.ensure_future(host.vanished.run())
    attachments = host.vanished._attachments
    await until(lambda: [True] * 2 == [attachment.has_seen_netns for attachment in attachments.values()])
    await asyncio.to_thread(subprocess.run, ["ip", "netns", "delete", gone.name], check=True)
    (host.results / f"net-{gone.name}-eth0").unlink()
    await until(lambda: len(host.allocator.held) == 1)
    running.cancel()

    assert [f"cni/net/{stays.name}/eth0"] == list(host.allocator.held)
