"""
Helpers that all commands share: errors and exit statuses, common options, and requests to the daemon.

Commands pass the calls of `weaveipam.client.api` to `ask`, which uses the local socket, a remote daemon
(`--host`) or a support bundle (`--bundle`), depending on the command line. They report errors by raising a
`Failure`. A *decision* is a change that needs consensus among the daemons, such as a pool change.
"""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, TypeVar

import click

from weaveipam.cli.flags import (
    BUNDLE,
    CA_FILE,
    FORMAT,
    FORMATS,
    HOST,
    SOCKET,
    TOKEN_FILE,
    common_options,
    timeout_option,
)
from weaveipam.client.errors import DaemonError, InvalidRequestError, RefusedError, UnreachableError
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.wording import SECONDS
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:
    from weaveipam.client import responses
    from weaveipam.client.api import Call
    from weaveipam.client.sync_transport import Transport

C = TypeVar("C", bound=click.Command)
T = TypeVar("T")

EXIT_FAILED = 1
"""The exit status if a request was rejected or failed."""
EXIT_USAGE = 2
EXIT_UNREACHABLE = 3
EXIT_PROBLEMS = 4
"""The exit status if a check found problems."""

STALLED_POLL_S = 0.5
"""Seconds between polls for the reason why a decision is stalled."""


class Failure(click.ClickException):
    """An error that terminates the command. Each argument is printed as one line on standard error."""

    exit_code = EXIT_FAILED

    def __init__(self, *sentences: str) -> None:
        super().__init__("\n".join(" ".join(sentence.split()) for sentence in sentences))

    def show(self, file: IO[str] | None = None) -> None:
        """Prints the message, and prefixes each line with the program's name."""
        for line in self.message.splitlines():
            print(f"weaveipam: {line}", file=file or sys.stderr)


class WrongConfiguration(Failure):
    """The configuration is invalid. The message has one line for each error."""

    exit_code = EXIT_USAGE


class Refused(Failure):
    """
    The daemon rejected a request.

    `reason` and `detail` are the `type` and `detail` fields of the problem document in its response.
    """

    def __init__(self, reason: str, detail: str, errors: Sequence[str] = ()) -> None:
        super().__init__(*(errors or [f"{reason}: {detail}"]))
        self.reason = reason
        self.detail = detail


class Unreachable(Failure):
    """The daemon is unreachable."""

    exit_code = EXIT_UNREACHABLE


consensus_timeout_option = timeout_option(
    15.0, "Seconds to wait for consensus. On timeout, nothing is changed."
)


def common(*examples: str, remote: bool = True) -> Callable[[C], C]:
    """
    Returns a decorator that adds the common options, such as `--socket` and `--output`, to a command.

    Users can put these options before or after the subcommand. If an option is repeated, the last value wins.

    Args:
        examples: Example command lines, which are appended to the help text.
        remote: Whether the command can connect to a daemon on another host with `--host`.
    """

    def decorate(command: C) -> C:
        command.params += common_options(remote=remote)
        if examples:
            # The backspace character stops click from rewrapping the lines.
            command.epilog = "\b\nExamples:\n" + "\n".join(f"  {example}" for example in examples)
        return command

    return decorate


def parse_duration(text: str) -> int:
    """
    Converts a duration such as `90s`, `15m`, `1h`, `2d` or `90` to seconds.

    Raises:
        click.BadParameter: the text is not a duration of at least one second.
    """
    match = re.fullmatch(r"([0-9]{1,9})([smhd]?)", text)
    seconds = int(match[1]) * SECONDS[match[2]] if match else 0
    if seconds < 1:
        raise click.BadParameter(f"{text!r} is not a duration. Use a value such as 90s, 15m, 1h or 2d.")
    return seconds


