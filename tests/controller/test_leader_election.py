"""The election of one leading controller, with an invented Lease and with a real API server."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import pairwise
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.waiting import async_wait_until
from support.clock import AdvancingClock
from support.patience import PATIENCE_S
from weaveipam.controller.leader_election import (
    ATTEMPT_S,
    FOUNDER_POLL_S,
    LEASE_S,
    RENEW_S,
    RETRY_S,
    LeaderElection,
    LeaseRules,
)
from weaveipam.controller.log import Log
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, LEASES, NAMESPACES, Client
from weaveipam.kube.discovery import LEASE, OBJECT, Discovery
from weaveipam.system.tasks import in_background

WALL = datetime(2026, 1, 1, tzinfo=UTC)
FREE = {"spec": {"holderIdentity": ""}}


@pytest.fixture
def clock() -> AdvancingClock:
    """The clock that all candidates share. A leader has two timers, and each other candidate one."""
    return AdvancingClock()


class Server:
    """A Lease that several candidates write."""

    def __init__(self) -> None:
        self.lease: dict[str, Any] = FREE

    def let(self, rules: LeaseRules, now: float) -> bool:
        """Whether this candidate leads after its next attempt."""
        spec = rules.spec(self.lease, now, WALL + timedelta(seconds=now))
        if spec is not None:
            self.lease = {"spec": spec}
        return spec is not None


def test_one_leads_until_it_is_silent_for_long() -> None:
    """Another candidate takes over when the Lease was not renewed for its whole duration."""
    server, first, second = Server(), LeaseRules("first"), LeaseRules("second")

    assert server.let(first, 0)
    assert not server.let(second, 1000)
    assert server.let(first, 10)
    assert not server.let(second, 1000 + LEASE_S)  # the leader has renewed it since
    assert not server.let(second, 1000 + 2 * LEASE_S - 1)
    assert server.let(second, 1000 + 2 * LEASE_S)
    assert not server.let(first, 20)
    assert ("second", 1) == (server.lease["spec"]["holderIdentity"], server.lease["spec"]["leaseTransitions"])


def test_a_lease_that_was_given_back_is_free() -> None:
    """When a leader shuts down cleanly, another candidate can take over immediately."""
    server, second = Server(), LeaseRules("second")
    server.lease = {"spec": {"holderIdentity": "", "leaseDurationSeconds": 1, "leaseTransitions": 4}}

    assert server.let(second, 0)


def test_an_empty_lease_is_taken_when_any_leader_has_stopped() -> None:
    """
    An empty Lease is taken only after its full duration, when any leader must have stopped.

    The wait restarts if the Lease is empty with a new version, because it may have had a holder in between.
    """
    server, first = Server(), LeaseRules("first")
    server.lease = {"metadata": {"resourceVersion": "1"}}
    assert not server.let(first, 0)
    server.lease = {"metadata": {"resourceVersion": "3"}}

    assert not server.let(first, LEASE_S)
    assert not server.let(first, 2 * LEASE_S - 1)
    assert server.let(first, 2 * LEASE_S)


async def create_free(client: Client, name: str) -> None:
    """Creates a Lease that a leader has released."""
    await client.create(LEASES, {"metadata": {"name": name}, **FREE}, "default")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["deleted", "replaced"])
async def test_a_lost_lease_gives_no_second_leader(
    api_server: ApiServer, clock: AdvancingClock, how: str
) -> None:
    """A new candidate waits until the term of a leader that notices nothing is over."""
    paused = AdvancingClock()

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, AsyncExitStack() as stack:
        await create_free(client, how)
        first, second = (
            LeaderElection(client, "default", how, name, Log(lambda _report: None), own)
            for name, own in (("first", paused), ("second", clock))
        )
        stack.enter_context(paused.stopped())
        stack.enter_context(clock.stopped())
        await stack.enter_async_context(in_background(first.run(forever)))
        await async_wait_until(lambda: paused.timers == 2)
        if how == "deleted":
            await client.delete(LEASES, how, "default")
        else:
            await client.update(LEASES, {**await client.get(LEASES, how, "default"), "spec": {}})
        await stack.enter_async_context(in_background(second.run(forever)))
        await async_wait_until(lambda: clock.timers)
        clock.advance(RENEW_S)
        await async_wait_until(lambda: clock.timers)
        assert (True, False, False) == (first.leads, await first.still_leads(), second.leads)

        paused.advance(RETRY_S)  # its next renewal
        await async_wait_until(lambda: not first.leads)
        clock.advance(LEASE_S - RENEW_S + 1)
        await async_wait_until(lambda: second.leads)


@pytest.mark.slow
@pytest.mark.parametrize("history", ["unused", "deleted", "emptied", "standalone"])
async def test_only_an_unused_lease_is_taken_immediately(
    api_server: ApiServer, clock: AdvancingClock, history: str
) -> None:
    """A candidate skips the wait only if the Lease is exactly as the founder of its cluster has seen it."""
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, AsyncExitStack() as stack:
        await client.create(NAMESPACES, {"metadata": {"name": history}})
        await client.create(LEASES, {"metadata": {"name": LEASE}}, history)
        await client.create(CONFIG_MAPS, {"metadata": {"name": OBJECT}}, history)
        discovery = Discovery(client, history)
        entry = {"founder": "a#1", "lease": await discovery.read_unheld_lease()}
        if history == "deleted":
            await client.delete(LEASES, LEASE, history)
        if history == "emptied":
            for holder in ("another", None):
                await client.patch(LEASES, LEASE, {"spec": {"holderIdentity": holder}}, history)
        shared = None if history == "standalone" else discovery
        election = LeaderElection(client, history, LEASE, "a", Log(lambda _report: None), clock, shared)
        stack.enter_context(clock.stopped())
        await stack.enter_async_context(in_background(election.run(forever)))
        await async_wait_until(lambda: clock.timers)
        has_led_early = election.leads

        await client.patch(CONFIG_MAPS, OBJECT, {"data": entry}, history)
        clock.advance(2 * (FOUNDER_POLL_S if shared else RETRY_S))
        await async_wait_until(lambda: clock.timers)

        assert (False, history == "unused") == (has_led_early, election.leads)


async def forever() -> None:
    """The work of a leader that never resigns."""
    await asyncio.Event().wait()


@pytest.mark.slow
async def test_candidates_take_turns(api_server: ApiServer, clock: AdvancingClock) -> None:
    """Of three candidates, one leads at a time. When it stops, another one follows soon."""
    spells: list[tuple[str, str]] = []
    changed = asyncio.Condition()

    async def lead(name: str) -> None:
        spells.append((name, "begins"))
        async with changed:
            changed.notify_all()
        try:
            await asyncio.Event().wait()
        finally:
            spells.append((name, "ends"))

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, asyncio.timeout(90):
        await create_free(client, "turns")
        candidates = {}
        for name in "abc":
            election = LeaderElection(client, "default", "turns", name, Log(lambda _report: None), clock)
            candidates[name] = asyncio.ensure_future(election.run(lambda name=name: lead(name)))  # type: ignore[misc] # bound now
        for turn in range(3):
            async with changed:
                await changed.wait_for(lambda turn=turn: len(spells) == 2 * turn + 1)  # type: ignore[misc] # as above
            await async_wait_until(lambda: clock.timers == len(candidates) + 1)
            leader = candidates.pop(spells[-1][0])
            leader.cancel()
            with pytest.raises(asyncio.CancelledError):
                await leader
            clock.advance(2 * RETRY_S)

    assert {"a", "b", "c"} == {name for name, _ in spells}
    assert all(first[0] == second[0] for first, second in list(pairwise(spells))[::2])


@pytest.mark.slow
async def test_a_leader_may_resign(api_server: ApiServer, clock: AdvancingClock) -> None:
    """A leader that cannot do its work lets another candidate lead."""
    led: asyncio.Queue[str] = asyncio.Queue()

    async def resign(name: str) -> None:
        await led.put(name)

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, asyncio.timeout(60):
        await create_free(client, "resigned")
        elections = [
            LeaderElection(client, "default", "resigned", name, Log(lambda _report: None), clock)
            for name in "ab"
        ]
        running = [
            asyncio.ensure_future(election.run(partial(resign, election.rules.identity)))
            for election in elections
        ]
        await async_wait_until(lambda: clock.timers == len(elections) and led.qsize())
        clock.advance(2 * RETRY_S)
        assert {"a", "b"} == {await led.get(), await led.get()}
        for task in running:
            task.cancel()
        await asyncio.wait(running)


@pytest.mark.nightly
async def test_a_leader_without_the_api_server_stops(
    own_api_server: ApiServer, clock: AdvancingClock
) -> None:
    """A leader that loses the API server stops before its Lease expires, and leads again when it returns."""
    leading, stopped = asyncio.Event(), asyncio.Event()

    async def lead() -> None:
        leading.set()
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()

    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as client, asyncio.timeout(90):
        await create_free(client, "cut-off")
        running = asyncio.ensure_future(
            LeaderElection(client, "default", "cut-off", "a", Log(lambda _report: None), clock).run(lead)
        )
        await leading.wait()
        leading.clear()
        own_api_server.stop()
        try:
            clock.advance(RENEW_S)
            async with asyncio.timeout(LEASE_S - RENEW_S):
                await stopped.wait()
        finally:
            await asyncio.to_thread(own_api_server.start)
        clock.advance(2 * RETRY_S)
        await leading.wait()
        running.cancel()
        await asyncio.wait([running])


@pytest.mark.slow
async def test_a_leader_learns_that_another_one_has_led(api_server: ApiServer, clock: AdvancingClock) -> None:
    """
    A leader's term ends if another candidate has led meanwhile, even if the Lease is free again.

    The next term then begins.
    """
    answers: list[bool] = []
    began = asyncio.Queue[None]()

    async def lead() -> None:
        began.put_nowait(None)
        await asyncio.Event().wait()

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        await create_free(client, "terms")
        election = LeaderElection(client, "default", "terms", "first", Log(lambda _report: None), clock)
        running = asyncio.ensure_future(election.run(lead))
        try:
            await began.get()
            answers.append(await election.still_leads())
            for holder in ("second", ""):
                change = {"spec": {"holderIdentity": holder, "leaseTransitions": 7}}
                await client.patch(LEASES, "terms", change, "default")
                answers.append(await election.still_leads())
            clock.advance(RETRY_S)
            await began.get()
            answers.append(await election.still_leads())
        finally:
            running.cancel()
            await asyncio.wait([running])

    assert [True, False, False, True] == answers


@pytest.mark.slow
async def test_a_request_that_hangs_does_not_end_the_term(clock: AdvancingClock) -> None:
    """A leader abandons a renewal request that hangs, and immediately renews the Lease with another one."""
    lease: dict[str, Any] = {"metadata": {"name": "slow", "namespace": "default"}, **FREE}
    hangs, over, terms = asyncio.Event(), asyncio.Event(), list[None]()

    async def answer(request: web.BaseRequest) -> web.Response:
        if terms and not hangs.is_set():
            hangs.set()
            clock.advance(ATTEMPT_S)
            await over.wait()
        lease.update(await request.json() if request.method == "PUT" else {})
        return web.json_response(lease)

    async def lead() -> None:
        terms.append(None)
        await over.wait()

    async with (
        RawTestServer(answer, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}"), timeout_s=2 * PATIENCE_S) as client,
        asyncio.timeout(PATIENCE_S),
    ):
        with clock.stopped():
            election = LeaderElection(client, "default", "slow", "a", Log(lambda _report: None), clock)
            running = asyncio.ensure_future(election.run(lead))
            await async_wait_until(lambda: clock.timers == 2)
            taken = lease["spec"]
            clock.advance(RETRY_S)
            await async_wait_until(lambda: lease["spec"] != taken and clock.timers == 2)
            clock.advance(RENEW_S - RETRY_S - ATTEMPT_S)  # the end of the term without that renewal
            assert await election.still_leads()
            assert (True, 1) == (election.leads, len(terms))
        over.set()
        running.cancel()
        await asyncio.wait([running])


async def test_the_lease_is_released_after_a_late_renewal() -> None:
    """The Lease is released even if a cancelled renewal lands between the last read and the release."""
    lease: dict[str, Any] = {"metadata": {"name": "late", "namespace": "default"}, **FREE}
    conflicts = [web.json_response({"reason": "Conflict"}, status=409)]

    async def answer(request: web.BaseRequest) -> web.Response:
        written = await request.json() if request.method == "PUT" else {}
        if written and not written["spec"]["holderIdentity"] and conflicts:
            return conflicts.pop()
        lease.update(written)
        return web.json_response(lease)

    async with (
        RawTestServer(answer, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}")) as client,
    ):
        election = LeaderElection(client, "default", "late", "a", Log(lambda _report: None), AdvancingClock())
        async with in_background(election.run(forever)):
            await async_wait_until(lambda: election.leads)

    assert ([], "") == (conflicts, lease["spec"]["holderIdentity"])
