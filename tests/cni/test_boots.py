"""Which addresses a new boot ID releases, with the plugin in front of a real node."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from support.cluster import Cluster
from support.traces import Host
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations
from weaveipam.core.protocol.requests.conflicts import GetCheck


class Node:
    """The only node of a cluster."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.cluster.form("a", parse_pool({"name": "pods", "ranges": "10.32.0.0/24"}))
        self.cluster.run(2)

    async def ask(self, request: Request) -> Any:
        """Sends a request to the node."""
        return self.cluster.answer("a", request)

    def keys(self) -> list[str]:
        """The keys of the allocations that are in use."""
        return [it.key for it in self.cluster.answer("a", GetAllocations()).allocations if not it.is_idle]

    def findings(self) -> list[str]:
        """The kinds of the problems that `check` reports."""
        return [problem.kind for problem in self.cluster.answer("a", GetCheck()).problems]


@pytest.fixture
def host(tmp_path: Path, make_call: Callable[..., Call]) -> Host:
    """A host with a boot ID, and without pods."""
    made = Host(tmp_path, Node(), make_call)
    made.change_boot_id()
    return made


@pytest.mark.parametrize("without_records", [False, True])
async def test_a_new_boot_id_releases_only_sandboxes_that_cannot_be_seen(
    host: Host, *, without_records: bool
) -> None:
    """The first ADD releases the other pods, also those of an earlier release, despite cached results."""
    running = await host.add("running")
    await host.add("ended")
    await host.add("unseen", CNI_NETNS="/not/visible")
    (host.netns / "ended").unlink()
    host.change_boot_id(without_records=without_records)

    new = await host.add("new")

    assert [new, running] == host.allocator.keys()
    assert [("boot-released", 2)] == [(it.event, dict(it.fields)["allocations"]) for it in host.reports]


async def test_pods_of_an_earlier_release_get_records(host: Host) -> None:
    """Also an unseen pod gets a record, so that it no longer depends on the boot ID alone."""
    pod = await host.add("pod", CNI_NETNS="/not/visible", CNI_ARGS="K8S_POD_NAME=web")
    await host.add("unlabelled", CNI_NETNS="/not/visible")
    host.restart(without_records=True)
    await host.check()

    assert [pod] == list(host.sandboxes.records)


async def test_a_running_pod_is_stored_with_the_new_boot_id(host: Host) -> None:
    """After a downgrade, a release that compares only boot IDs keeps the pod too."""
    key = await host.add("running")
    host.change_boot_id()
    await host.check()
    host.allocator.cluster.crash("a")
    host.allocator.cluster.start("a")

    await host.allocator.ask(Collect("cni/", (), boot=host.sandboxes.boot.id))

    assert [key] == host.allocator.keys()


async def test_a_path_that_is_used_again_after_a_reboot(host: Host) -> None:
    """A pod whose path exists after a reboot is reported, and released once another pod is added there."""
    old = await host.add("old")
    host.change_boot_id()
    await host.check(2)
    assert ([old], ["pod-gone"]) == (host.allocator.keys(), host.allocator.findings())

    new = await host.add("new", CNI_NETNS=str(host.netns / "old"))
    await host.check()
    assert [new] == host.allocator.keys()


async def test_a_shared_address_stays_until_its_last_sandbox_is_gone(host: Host) -> None:
    """Neither a new boot ID nor the end of one pod of a virtual machine releases the machine's address."""
    for name in ("c1", "c2"):
        (host.netns / name).touch()
        host.cache(name, "multus-cni-network")
        key = f"cni/net/{name}/net1"
        host.vanished.note_added(key, str(host.netns / name))
        await host.vanished.ask(Allocate(key, sticky=True, sticky_name="vm", shared=True))
    host.lose("c1")
    await host.check(2)
    host.change_boot_id()
    await host.check(2)
    assert 1 == len(host.allocator.keys())

    host.lose("c2")
    await host.check(2)
    assert [] == host.allocator.keys()


async def test_a_daemon_that_is_not_ready_is_asked_again(
    tmp_path: Path, allocator: Any, make_call: Callable[..., Call]
) -> None:
    """If the daemon is not ready, the next ADD tries again to release the addresses of earlier boots."""
    host = Host(tmp_path, allocator, make_call)
    host.change_boot_id()
    allocator.responses.append(Refusal(Reason.NOT_READY, "starting"))
    for container in ("c1", "c2", "c3"):
        await host.add(container)

    assert [Allocate, Collect, Allocate, Allocate] == [type(request) for request in allocator.changes]
