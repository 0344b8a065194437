"""Common options, errors, and requests to the daemon, for all commands."""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, TypeVar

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
from weaveipam.client.errors import DaemonError, RefusedError, UnreachableError
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:
    from weaveipam.client.sync_transport import Transport

C = TypeVar("C", bound=click.Command)
T = TypeVar("T")

EXIT_FAILED = 1
"""The request was refused, or failed."""
EXIT_USAGE = 2
EXIT_UNREACHABLE = 3
EXIT_PROBLEMS = 4
"""A check found problems."""

SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
"""Seconds in each unit of time."""
STALLED_POLL_S = 0.5
"""Seconds between two requests for the reason why a change is not decided yet."""


class Failure(click.ClickException):
    """Ends the program with one line on standard error for each sentence."""

    exit_code = EXIT_FAILED

    def __init__(self, *sentences: str) -> None:
        super().__init__("\n".join(" ".join(sentence.split()) for sentence in sentences))

    def show(self, file: IO[Any] | None = None) -> None:
        """Prints the message, each line after the program's name."""
        for line in self.message.splitlines():
            print(f"weaveipam: {line}", file=file or sys.stderr)


class WrongConfiguration(Failure):
    """The configuration has errors: one line for each."""

    exit_code = EXIT_USAGE


class Refused(Failure):
    """The daemon refused. `reason` and `detail` are the `type` and `detail` of its problem document."""

    def __init__(self, reason: str, detail: str, errors: Sequence[str] = ()) -> None:
        super().__init__(*(errors or [f"{reason}: {detail}"]))
        self.reason = reason
        self.detail = detail


class Unreachable(Failure):
    """No daemon answers."""

    exit_code = EXIT_UNREACHABLE


until_agreed = timeout_option(15.0, "Seconds to wait for consensus. On timeout, nothing is changed.")


def common(*examples: str, remote: bool = True) -> Callable[[C], C]:
    """
    Returns a decorator that adds the common options, such as `--socket` and `--output`, to a command.

    Users can write the options before or after the subcommand. The rightmost value counts.

    Args:
        examples: Command lines for the help.
        remote: Whether the command works for daemons on other hosts, with `--host`.
    """

    def complete(command: C) -> C:
        command.params += common_options(remote=remote)
        if examples:
            # The backspace keeps click from joining the lines.
            command.epilog = "\b\nExamples:\n" + "\n".join(f"  {example}" for example in examples)
        return command

    return complete


def duration(text: str) -> int:
    """
    Converts a time such as `90s`, `15m`, `1h`, `2d` or `90` to whole seconds, at least 1.

    Raises:
        click.BadParameter: this is not a time.
    """
    found = re.fullmatch(r"([0-9]{1,9})([smhd]?)", text)
    seconds = int(found[1]) * SECONDS[found[2]] if found else 0
    if seconds < 1:
        raise click.BadParameter(f"{text!r} is not a duration. Use a value such as 90s, 15m, 1h or 2d.")
    return seconds


