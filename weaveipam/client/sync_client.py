"""`Client`, which runs the operations on the blocking transport."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Generator
from contextlib import closing
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from weaveipam.client import operations
from weaveipam.client.errors import DaemonError, NotFoundError
from weaveipam.client.operations import Call, Listing
from weaveipam.client.results import Allocation, Change
from weaveipam.client.runner import RETRY_S, Retries, check_times, described, endpoint_of
from weaveipam.client.sync_transport import TIMEOUT_S, Transport
from weaveipam.client.watch import Watch, watch

P = ParamSpec("P")
S = TypeVar("S")
T = TypeVar("T")


def _method(
    operation: Callable[P, S], run: Callable[[Client, S], T], result: str = ""
) -> Callable[Concatenate[Client, P], T]:
    def method(self: Client, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        return run(self, operation(*arguments, **keywords))

    return described(method, operation, "Client", result)


def method_of(operation: Callable[P, Call[T]]) -> Callable[Concatenate[Client, P], T]:
    """The method that runs an operation."""
    return _method(operation, lambda client, call: client._run(call))  # noqa: SLF001 - it becomes a method


class Client:
    """
    A client of one daemon. Threads can share it. It connects for each request.

    Each method can raise a `RefusedError` or an `UnreachableError`, and can be repeated safely.

    Args:
        socket: The path of the unix socket. Default: `$WEAVEIPAM_SOCKET`, or `/run/weaveipam/api.sock`.
        host: `HOST:PORT` of a daemon's option `--http`, in place of a socket. For TLS: `https://HOST:PORT`.
        token: For `host`: one of `weaveipam token create`, or its `http.token`. Default: `$WEAVEIPAM_TOKEN`.
        ca_file: Use TLS, and trust only the authorities in this PEM file. Default: those of the system.
        timeout: Seconds for an answer. The `wait` of a request is added.
        retry_for: For how many seconds a request is repeated while the daemon is away or not ready.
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
        check_times(timeout, retry_for)
        self._transport = Transport(endpoint_of(socket, host, token, ca_file), timeout)
        self._retry_s = retry_for

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._transport.endpoint!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all watches. Running and later requests raise RuntimeError. Allocations stay."""
        self._transport.close()

    def _run(self, call: Call[T]) -> T:
        try:
            result = call.read(self._answer(call))
        except NotFoundError:
            if call.instead is not None:
                return self._run(call.instead)
            if call.not_found is None:
                raise
            return call.not_found
        return self._run(result) if isinstance(result, Call) else result

    def _answer(self, call: Call[T]) -> Any:
        retries = Retries(self._retry_s, call.wait_s)
        while True:
            try:
                return self._transport.ask(call.method, call.target, call.body, call.waits_s)
            except DaemonError as error:
                time.sleep(retries.pause_s(error))

    def _list(self, listing: Listing) -> Generator[Allocation, None, None]:
        call = listing.request(self._run(operations.OWN_NAME) if listing.is_local else "")
        retries = Retries(self._retry_s, call.wait_s)
        while True:
            try:
                with closing(self._transport.entries(call.target, call.waits_s)) as entries:
                    for name, entry in entries:
                        yield from listing.read(name, entry)
                break
            except DaemonError as error:
                if listing.has_begun:
                    raise
                time.sleep(retries.pause_s(error))
        listing.end()

    def _follow(self, following: Watch) -> Generator[Change, None, None]:
        while not self._transport.is_closed:
            try:
                changes = self._run(following.next)
            except DaemonError as error:
                time.sleep(following.pause_s(error))
            except RuntimeError:
                if not self._transport.is_closed:
                    raise
            else:
                yield from changes

    allocate = method_of(operations.allocate)
    claim = method_of(operations.claim)
    release = method_of(operations.release)
    lookup = method_of(operations.lookup)
    history = method_of(operations.history)
    allocations = _method(operations.allocations, _list, "Generator[Allocation]")
    watch = _method(watch, _follow, "Generator[Change]")
    pools = method_of(operations.pools)
    pool = method_of(operations.pool)
    usage = method_of(operations.usage)
    create_pool = method_of(operations.create_pool)
    update_pool = method_of(operations.update_pool)
    replace_pool = method_of(operations.replace_pool)
    delete_pool = method_of(operations.delete_pool)
    create_network = method_of(operations.create_network)
    delete_network = method_of(operations.delete_network)
