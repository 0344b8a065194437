"""Combines the Services of the API server with the members that gossip knows, for `GET /v1/announcements`."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import math
import time
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from weaveipam.api.announcements import Written, written
from weaveipam.kube.announcers import Election, Link
from weaveipam.kube.client import Client
from weaveipam.kube.services import FILE_NAME, Facts, Services, read_facts, write_facts
from weaveipam.protocol.requests import Ask
from weaveipam.protocol.requests.status import Forming, GetForming, GetMembers, Members, MemberView
from weaveipam.protocol.values import MemberState

LOOK_S = 0.2
"""Least seconds between two looks at the members. There are none without Services."""
LOOK_S_PER_MEMBER = 0.0005
SUSPECT_S = 2.0
"""Seconds after which a suspect loses its addresses. A member that runs refutes much sooner."""
MEETING_S = 5.0
"""Seconds for which a daemon that has just started counts nodes as alive that it has not heard of."""
AGAIN_S = 10.0
"""Seconds until the Services are read again after a mistake in the program."""
STORE_S = 5.0
"""Least seconds between two writes of the facts to the disk."""


def live_names(members: Iterable[MemberView]) -> frozenset[str]:
    """The members that can announce addresses."""
    return frozenset(
        member.peer.name
        for member in members
        if not member.removed
        and (
            member.state is MemberState.ALIVE
            or (member.state is MemberState.SUSPECT and member.seconds_in_state < SUSPECT_S)
        )
    )


class Announcements:
    """
    Keeps the answer up to date while `follow` runs.

    Args:
        client: With the rights of the daemon's pod.
        name: Of this node.
        data_dir: The daemon's data directory.
        ask: Sends requests to the node.
    """

    def __init__(self, client: Client, name: str, data_dir: Path, ask: Ask) -> None:
        self._name = name
        self._file = data_dir / FILE_NAME
        self._ask = ask
        self._due = asyncio.Event()
        self._unstored = asyncio.Event()
        self._services = Services(client, self._due.set)
        self._facts = read_facts(self._file)
        self._links: Sequence[Link] | None = None
        self._joined_at = math.inf
        self._input: tuple[object, ...] = ()
        self._written = written(name, why=self._services.trouble)
        self._written_for: Sequence[Link] | None = None
        self._news = asyncio.Condition()

    def has(self, address: str) -> bool:
        """Whether an address, in canonical form, belongs to a Service."""
        services = self._facts.services if self._facts else ()
        return any(entry.address == address for service in services for entry in service.addresses)

    async def answer(self, links: Sequence[Link] | None, after: str | None, wait_s: float) -> Written:
        """See `weaveipam.api.announcements.Answer`."""
        if links is not None and links != self._links:
            self._links = links
            self._due.set()
        async with self._news:
            await self._news.wait_for(lambda: self._written_for == self._links)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._news.wait_for(lambda: self._written.version != after)
        return self._written

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._read())
            group.create_task(self._store())
            while True:
                if self._due.is_set():
                    self._due.clear()
                    self._take_facts()
                await self._look()
                await asyncio.sleep(
                    LOOK_S + LOOK_S_PER_MEMBER * len(self._facts.nodes if self._facts else ())
                )
                if self._facts is None or not self._facts.services:
                    await self._due.wait()

    async def _read(self) -> None:
        """Follows the Services. After a mistake in the program, failover goes on with the last facts."""
        while True:
            try:
                await self._services.follow()
            except Exception as error:  # noqa: BLE001 - the log gets it
                message = "the daemon failed to read the Services, and tries again"
                asyncio.get_running_loop().call_exception_handler({"message": message, "exception": error})
            await asyncio.sleep(AGAIN_S)

    def _take_facts(self) -> None:
        facts = self._services.facts()
        if facts is not None and facts != self._facts:
            self._facts = facts
            self._unstored.set()

    async def _store(self) -> None:
        while await self._unstored.wait():
            self._unstored.clear()
            assert self._facts is not None
            await asyncio.to_thread(write_facts, self._file, self._facts)
            await asyncio.sleep(STORE_S)

    async def _look(self) -> None:
        """Chooses again if the input has changed."""
        facts, links, why = self._facts, self._links, self._services.trouble
        live = await self._live(facts.nodes) if facts and facts.services else frozenset()
        if (facts, links, live, why) == self._input:
            return
        self._input = facts, links, live, why
        if facts is None:
            answer = written(self._name, why=why or "the daemon is reading the Services")
        elif live is None:
            answer = written(self._name, why="this daemon is not part of a cluster")
        else:
            if links is None and facts.services:
                why = "weaveipam routes has not run on this node since the daemon started"
            answer = await asyncio.to_thread(self._choose, facts, links or (), live, why)
        async with self._news:
            self._written, self._written_for = answer, links
            self._news.notify_all()

    def _choose(self, facts: Facts, links: Sequence[Link], live: Collection[str], why: str) -> Written:
        choices = Election(self._name, links, facts.nodes, live).choices(facts.services)
        members = hashlib.sha256(json.dumps(sorted(live)).encode()).hexdigest()[:16]
        return written(self._name, [choice._asdict() for choice in choices], members, why)

    async def _live(self, nodes: Collection[str]) -> frozenset[str] | None:
        """The names of live members; None if this daemon is in no cluster."""
        node, answer = await self._ask(GetForming()), await self._ask(GetMembers())
        if not isinstance(node, Forming) or not node.cluster_id or not isinstance(answer, Members):
            self._joined_at = math.inf
            return None
        self._joined_at = min(self._joined_at, time.monotonic())
        live = live_names(answer.members)
        if time.monotonic() < self._joined_at + MEETING_S:  # otherwise it would take all addresses
            live |= {*nodes} - {member.peer.name for member in answer.members}
        return live
