"""
The public asyncio client.

Its methods are generated from the functions in `operations`, which describe each request without performing
I/O. This module sends those requests through an `AsyncTransport`, and retries them.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from weaveipam.client import operations
from weaveipam.client.api import Call
from weaveipam.client.async_transport import AsyncTransport
from weaveipam.client.errors import DaemonError, InvalidRequestError, NotFoundError
from weaveipam.client.operations import Listing
from weaveipam.client.results import Allocation, Change
from weaveipam.client.runner import RETRY_S, Retries, check_timeouts, copy_signature, endpoint_of
from weaveipam.client.sync_transport import TIMEOUT_S
from weaveipam.client.watch import Watch, watch

P = ParamSpec("P")
S = TypeVar("S")
T = TypeVar("T")


def _make_method(
    operation: Callable[P, S], run: Callable[[AsyncClient, S], T], result: str
) -> Callable[Concatenate[AsyncClient, P], T]:
    """
    Returns an `AsyncClient` method that passes an operation's value to `run`.

    `result` is the return annotation that `help` shows.
    """

    def method(self: AsyncClient, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        return run(self, operation(*arguments, **keywords))

    return copy_signature(method, operation, "AsyncClient", result)


def method_of(
    operation: Callable[P, Call[T]],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    """Returns an `AsyncClient` method that sends an operation's request and returns its result."""

    async def method(self: AsyncClient, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        return await self._run(operation(*arguments, **keywords))

    return copy_signature(method, operation, "AsyncClient")


class AsyncClient:
    """
    An asyncio client for one weaveipam daemon, with the same arguments and methods as `Client`.

    Many tasks can share a client, but they must all run in the same event loop. The client keeps its
    connections open, so close it with `aclose` or use it in `async with`. If you cancel a request, the daemon
    stops waiting for its result too.
    """

    def __init__(
        self,
        socket: str | os.PathLike[str] | None = None,
        *,
        host: str | None = None,
        token: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout: float = TIMEOUT_S,
        retry_for: float = RETRY_S,
    ) -> None:
        check_timeouts(timeout, retry_for)
        self._transport = AsyncTransport(endpoint_of(socket, host, token, ca_file), timeout)
        self._retry_s = retry_for

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._transport.endpoint!r})"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """
        Closes the client and ends its watches. No addresses are released.

        Requests that are in progress, and all later requests, raise RuntimeError.
        """
        await self._transport.aclose()

    async def _run(self, call: Call[T]) -> T:
        """Executes a call and returns its parsed result."""
        try:
            return call.read(await self._send_call(call))
        except InvalidRequestError as error:
            return await self._run(call.fall_back(error))
        except NotFoundError:
            if call.not_found is None:
                raise
            return call.not_found

    async def _send_call(self, call: Call[T]) -> Any:
        """Sends one request, retrying after temporary errors, and returns the decoded response."""
        retries = Retries(self._retry_s, call.wait_s)
        while True:
            try:
                return await self._transport.ask(call.method, call.target, call.body, call.waits_s)
            except DaemonError as error:
                await asyncio.sleep(retries.pause_s(error))

    async def _list(self, listing: Listing) -> AsyncGenerator[Allocation, None]:
        """Streams a listing. The request is retried only until the first allocation has been yielded."""
        call = listing.request(await self._run(operations.OWN_NAME) if listing.is_local else "")
        retries = Retries(self._retry_s, call.wait_s)
        while True:
            try:
                async with aclosing(self._transport.entries(call.target, call.waits_s)) as entries:
                    async for name, entry in entries:
                        for allocation in listing.read(name, entry):
                            yield allocation
                break
            except DaemonError as error:
                if listing.has_begun:
                    raise
                await asyncio.sleep(retries.pause_s(error))
        listing.end()

    async def _follow(self, watcher: Watch) -> AsyncGenerator[Change, None]:
        """Sends the requests of a watch and yields its changes until the client is closed."""
        while not self._transport.is_closed:
            try:
                changes = await self._run(watcher.next)
            except DaemonError as error:
                await asyncio.sleep(watcher.pause_s(error))
            except RuntimeError:
                if not self._transport.is_closed:
                    raise
            else:
                for change in changes:
                    yield change

    allocate = method_of(operations.allocate)
    claim = method_of(operations.claim)
    release = method_of(operations.release)
    lookup = method_of(operations.lookup)
    describe = method_of(operations.describe)
    history = method_of(operations.history)
    allocations = _make_method(operations.allocations, _list, "AsyncGenerator[Allocation]")
    watch = _make_method(watch, _follow, "AsyncGenerator[Change]")
    pools = method_of(operations.pools)
    pool = method_of(operations.pool)
    usage = method_of(operations.usage)
    create_pool = method_of(operations.create_pool)
    update_pool = method_of(operations.update_pool)
    replace_pool = method_of(operations.replace_pool)
    delete_pool = method_of(operations.delete_pool)
    create_network = method_of(operations.create_network)
    delete_network = method_of(operations.delete_network)
