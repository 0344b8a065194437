"""When the work queue calls `reconcile`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from simulations.testbeds.waiting import async_wait_until
from support.clock import AdvancingClock
from weaveipam.kube.client import ConflictError, ExistsError
from weaveipam.kube.workqueue import DONE, LONGEST_RETRY_S, Result, RetryError, Topic, WorkQueue
from weaveipam.system.tasks import in_background

NEWS, FREE = Topic("news"), Topic("free", in_turn=True)


class Worked:
    """A queue with its calls and failures."""

    def __init__(self, reconcile: Callable[[str], Awaitable[Result]], workers: int) -> None:
        async def noted(key: str) -> Result:
            self._calls.append(key)
            return await reconcile(key)

        self._calls: list[str] = []
        self.failures: list[str] = []
        self.added: list[str] = []
        self.urgent: set[str] = set()
        self.clock = AdvancingClock()
        self.queue = WorkQueue(
            noted,
            self.clock,
            lambda key, _: self.failures.append(key),
            workers=workers,
            added=self.added.append,
            is_urgent=self.urgent.__contains__,
        )

    async def calls(self) -> str:
        """The keys that were reconciled since the last time, once the queue is idle."""
        await async_wait_until(lambda: self.queue.is_idle)
        calls, self._calls = self._calls, []
        return "".join(calls)


@asynccontextmanager
async def working(reconcile: Callable[[str], Awaitable[Result]], workers: int = 1) -> AsyncIterator[Worked]:
    """Runs a queue."""
    worked = Worked(reconcile, workers)
    async with in_background(worked.queue.run()):
        yield worked


async def test_a_key_is_called_again_at_its_time() -> None:
    """
    A key is reconciled again when it is due.

    Repeated adds cause one call, and each call resets the time.
    """

    async def reconcile(key: str) -> Result:
        return Result(1000) if key == "a" else DONE

    async with working(reconcile) as worked:
        worked.queue.add_all("abab")
        assert await worked.calls() == "ab"
        worked.clock.advance(600)
        worked.queue.add("a")
        assert await worked.calls() == "a"
        worked.clock.advance(600)
        assert await worked.calls() == ""
        worked.clock.advance(600)
        assert await worked.calls() == "a"


async def test_urgent_keys_come_first() -> None:
    """An urgent key moves to the front even if it is already due, and is still reconciled only once."""

    async def reconcile(_key: str) -> Result:
        return DONE

    async with working(reconcile) as worked:
        worked.queue.add_all("abc")
        worked.urgent.update("cd")
        worked.queue.add_all("dcad")
        assert await worked.calls() == "dcab"


async def test_the_earliest_time_counts() -> None:
    """A key without a delay is due at once, and `added` hears of each key before its call."""

    async def reconcile(_key: str) -> Result:
        return DONE

    async with working(reconcile) as worked:
        for key, delay_s in (("a", 3000), ("a", 1000), ("a", 2000), ("b", 0)):
            worked.queue.add_after(key, delay_s)
        assert worked.added == ["b"]
        worked.clock.advance(1000)
        assert worked.added == ["b", "a"]
        assert await worked.calls() == "ba"
        worked.clock.advance(2000)
        assert await worked.calls() == ""


async def test_a_failed_call_is_repeated_until_it_succeeds() -> None:
    """
    A failed call is retried until it succeeds.

    Only unexpected failures are reported, not write conflicts.
    """
    errors = [KeyError("a mistake"), RetryError(), ConflictError(), ExistsError()]

    async def reconcile(_key: str) -> Result:
        if errors:
            raise errors.pop()
        return DONE

    async with working(reconcile) as worked:
        worked.queue.add("a")
        calls = ""
        for _ in range(7):
            calls += await worked.calls()
            worked.clock.advance(LONGEST_RETRY_S)

    assert (calls, worked.failures) == ("aaaaa", ["a"])


async def test_keys_take_turns_for_what_one_of_them_uses_up() -> None:
    """Waiting keys are reconciled oldest first, until one of them has to wait again."""
    free = 0

    async def reconcile(_key: str) -> Result:
        nonlocal free
        if free:
            free -= 1
            return DONE
        return Result(wait_for=[FREE, NEWS])

    async with working(reconcile) as worked:
        worked.queue.add_all("abcde")
        assert await worked.calls() == "abcde"
        free = 2
        worked.queue.wake(FREE)
        assert await worked.calls() == "abc"
        worked.queue.wake(NEWS)
        assert await worked.calls() == "cde"
        free = 3
        worked.queue.wake(FREE)
        assert await worked.calls() == "cde"
        assert not worked.queue.topics


async def test_a_slow_call_does_not_lose_its_turn() -> None:
    """Keys wait in the order in which their calls began."""
    written = asyncio.Event()

    async def reconcile(key: str) -> Result:
        if key == "a":
            await written.wait()
        return Result(wait_for=[NEWS])

    async with working(reconcile, workers=2) as worked:
        worked.queue.add_all("abc")
        await async_wait_until(lambda: NEWS in worked.queue.topics)
        written.set()
        await worked.calls()
        worked.queue.wake(NEWS)
        assert worked.added[3:] == ["a", "b", "c"]


async def test_a_key_can_keep_its_turn() -> None:
    """A call that only interrupts its work stays the first of its topic."""
    results = [Result(wait_for=[FREE]), Result(0, wait_for=None), *[Result(wait_for=[FREE])] * 2]

    async def reconcile(_key: str) -> Result:
        return results.pop()

    async with working(reconcile) as worked:
        worked.queue.add_all("ab")
        assert await worked.calls() == "ab"
        worked.queue.wake(FREE)
        assert await worked.calls() == "aa"


async def test_news_during_a_call_is_not_lost() -> None:
    """A call that decides to wait, and then writes a status, is repeated if the topic was woken meanwhile."""
    results = [DONE, Result(wait_for=[NEWS])]

    async def reconcile(_key: str) -> Result:
        worked.queue.wake(NEWS if len(results) == 2 else FREE)
        return results.pop()

    async with working(reconcile) as worked:
        worked.queue.add("a")
        assert await worked.calls() == "aa"


async def test_one_slow_key_does_not_delay_the_others() -> None:
    """Keys are reconciled concurrently up to the limit, but no key twice at the same time."""
    busy: list[str] = []
    sizes: list[int] = []

    async def reconcile(key: str) -> Result:
        assert key not in busy
        busy.append(key)
        sizes.append(len(busy))
        if len(sizes) < 50:
            worked.queue.add(key)
        await asyncio.sleep(0.001)
        busy.remove(key)
        return DONE

    async with working(reconcile, workers=3) as worked:
        worked.queue.add_all("abcde")
        await worked.calls()

    assert (max(sizes), worked.failures) == (3, [])
