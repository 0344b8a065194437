"""
The public blocking client.

Its methods are generated from the functions in `operations`, which describe each request without performing
I/O. This module sends those requests through a `Transport`, and retries them.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Generator
from contextlib import closing
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from weaveipam.client import operations
from weaveipam.client.api import Call
from weaveipam.client.errors import DaemonError, InvalidRequestError, NotFoundError
from weaveipam.client.operations import Listing
from weaveipam.client.results import Allocation, Change
from weaveipam.client.runner import RETRY_S, Retries, check_timeouts, copy_signature, endpoint_of
from weaveipam.client.sync_transport import TIMEOUT_S, Transport
from weaveipam.client.watch import Watch, watch

P = ParamSpec("P")
S = TypeVar("S")
T = TypeVar("T")


def _make_method(
    operation: Callable[P, S], run: Callable[[Client, S], T], result: str = ""
) -> Callable[Concatenate[Client, P], T]:
    """
    Returns a `Client` method that passes an operation's value to `run`.

    `result` is the return annotation that `help` shows.
    """

    def method(self: Client, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        return run(self, operation(*arguments, **keywords))

    return copy_signature(method, operation, "Client", result)


def method_of(operation: Callable[P, Call[T]]) -> Callable[Concatenate[Client, P], T]:
    """Returns a `Client` method that sends an operation's request and returns its result."""
    return _make_method(operation, lambda client, call: client._run(call))  # noqa: SLF001 - this becomes a method of Client


class Client:
    """
    A blocking client for one weaveipam daemon.

    The client is thread-safe, and opens a new connection for each request. Every method is safe to retry. A
    method raises `RefusedError` if the daemon rejects the request, and `UnreachableError` if the daemon does
    not respond.

    Args:
        socket: The path of the daemon's Unix socket. Defaults to `$WEAVEIPAM_SOCKET`, or else to
            `/run/weaveipam/api.sock`.
        host: Connect over TCP instead, to the `HOST:PORT` that the daemon serves with `--http`. For TLS, use
            `https://HOST:PORT`.
        token: The API token for `host`, either from `weaveipam token create` or from the daemon's
            `http.token` file. Defaults to `$WEAVEIPAM_TOKEN`.
        ca_file: A PEM file with the only CAs to trust. Passing it enables TLS. By default, TLS uses the
            system's CAs.
        timeout: Seconds to wait for a response. If a request has a `wait` argument, that time is added.
        retry_for: Seconds for which to retry a request while the daemon is unreachable, not ready or
            overloaded. 0 disables retries.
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
        self._transport = Transport(endpoint_of(socket, host, token, ca_file), timeout)
        self._retry_s = retry_for

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._transport.endpoint!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """
        Closes the client and ends its watches. No addresses are released.

        Requests that are in progress, and all later requests, raise RuntimeError.
        """
        self._transport.close()

    def _run(self, call: Call[T]) -> T:
        """Executes a call and returns its parsed result."""
        try:
            return call.read(self._send_call(call))
        except InvalidRequestError as error:
            return self._run(call.fall_back(error))
        except NotFoundError:
            if call.not_found is None:
                raise
            return call.not_found

    def _send_call(self, call: Call[T]) -> Any:
        """Sends one request, retrying after temporary errors, and returns the decoded response."""
        retries = Retries(self._retry_s, call.wait_s)
        while True:
            try:
                return self._transport.ask(call.method, call.target, call.body, call.waits_s)
            except DaemonError as error:
                time.sleep(retries.pause_s(error))

    def _list(self, listing: Listing) -> Generator[Allocation, None, None]:
        """Streams a listing. The request is retried only until the first allocation has been yielded."""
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

    def _follow(self, watcher: Watch) -> Generator[Change, None, None]:
        """Sends the requests of a watch and yields its changes until the client is closed."""
        while not self._transport.is_closed:
            try:
                changes = self._run(watcher.next)
            except DaemonError as error:
                time.sleep(watcher.pause_s(error))
            except RuntimeError:
                if not self._transport.is_closed:
                    raise
            else:
                yield from changes

    allocate = method_of(operations.allocate)
    claim = method_of(operations.claim)
    release = method_of(operations.release)
    lookup = method_of(operations.lookup)
    describe = method_of(operations.describe)
    history = method_of(operations.history)
    allocations = _make_method(operations.allocations, _list, "Generator[Allocation]")
    watch = _make_method(watch, _follow, "Generator[Change]")
    pools = method_of(operations.pools)
    pool = method_of(operations.pool)
    usage = method_of(operations.usage)
    create_pool = method_of(operations.create_pool)
    update_pool = method_of(operations.update_pool)
    replace_pool = method_of(operations.replace_pool)
    delete_pool = method_of(operations.delete_pool)
    create_network = method_of(operations.create_network)
    delete_network = method_of(operations.delete_network)
