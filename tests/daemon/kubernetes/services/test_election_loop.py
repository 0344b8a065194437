"""The members that count as live for the addresses of Services, and the loop that chooses among them."""

from __future__ import annotations

import asyncio
import json
from ipaddress import ip_interface
from pathlib import Path
from typing import cast

import pytest

from ring.ring import Peer
from support.patience import PATIENCE_S
from weaveipam.core.protocol.abilities import Abilities, Link, content_of
from weaveipam.core.protocol.requests import Answer, Request
from weaveipam.core.protocol.requests.status import Forming, GetForming, MemberList, MemberView
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.kubernetes.services.cache import FILE_NAME, Snapshot, write_snapshot
from weaveipam.daemon.kubernetes.services.election import AnnouncedService, DaemonPod
from weaveipam.daemon.kubernetes.services.election_loop import SUSPECT_S, ElectionLoop, live_names
from weaveipam.kube.client import Client
from weaveipam.kube.service_status import Announced


@pytest.mark.parametrize(
    ("state", "seconds", "is_live"),
    [
        (MemberState.ALIVE, 0, True),
        (MemberState.SUSPECT, SUSPECT_S / 2, True),
        (MemberState.SUSPECT, SUSPECT_S, False),
        (MemberState.DEAD, 0, False),
        (MemberState.LEFT, 0, False),
    ],
)
def test_a_suspect_has_time_to_refute(state: MemberState, seconds: float, *, is_live: bool) -> None:
    """A short suspicion moves no address, and a longer one does before the member is dead."""
    member = MemberView(Peer("a", 1), Endpoint("10.0.0.1", 6783), state, seconds, 0, is_self=False)

    assert is_live == ("a" in live_names([member]))


class BrokenClient:
    """A client whose use raises what no caller expects."""

    @property
    def access(self) -> object:
        """Fails."""
        raise ZeroDivisionError


async def test_failover_outlasts_a_mistake_in_reading(tmp_path: Path) -> None:
    """The mistake is logged, and an address of the stored Services still leaves a node that is lost."""
    service = AnnouncedService("a/b", [Announced("192.0.2.5", "local")], is_local=False, endpoints=["b"])
    write_snapshot(
        tmp_path / FILE_NAME,
        Snapshot([service], {"a": DaemonPod(["192.0.2.1"]), "b": DaemonPod(["192.0.2.2"])}),
    )
    states = {"a": MemberState.ALIVE, "b": MemberState.ALIVE}
    node = Abilities((Link("eth0", (ip_interface("192.0.2.1/24"),)),))
    place, logged = Endpoint("192.0.2.1", 6783), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: logged.append(context["exception"]))

    async def ask(request: Request) -> Answer:
        if isinstance(request, GetForming):
            return Forming(0, Peer("a", 1), place, "cluster", 1, ())
        views = [
            MemberView(Peer(name, 1), place, states[name], 0, 0, is_self=False, profile=content_of(node, 999))
            for name in states
        ]
        return MemberList(tuple(views))

    announcements = ElectionLoop(cast("Client", BrokenClient()), "a", tmp_path, ask)
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
        following = group.create_task(announcements.follow())
        before = await announcements.answer(node, None, 0)
        states["b"] = MemberState.DEAD
        after = await announcements.answer(node, before.version, PATIENCE_S)
        following.cancel()

    assert ["b", "a"] == [json.loads(answer.body)["addresses"][0]["node"] for answer in (before, after)]
    assert isinstance(logged[0], ZeroDivisionError)