def require_nonempty(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    """
    Rejects an empty option or argument, which often comes from an unset shell variable.

    This is a click callback, so it returns any other value unchanged.

    Raises:
        click.BadParameter: the value is empty.
    """
    if value == "":
        raise click.BadParameter("the value is empty")
    return value


def note(text: str) -> None:
    """Prints a message on standard error, prefixed with the program's name."""
    print(f"weaveipam: {text}", file=sys.stderr, flush=True)


@contextmanager
def failing_on(*errors: type[Exception]) -> Iterator[None]:
    """Converts the given exception types to a `Failure` with the same message."""
    try:
        yield
    except errors as error:
        raise Failure(str(error)) from None


def socket_flag() -> str | None:
    """Returns the value of `--socket`, or None if it was not specified."""
    return _flag(SOCKET)


def output_format() -> str:
    """Returns the output format: one of `FORMATS`, or `jsonpath=` followed by a template."""
    return format_flag() or FORMATS[0]


def format_flag() -> str | None:
    """Returns the value of `--output`, or None if it was not specified."""
    return _flag(FORMAT)


def client() -> Transport:
    """
    Returns a client for the daemon that `--host` or `--socket` selects.

    Raises:
        Failure: the token file or the CA file cannot be read.
    """
    # These imports are slow, so they are deferred to keep --help fast.
    from weaveipam.client.endpoint import Endpoint  # noqa: PLC0415 - see above
    from weaveipam.client.sync_transport import Transport  # noqa: PLC0415 - see above

    host, file = _flag(HOST), _flag(TOKEN_FILE)
    if host is None:
        return Transport(Endpoint.of(socket_flag(), os.environ))
    try:
        token = (
            os.environ.get("WEAVEIPAM_TOKEN", "") if file is None else decode_text(Path(file).read_bytes())
        )
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else "the file does not contain a token"
        raise Failure(f"{file}: {why}") from None
    with failing_on(ValueError):
        return Transport(Endpoint.at(host, token.strip(), ca_file=_flag(CA_FILE)))


def require_daemon() -> None:
    """Raises `Failure` if `--bundle` was specified, for commands that need a running daemon."""
    if _flag(BUNDLE) is not None:
        raise Failure("this command needs a running daemon. Run it without --bundle")


def reads_bundle() -> bool:
    """Returns whether responses come from a support bundle instead of a running daemon."""
    return _flag(BUNDLE) is not None


def ask(call: Call[T]) -> T:
    """
    Sends a request to the daemon, and returns its response.

    Raises:
        Refused: the daemon rejected the request.
        Unreachable: the daemon did not respond.
        Failure: the archive specified with `--bundle` has no response to this request.
    """
    bundle = _flag(BUNDLE)
    if bundle is not None:
        return _ask_bundle(bundle, call)
    with _convert_client_errors():
        try:
            return call.read(client().ask(call.method, call.target, call.body, call.waits_s))
        except InvalidRequestError as error:
            return ask(call.fall_back(error))


def stream_list(call: Call[list[T]]) -> Iterator[T]:
    """Yields the entries of a list as they arrive, without `call.read`. Raises the same errors as `ask`."""
    if reads_bundle():
        yield from ask(call)
        return
    with _convert_client_errors():
        try:
            yield from (entry for _, entry in client().entries(call.target))
        except InvalidRequestError as error:
            yield from stream_list(call.fall_back(error))


def stream_allocations(
    call: Call[responses.ClusterAllocations], unanswered: list[responses.SilentMember]
) -> Iterator[responses.Allocation]:
    """
    Yields the allocations of a cluster-wide listing as they arrive. Raises the same errors as `ask`.

    The members that did not respond are appended to `unanswered`, which is complete when the iteration ends.
    """
    bundle = _flag(BUNDLE)
    if bundle is not None:
        listing = _ask_bundle(bundle, call)
        yield from listing["allocations"]
        unanswered += listing["unanswered"]
        return
    with _convert_client_errors():
        for name, entry in client().entries(call.target):
            if name == "allocations":
                yield entry
            elif name == "unanswered":
                unanswered.append(entry)


@contextmanager
def _convert_client_errors() -> Iterator[None]:
    """Converts the client's exceptions to `Refused` and `Unreachable`."""
    try:
        yield
    except RefusedError as error:
        if error.reason == "unauthorized":
            advice = (
                "Each daemon has its own tokens: use --token-file with the http.token file in that daemon's "
                "data directory, or with a token from `weaveipam token create` on its host"
            )
            raise Refused(error.reason, f"the token is missing or invalid. {advice}") from None
        raise Refused(error.reason, error.detail, error.errors) from None
    except UnreachableError as error:
        raise Unreachable(str(error)) from None


def _ask_bundle(file: str, call: Call[T]) -> T:
    """Returns the response that a support bundle has recorded for a request."""
    from weaveipam.client.bundle import BundleError, read_bundle  # noqa: PLC0415 - slow to import

    with failing_on(BundleError):
        return call.read(read_bundle(file).ask(call.method, call.unfiltered or call.target))


def ask_with_consensus(call: Call[T]) -> T:
    """
    Sends a request that needs consensus, and returns the response. Raises the same errors as `ask`.

    The daemon waits up to `call.wait_s` for the decision. If the decision stalls on a dead member in the
    meantime, the reason is printed on standard error.
    """
    responded = threading.Event()
    threading.Thread(target=_report_stalls, args=(client(), call.waits_s, responded), daemon=True).start()
    try:
        return ask(call)
    finally:
        responded.set()


def _report_stalls(daemon: Transport, timeout_s: float, responded: threading.Event) -> None:
    """Prints each new reason why decisions are stalled, until `responded` is set."""
    from weaveipam.client.api import DECISIONS  # noqa: PLC0415 - slow to import

    will_continue = f"the command will continue automatically if the response arrives within {timeout_s:g} s"
    reported: set[str] = set()
    while not responded.wait(STALLED_POLL_S):
        with suppress(DaemonError):  # the main request reports connection errors
            why = DECISIONS.read(daemon.ask(DECISIONS.method, DECISIONS.target))["stalled"]
            if why and why not in reported and not responded.is_set():
                note(why)
                if not reported:
                    note(will_continue)
                reported.add(why)


def load_or_fail(read: Callable[[], T]) -> T:
    """Calls `read` to load a configuration, and converts its errors to `WrongConfiguration`."""
    try:
        return read()
    except WeaveipamError as error:
        raise WrongConfiguration(*str(error).splitlines()) from None


def _flag(key: str) -> str | None:
    """Returns the value of a common option, which `flags` has stored in the click context."""
    value = click.get_current_context().meta.get(key)
    return value if isinstance(value, str) else None
