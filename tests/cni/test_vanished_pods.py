"""Pods that disappear without a deletion, with real files and network namespaces."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from cni.sandboxes import NAME
from simulations.testbeds.waiting import async_wait_until
from support.traces import Host
from weaveipam.core.protocol.requests import Reason, Refusal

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


@pytest.mark.parametrize("cached_as", ["net", "multus-cni-network"])
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_pod_that_no_check_has_seen_is_released(
    host: Host, cached_as: str, *, restarts: bool
) -> None:
    """The ADD suffices to see a short Job's namespace, also behind Multus or if the daemon then restarts."""
    await host.add("job", cached_as=cached_as)
    host.lose("job")
    if restarts:
        host.restart()
    await host.check(2)

    assert {} == host.allocator.held


@pytest.mark.parametrize("cached_as", ["net", "old-network"])
async def test_a_pod_without_a_record_is_found_through_the_cache(host: Host, cached_as: str) -> None:
    """An imported pod, or one of an earlier release, is released only if the daemon has seen its netns."""
    seen, unseen = [await host.add(name, cached_as=cached_as) for name in ("c1", "c2")]
    (host.netns / "c2").unlink()
    host.restart(without_records=True)
    await host.check(3)
    assert (unseen,) == host.allocator.vanished

    host.lose("c1")
    host.uncache("c2")
    await host.check(3)
    assert (False, True) == (seen in host.allocator.held, unseen in host.allocator.held)


async def test_a_pod_with_a_namespace_is_neither_released_nor_reported(host: Host) -> None:
    """A missing cached result means nothing while the namespace exists."""
    key = await host.add("c1")
    await host.add("c2")
    host.uncache("c1")
    await host.check(4)

    assert (True, ()) == (key in host.allocator.held, host.allocator.vanished)


async def test_a_pod_that_the_runtime_still_knows_is_reported(host: Host) -> None:
    """A pod can outlive the file of its namespace, so it is only reported, until its address is released."""
    key = await host.add("c1")
    (host.netns / "c1").unlink()
    await host.check()
    assert () == host.allocator.vanished
    await host.check(3)
    assert (key,) == host.allocator.vanished

    del host.allocator.held[key]
    await host.check()
    assert () == host.allocator.vanished


async def test_a_namespace_that_was_never_seen_is_not_missed(host: Host) -> None:
    """A daemon that cannot see the namespaces releases nothing, and reports only pods without a result."""
    gone, _ = [await host.add(name, CNI_NETNS=f"{host.root}/not-mounted-{name}") for name in ("c1", "c2")]
    host.uncache("c1")
    await host.check(4)

    assert (2, (gone,)) == (len(host.allocator.held), host.allocator.vanished)


async def test_records_end_with_their_allocations(host: Host) -> None:
    """The records of deleted pods are removed, and a line that was cut short damages no other."""
    await host.add("c1")
    await host.plugin.handle(host.make_call("DEL", container="c1"))
    file = host.root / NAME
    file.write_text(file.read_text() + '\n{"key": "cni/net/')
    key = await host.add("c2")
    host.restart()
    await host.check(2)

    assert [key] == [json.loads(line)["key"] for line in file.read_text().strip().splitlines()]


@pytest.mark.parametrize("what", ["netns", "results"])
@pytest.mark.parametrize("replacement", [Path.mkdir, Path.touch, Path.exists])
async def test_a_directory_that_is_not_mounted_releases_nothing(
    host: Host, what: str, replacement: Callable[[Path], object]
) -> None:
    """A pod is only reported if the daemon sees another directory, a file, or nothing in place of either."""
    key = await host.add("c1")
    host.lose("c1")
    getattr(host, what).rename(host.root / "elsewhere")
    replacement(getattr(host, what))
    await host.check(4)

    assert (True, (key,)) == (key in host.allocator.held, host.allocator.vanished)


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
    host.allocator.asked.clear()
    await async_wait_until(lambda: host.allocator.asked, pause_s=0.001)
    adding = asyncio.ensure_future(host.add("c1", CNI_NETNS="/not/visible"))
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

    assert (True, (key,)) == (key in host.allocator.held, host.allocator.vanished)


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
async def test_real_namespaces_are_missed(host: Host, namespaces: Callable[[str], Path]) -> None:
    """The checks notice that `ip netns` has deleted a namespace."""
    mark = os.getpid()
    gone, stays = namespaces(f"wv-{mark}-a"), namespaces(f"wv-{mark}-b")
    for path in (gone, stays):
        await host.add(path.name, CNI_NETNS=str(path))
        host.uncache(path.name)
    await asyncio.to_thread(subprocess.run, ["ip", "netns", "delete", gone.name], check=True)
    await host.check(2)

    assert [f"cni/net/{stays.name}/eth0"] == list(host.allocator.held)


@pytest.mark.root
async def test_the_namespace_of_a_process_is_missed(host: Host) -> None:
    """A namespace that the runtime specifies as /proc/PID/ns/net is gone when the process has exited."""
    process = await asyncio.create_subprocess_exec(
        *("unshare", "--net", "sh", "-c", "echo; read line"), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert process.stdout is not None
    await process.stdout.readline()
    key = await host.add("c1", CNI_NETNS=f"/proc/{process.pid}/ns/net")
    host.uncache("c1")
    await host.check(2)
    assert key in host.allocator.held

    await process.communicate(b"\n")
    await host.check(2)
    assert key not in host.allocator.held