def filled(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    """
    Returns the value of an option or argument. An empty one often comes from a variable that is not set.

    Raises:
        click.BadParameter: the value is empty.
    """
    if value == "":
        raise click.BadParameter("the value is empty")
    return value


def note(text: str) -> None:
    """Prints a message on standard error, after the program's name."""
    print(f"weaveipam: {text}", file=sys.stderr, flush=True)


@contextmanager
def failing_on(*errors: type[Exception]) -> Iterator[None]:
    """Converts these errors to a `Failure` with the same message."""
    try:
        yield
    except errors as error:
        raise Failure(str(error)) from None


def socket_flag() -> str | None:
    """The value of `--socket`."""
    return _flag(SOCKET)


def output_format() -> str:
    """The format for the answer: one of FORMATS, or `jsonpath=` and a template."""
    return format_flag() or FORMATS[0]


def format_flag() -> str | None:
    """The value of `--output`."""
    return _flag(FORMAT)


def client() -> Transport:
    """
    The client for the daemon that the options name.

    Raises:
        Failure: the file with the token or the authorities cannot be read.
    """
    # Imported here because it is slow, and help must be quick.
    from weaveipam.client.endpoint import Endpoint  # noqa: PLC0415 - see above
    from weaveipam.client.sync_transport import Transport  # noqa: PLC0415 - see above

    host, file = _flag(HOST), _flag(TOKEN_FILE)
    if host is None:
        return Transport(Endpoint.of(socket_flag(), os.environ))
    try:
        token = os.environ.get("WEAVEIPAM_TOKEN", "") if file is None else Path(file).read_text("ascii")
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else "the file does not contain a token"
        raise Failure(f"{file}: {why}") from None
    with failing_on(ValueError):
        return Transport(Endpoint.at(host, token.strip(), ca_file=_flag(CA_FILE)))


def require_daemon() -> None:
    """Raises Failure if `--bundle` takes the place of a running daemon."""
    if _flag(BUNDLE) is not None:
        raise Failure("this command needs a running daemon. Run it without --bundle")


def reads_bundle() -> bool:
    """Whether answers come from a support bundle instead of a running daemon."""
    return _flag(BUNDLE) is not None


def ask(method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
    """
    Sends a request to the daemon, and returns the decoded JSON of its answer.

    Args:
        method: The HTTP method.
        target: Path and query.
        body: Sent as JSON.
        waits_s: How long the daemon may wait before it answers, as the request says.

    Raises:
        Refused: the daemon refused the request.
        Unreachable: no daemon answers.
        Failure: `--bundle` names an archive without the answer.
    """
    bundle = _flag(BUNDLE)
    if bundle is not None:
        return _ask_bundle(bundle, method, target)
    with _failures():
        return client().ask(method, target, body, waits_s)


def ask_entries(target: str) -> Iterator[tuple[str, Any]]:
    """The entries of an answer of any length, each with the name of its list. Raises as `ask` does."""
    bundle = _flag(BUNDLE)
    if bundle is not None:
        lists = _ask_bundle(bundle, "GET", target)
        yield from ((name, entry) for name, entries in lists.items() for entry in entries)
        return
    with _failures():
        yield from client().entries(target)


@contextmanager
def _failures() -> Iterator[None]:
    """Converts errors of the client to messages for users."""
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


def _ask_bundle(file: str, method: str, target: str) -> Any:
    """The answer in a support bundle."""
    from weaveipam.client.bundle import BundleError, read_bundle  # noqa: PLC0415 - slow to import

    with failing_on(BundleError):
        return read_bundle(file).ask(method, target)


def ask_members(
    method: str, path: str, timeout_s: float, body: object = None, **parameters: str | None
) -> Any:
    """
    The daemon's answer to a request that waits for a decision. Raises as `ask` does.

    Says on standard error if the decision waits for a dead member.
    """
    from weaveipam.client.sync_transport import query_of  # noqa: PLC0415 - slow to import

    answered = threading.Event()
    threading.Thread(target=_report_stalls, args=(client(), timeout_s, answered), daemon=True).start()
    try:
        return ask(method, path + query_of(wait=f"{timeout_s:g}", **parameters), body, waits_s=timeout_s)
    finally:
        answered.set()


def _report_stalls(daemon: Transport, timeout_s: float, answered: threading.Event) -> None:
    """Prints each new reason for which changes wait, until the request is answered."""
    will_continue = f"the command will continue automatically if the response arrives within {timeout_s:g} s"
    told: set[str] = set()
    while not answered.wait(STALLED_POLL_S):
        with suppress(DaemonError):  # the request itself reports these
            why = daemon.ask("GET", "/v1/decisions")["stalled"]
            if why and why not in told and not answered.is_set():
                note(why)
                if not told:
                    note(will_continue)
                told.add(why)


def configured(read: Callable[[], T]) -> T:
    """Returns the configuration that `read` returns. Raises `WrongConfiguration` if it has errors."""
    try:
        return read()
    except WeaveipamError as error:
        raise WrongConfiguration(*str(error).splitlines()) from None


def _flag(key: str) -> str | None:
    value = click.get_current_context().meta.get(key)
    return value if isinstance(value, str) else None
