"""The loop that gives the election its inputs."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from ipaddress import ip_address, ip_interface
from pathlib import Path
from typing import cast

import pytest

from ring.ring import Peer
from simulations.testbeds.hosts.announcing_cluster import create_service
from simulations.testbeds.installation import apply, install
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.core.protocol.node_profile import Link, NodeProfile, encode_profile
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.settings import SetProfile
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    MemberList,
    MemberView,
)
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.kubernetes.services.driver import INLINE_MAX, ElectionDriver
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.snapshot import FILE_NAME, Snapshot, SnapshotWriter
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import EVENTS, Client
from weaveipam.kube.service_status import SERVICES, Announced
from weaveipam.system.tasks import in_background

RIGHTS = Path(__file__).parents[4] / "deploy" / "services" / "node-rights.yaml"


class BrokenClient:
    """A client whose use raises what no caller expects."""

    def __getattr__(self, name: str) -> object:
        """Fails."""
        raise ZeroDivisionError


async def test_failover_outlasts_a_mistake_in_reading(tmp_path: Path) -> None:
    """An error while reading Services is logged, and the stored Services still fail over from a lost node."""
    service = AnnouncedService("a/b", [Announced("192.0.2.5", "local")], is_local=False, endpoints=["b"])
    SnapshotWriter(tmp_path / FILE_NAME).write(
        Snapshot([service], hosts={"a": "192.0.2.1", "b": "192.0.2.2"})
    )
    states = {"a": MemberState.ALIVE, "b": MemberState.ALIVE}
    node = NodeProfile((Link("eth0", (ip_interface("192.0.2.1/24"),)),))
    place, logged = Endpoint("192.0.2.1", 6783), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: logged.append(context["exception"]))

    async def ask(request: Request) -> Response:
        if isinstance(request, GetFormationStatus):
            return FormationStatus(0, Peer("a", 1), place, "cluster", 1, ())
        views = [
            MemberView(
                Peer(name, 1), place, states[name], 0, 0, is_self=False, profile=encode_profile(node, 999)
            )
            for name in states
        ]
        return MemberList(tuple(views))

    announcements = ElectionDriver(cast("Client", BrokenClient()), "a", tmp_path, ask)
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
        following = group.create_task(announcements.follow())
        before = await announcements.poll(node, None, 0)
        states["b"] = MemberState.DEAD
        announcements.note_revision()
        after = await announcements.poll(None, json.loads(before)["version"], PATIENCE_S)
        following.cancel()

    assert ["b", "a"] == [json.loads(answer)["addresses"][0]["node"] for answer in (before, after)]
    assert [("192.0.2.5", "a/b")] == [(address, it.name) for address, it in announcements.held()]
    assert [True, False] == [*map(announcements.has, ("192.0.2.5", "192.0.2.6"))]
    assert logged[0].subgroup(ZeroDivisionError)


def profile(number: int, *, is_ready: bool = True) -> NodeProfile:
    """The profile of the node with the address 192.0.2.NUMBER."""
    return NodeProfile((Link("eth0", (ip_interface(f"192.0.2.{number}/24"),)),), is_ready=is_ready, terms={})


class Gossip:
    """The members as the daemon `a` sees them. The node `b` has the next address."""

    def __init__(self, **profiles: NodeProfile | None) -> None:
        self.profiles = {name: encode_profile(node, 999) if node else b"" for name, node in profiles.items()}

    async def ask(self, request: Request) -> Response:
        """Responds as the node does."""
        places = {"a": Endpoint("192.0.2.1", 6783), "b": Endpoint("192.0.2.2", 6783)}
        if isinstance(request, GetFormationStatus):
            return FormationStatus(0, Peer("a", 1), places["a"], "cluster", 1, ())
        if isinstance(request, SetProfile):
            self.profiles["a"] = request.content
        views = (
            MemberView(Peer(name, 1), places[name], MemberState.ALIVE, 60, 0, name == "a", profile=content)
            for name, content in self.profiles.items()
        )
        return MemberList(tuple(views))


@pytest.mark.parametrize(
    ("other", "chosen"),
    [({}, "b"), ({"b": None}, "b"), ({"b": profile(2)}, "b"), ({"b": profile(2, is_ready=False)}, "a")],
    ids=["not heard of", "profile not learnt", "ready", "not ready"],
)
async def test_a_daemon_that_starts_takes_no_address_of_another(
    tmp_path: Path, other: dict[str, NodeProfile | None], chosen: str
) -> None:
    """
    A starting daemon takes no address from another node, even without the list of daemon pods.

    In this test, `b` is the home of the address.
    """
    service = AnnouncedService("a/b", [Announced("192.0.2.6", "local")], is_local=False, endpoints=["b"])
    SnapshotWriter(tmp_path / FILE_NAME).write(Snapshot([service], hosts={"b": "192.0.2.2"}))

    async with Client(Access("")) as client, asyncio.timeout(PATIENCE_S):
        loop = ElectionDriver(client, "a", tmp_path, Gossip(a=None, **other).ask)
        async with in_background(loop.follow()):
            answer = json.loads(await loop.poll(profile(1), None, 0))
            while not answer["known"]:
                answer = json.loads(await loop.poll(None, answer["version"], PATIENCE_S))

    assert chosen == answer["addresses"][0]["node"]


async def test_an_election_in_a_thread(tmp_path: Path) -> None:
    """A step with many Services leaves the event loop, and a poll waits for its whole result."""
    services = [
        AnnouncedService(f"a/{it}", [Announced(f"192.0.2.{it}", "local")], is_local=False, endpoints=["b"])
        for it in range(10, 10 + INLINE_MAX)
    ]
    SnapshotWriter(tmp_path / FILE_NAME).write(Snapshot(services))

    async with Client(Access("")) as client, asyncio.timeout(PATIENCE_S):
        loop = ElectionDriver(client, "a", tmp_path, Gossip(a=profile(1), b=profile(2)).ask)
        async with in_background(loop.follow()):
            answer = json.loads(await loop.poll(profile(1), None, 0))

    assert len(answer["addresses"]) == INLINE_MAX


async def test_the_profile_follows_the_pod(tmp_path: Path) -> None:
    """A new pod corrects the node profile of the previous pod, before `weaveipam routes` has reported."""
    service = AnnouncedService("a/b", [Announced("192.0.2.5", "local")], is_local=False, endpoints=["b"])
    SnapshotWriter(tmp_path / FILE_NAME).write(Snapshot([service]))
    gossip, is_ready = Gossip(a=profile(1)), asyncio.Event()

    async with Client(Access("")) as client:
        loop = ElectionDriver(client, "a", tmp_path, gossip.ask, is_ready=is_ready.is_set)
        async with in_background(loop.follow()):
            await async_wait_until(
                lambda: gossip.profiles["a"] == encode_profile(profile(1, is_ready=False), 999)
            )
            is_ready.set()
            await loop.poll(profile(1), None, 0)
            expected = profile(1)
            await async_wait_until(
                lambda: (
                    gossip.profiles["a"]
                    == encode_profile(expected._replace(faults=(), knows_homes=True), 999)
                )
            )


async def test_a_repeated_report_needs_no_election(tmp_path: Path) -> None:
    """A report that only fetches the result asks the node nothing, unless the report or an input differs."""
    service = AnnouncedService("a/b", [Announced("192.0.2.5", "local")], is_local=False, endpoints=["b"])
    SnapshotWriter(tmp_path / FILE_NAME).write(Snapshot([service]))
    gossip, requests = Gossip(a=profile(1), b=profile(2)), []

    async def ask(request: Request) -> Response:
        requests.append(request)
        return await gossip.ask(request)

    async def elects(report: NodeProfile) -> bool:
        requests.clear()
        await loop.poll(report, None, 0)
        return bool(requests)

    async with Client(Access("")) as client, asyncio.timeout(PATIENCE_S):
        loop = ElectionDriver(client, "a", tmp_path, ask)
        async with in_background(loop.follow()):
            # The failure of the API client is an input too, and can coincide with a report.
            assert sum([await elects(profile(1)) for _ in range(20)]) < 5
            assert await elects(profile(3))
            loop.note_revision()
            assert await elects(profile(3))


@pytest.mark.slow
async def test_a_node_writes_an_event_when_it_takes_an_address(any_kubeconfig: Path, tmp_path: Path) -> None:
    """A Service gets an event when its address arrives, or is shared with it, but not after a restart."""
    kept, taken = Announced("192.0.2.5", "local"), Announced("192.0.2.6", "layer2")

    async def report(*held: Announced) -> bytes:
        addresses = frozenset(ip_address(entry.address) for entry in held)
        return await loop.poll(profile(1).with_local(held=addresses), None, 0)

    async def events() -> dict[str, tuple[str, str, int]]:
        listing = await admin.listing(EVENTS, "default", fields="reason=Announcing")
        return {it["involvedObject"]["uid"]: (it["type"], it["message"], it["count"]) for it in listing.items}

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin, asyncio.timeout(PATIENCE_S):
        token = await install(admin, {})
        await apply(admin, RIGHTS)
        await create_service(admin, "kept", [kept], ["a"])
        await create_service(admin, "taken", [taken], ["a"])
        await create_service(admin, "routed", [Announced("198.51.100.1", "remote")], ["a"])
        async with Client(replace(access, certificate=None, key=None, token=token)) as client:
            loop = ElectionDriver(client, "a", tmp_path, Gossip(a=None).ask)
            async with in_background(loop.follow()):
                await async_wait_until(
                    lambda: report(kept), accept=lambda answer: len(json.loads(answer)["addresses"]) == 3
                )
                await report(kept, taken)
                await create_service(admin, "sharing", [kept], ["a"])
                written = await async_wait_until(events, accept=lambda found: len(found) >= 2)
        uids = {it["metadata"]["name"]: it["metadata"]["uid"] for it in (await admin.listing(SERVICES)).items}

    assert written == {
        uids["taken"]: ("Normal", "node a announces 192.0.2.6", 1),
        uids["sharing"]: ("Normal", "node a announces 192.0.2.5", 1),
    }


@pytest.mark.slow
async def test_the_event_names_the_node_that_wins_a_contest(any_kubeconfig: Path, tmp_path: Path) -> None:
    """A node that gives an address up names the node that has kept it, but not one that takes it over."""
    moved, contested, last = (Announced(f"192.0.2.{number}", "layer2") for number in (15, 16, 17))
    gossip = Gossip(a=None, b=profile(2))

    async def report(*held: Announced) -> bytes:
        addresses = frozenset(ip_address(entry.address) for entry in held)
        return await loop.poll(profile(1).with_local(held=addresses), None, 0)

    async def wait_for_event(message: str) -> set[str]:
        async def messages() -> set[str]:
            listing = await admin.listing(EVENTS, "default", fields="reason=Announcing")
            return {it["message"] for it in listing.items}

        return set(await async_wait_until(messages, accept=lambda found: message in found))

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin, asyncio.timeout(PATIENCE_S):
        token = await install(admin, {})
        await apply(admin, RIGHTS)
        for name, announced in {"moved": moved, "contested": contested, "last": last}.items():
            await create_service(admin, name, [announced], ["b"])
        async with Client(replace(access, certificate=None, key=None, token=token)) as client:
            loop = ElectionDriver(client, "a", tmp_path, gossip.ask)
            async with in_background(loop.follow()):
                await async_wait_until(report, accept=lambda answer: last.address.encode() in answer)
                await report(moved, contested)
                await wait_for_event(f"node a announces {contested.address}")
                # With the same term as `a`, `b` cannot have taken the address over from it.
                other = profile(2)._replace(terms={moved.address: 3, contested.address: 2})
                gossip.profiles["b"] = encode_profile(other, 999)
                loop.note_revision()
                await report(moved, contested)
                await report(last)
                written = await wait_for_event(f"node a announces {last.address}")

    assert {message for message in written if "node b" in message} == {"node b announces 192.0.2.16"}
