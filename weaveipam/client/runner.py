"""The code that `Client` and `AsyncClient` share: argument validation, retries and method metadata."""

from __future__ import annotations

import inspect
import os
import time
from collections.abc import Callable
from typing import Any, TypeVar

from weaveipam.client.endpoint import ARGUMENT, Endpoint
from weaveipam.client.errors import (
    DaemonError,
    NoAnswerError,
    NotReadyError,
    OverloadedError,
    TlsError,
    UnreachableError,
)

F = TypeVar("F", bound=Callable[..., Any])

RETRY_S = 5.0
"""The default for `retry_for`, in seconds. It is long enough for a daemon to restart."""
PAUSE_FIRST_S, PAUSE_MAX_S = 0.05, 1.0
"""The first and the longest delay between two attempts, in seconds."""


def endpoint_of(
    socket: str | os.PathLike[str] | None,
    host: str | None,
    token: str | None,
    ca_file: str | os.PathLike[str] | None = None,
) -> Endpoint:
    """Returns the endpoint for a client's arguments. Raises ValueError if they are invalid or conflict."""
    if host is None:
        if token is not None:
            raise ValueError(
                "a token applies only to a TCP connection. Also pass host='HOST:PORT', or leave the token out"
            )
        if ca_file is not None:
            raise ValueError(
                "ca_file applies only to a TCP connection. Also pass host='HOST:PORT', or leave it out"
            )
        return Endpoint.of(None if socket is None else os.fspath(socket), os.environ, ARGUMENT)
    if socket is not None:
        raise ValueError("pass either a socket or a host")
    token = (os.environ.get("WEAVEIPAM_TOKEN", "") if token is None else token).strip()
    return Endpoint.at(host, token, ARGUMENT, None if ca_file is None else os.fspath(ca_file))


def check_timeouts(timeout: float, retry_for: float) -> None:
    """Raises ValueError if a client's `timeout` or `retry_for` is out of range."""
    if not 0 < timeout < float("inf"):
        raise ValueError(f"timeout must be a number of seconds above 0, not {timeout}")
    if not retry_for >= 0:
        raise ValueError(f"retry_for must be 0 or more seconds, not {retry_for}")


class Retries:
    """
    The retry state of one request, with exponential backoff. Create it before the first attempt.

    Args:
        retry_s: Seconds for which to retry while the daemon is unreachable, not ready or overloaded.
        wait_s: The request's `wait`, if it has one. It also limits the retries for a daemon that is not ready
            or overloaded.
    """

    def __init__(self, retry_s: float, wait_s: float | None) -> None:
        self._retry_s = retry_s
        # A daemon uses up the request's `wait` before it reports that it is not ready, so the deadline for
        # that error counts from the first attempt. The deadline for an unreachable daemon counts from the
        # first failure.
        self._busy_until = time.monotonic() + (retry_s if wait_s is None else min(retry_s, wait_s))
        self._unreachable_until: float | None = None
        self._pause_s = PAUSE_FIRST_S / 2

    def pause_s(self, error: DaemonError) -> float:
        """Returns the seconds to wait before the next attempt, or raises `error` if there is no retry."""
        now = time.monotonic()
        if isinstance(error, UnreachableError) and not isinstance(error, NoAnswerError | TlsError):
            until = self._unreachable_until = self._unreachable_until or now + self._retry_s
        elif isinstance(error, NotReadyError | OverloadedError):
            until = self._busy_until
        else:
            raise error
        if now >= until:
            raise error
        self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)
        return min(self._pause_s, until - now)


def copy_signature(method: F, operation: Callable[..., object], owner: str, result: str = "") -> F:
    """
    Copies an operation's name, docstring and signature to a method, for `help` and editors.

    `owner` is the name of the method's class. `result` is the return annotation, which defaults to the `T` of
    the operation's `Call[T]`.
    """
    signature = inspect.signature(operation)
    self_parameter = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    result = result or signature.return_annotation.removeprefix("Call[").removesuffix("]")
    method.__name__, method.__qualname__ = operation.__name__, f"{owner}.{operation.__name__}"
    method.__doc__ = operation.__doc__
    parameters = [self_parameter, *signature.parameters.values()]
    vars(method)["__signature__"] = signature.replace(parameters=parameters, return_annotation=result)
    return method
