"""Finding the allocations of names at a real daemon."""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path

import pytest

from support.lone_daemon import lone_daemon
from weaveipam.client.internal_client import InternalClient, Listed
from weaveipam.client.names import ask_owner, list_named
from weaveipam.core.protocol.keys import cluster_name, idle_name_key


def keys_of(listed: Listed) -> list[str]:
    """The sorted keys of a list that lacks no member."""
    assert not listed.unanswered
    return sorted(allocation.key for allocation in listed.allocations)


@pytest.mark.slow
async def test_only_allocations_with_names_are_found(tmp_path: Path) -> None:
    """Only allocations with names are found: sticky names, including idle ones, and cluster-wide keys."""
    with lone_daemon(tmp_path, "pods=10.32.0.0/24") as process:
        async with aclosing(InternalClient(str(process.socket))) as daemon:
            await daemon.allocate("plain")
            await daemon.allocate("vip", cluster_key=True, labels={"kind": "service"})
            await daemon.allocate("db", sticky=True)
            await daemon.allocate("web", sticky=True)
            await daemon.release("web")

            assert ["db", idle_name_key("web"), "vip"] == keys_of(await list_named(daemon))
            assert ["vip"] == keys_of(await list_named(daemon, label="kind=service"))
            assert ["db"] == keys_of(await ask_owner(daemon, "db"))
            assert [idle_name_key("web")] == keys_of(await ask_owner(daemon, "web"))
            assert ["vip"] == keys_of(await ask_owner(daemon, cluster_name("vip")))
            assert [] == keys_of(await ask_owner(daemon, "plain"))
