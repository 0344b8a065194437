"""`weaveipam peer remove` with a server that returns fixed responses."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import UnixStreamServer
from typing import Any

import pytest
from click.testing import CliRunner, Result

from weaveipam.cli.program import program

C1 = {"name": "c", "incarnation": "0000000000000001"}
C2 = {"name": "c", "incarnation": "0000000000000002"}


def view(**fields: object) -> dict[str, Any]:
    """The progress of a removal that waits for b, with some fields changed."""
    waits = {"decisions": 0, "busy": True, "fenced": [C1], "awaited": ["b"], "agreed": False, "detail": ""}
    return {**waits, "electors": [], "removed": [], **fields}


DONE = view(decisions=1, busy=False, fenced=[], awaited=[], removed=[C1])


class Daemon(UnixStreamServer):
    """Returns one view after the other, and then the last one again. Records the requests."""

    def __init__(self, path: Path, views: list[dict[str, Any]]) -> None:
        super().__init__(str(path), _Answer)
        self.path = path
        self.views = views
        self.members: list[dict[str, Any]] = []
        self.asked: list[tuple[str, object]] = []


class _Answer(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        daemon = self.server
        assert isinstance(daemon, Daemon)
        if self.path.startswith("/v1/cluster/allocations?"):
            self._say({"allocations": [], "unanswered": []})
            return
        assert "/v1/members" == self.path
        self._say(daemon.members)

    def do_POST(self) -> None:
        daemon = self.server
        assert isinstance(daemon, Daemon)
        body = self.rfile.read(int(self.headers["Content-Length"]))
        daemon.asked.append((self.path, json.loads(body)))
        said = daemon.views[0]
        daemon.views[:] = daemon.views[1:] or daemon.views
        self._say(said, said.get("status", 200))

    def _say(self, document: object, status: int = 200) -> None:
        answer = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def address_string(self) -> str:
        return "a client"

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Callable[..., Daemon]]:
    """Serves views on a socket."""
    daemons: list[tuple[Daemon, threading.Thread]] = []

    def serve(*views: dict[str, Any]) -> Daemon:
        served = Daemon(tmp_path / f"{len(daemons)}.sock", list(views))
        thread = threading.Thread(target=served.serve_forever, args=(0.01,))
        thread.start()
        daemons.append((served, thread))
        return served

    yield serve
    for served, thread in daemons:
        served.shutdown()
        thread.join()
        served.server_close()


def remove(daemon: Daemon, *arguments: str, typed: str = "") -> Result:
    """Runs the command with this input."""
    command = ["--socket", str(daemon.path), "peer", "remove", *arguments]
    return CliRunner().invoke(program, command, input=typed)


@pytest.mark.slow
def test_it_shows_the_progress_until_the_end(daemon: Callable[..., Daemon]) -> None:
    """
    The command shows the members that it waits for, each change once, and finally the removed identities.

    It repeats the request for the identity that is being removed, not for a later one.
    """
    it = daemon(view(), view(), view(agreed=True), DONE)
    ran = remove(it, "c")

    assert 0 == ran.exit_code
    assert [
        "weaveipam: waiting for b",
        "weaveipam: the removal is agreed; waiting for b",
    ] == ran.stderr.splitlines()
    assert ["NAME  INCARNATION", "c     0000000000000001"] == ran.stdout.splitlines()
    assert ["/v1/peers/c/remove", *["/v1/peers/c%230000000000000001/remove"] * 3] == [
        path for path, _ in it.asked
    ]


def test_a_timeout_names_what_is_missing(daemon: Callable[..., Daemon]) -> None:
    """On a timeout, the exit status is 1, and the message says that the removal continues."""
    it = daemon(view(detail="c is still running"))
    ran = remove(it, "c", "--timeout", "0")

    assert 1 == ran.exit_code
    assert "not removed yet: waiting for b; c is still running" in ran.stderr
    assert "the removal continues in the background" in ran.stderr
    assert "" == ran.stdout


NOT_KNOWN = {"type": "not-found", "status": 404, "detail": "there is no member c"}


@pytest.mark.slow
def test_it_repeats_the_request_while_the_daemon_restarts(daemon: Callable[..., Daemon]) -> None:
    """The request is retried while the daemon restarts, because it may not know the name immediately."""
    it = daemon(view(), NOT_KNOWN, DONE)
    ran = remove(it, "c")

    assert 0 == ran.exit_code
    news = "weaveipam: not-found: there is no member c; retrying"
    assert ["weaveipam: waiting for b", news] == ran.stderr.splitlines()


@pytest.mark.slow
def test_it_stops_repeating_at_its_timeout(daemon: Callable[..., Daemon]) -> None:
    """Retries end at the timeout, and the command fails with the daemon's last message."""
    it = daemon(view(), NOT_KNOWN)
    ran = remove(it, "c", "--timeout", "0.7")

    assert 1 == ran.exit_code
    assert ran.stderr.endswith("weaveipam: not-found: there is no member c\n")


def test_a_refusal_at_once_is_the_end(daemon: Callable[..., Daemon]) -> None:
    """If the first request is rejected or gets no response, it is not retried."""
    it = daemon(NOT_KNOWN)
    assert 1 == remove(it, "c").exit_code
    assert 1 == len(it.asked)
    it.path = it.path.with_name("none.sock")
    assert 3 == remove(it, "c").exit_code


def test_an_identity_that_was_removed_before_does_not_count(daemon: Callable[..., Daemon]) -> None:
    """If an earlier identity was already removed, the name means the current one, and the command waits."""
    it = daemon(view(fenced=[C2], removed=[C1]))

    assert 1 == remove(it, "c", "--timeout", "0").exit_code


def test_a_later_identity_that_runs_is_named(daemon: Callable[..., Daemon]) -> None:
    """The removal has succeeded, and the message has the command that removes the later identity too."""
    it = daemon(DONE)
    it.members = [{**C2, "state": "left"}, {**C1, "state": "alive"}, {**C2, "name": "b", "state": "alive"}]
    assert "" == remove(it, "c").stderr

    it.members = [{**C2, "state": "alive"}]
    ran = remove(it, "c")
    assert 0 == ran.exit_code
    assert "weaveipam peer remove c#0000000000000002\n" in ran.stderr


def test_a_later_identity_that_does_not_answer_is_awaited(daemon: Callable[..., Daemon]) -> None:
    """The removal is not complete while the daemon waits for a later identity that does not respond."""
    ran = remove(daemon({**DONE, "awaited": ["c"]}), "c", "--timeout", "0")

    assert (1, "") == (ran.exit_code, ran.stdout)
    assert "not removed yet: waiting for c" in ran.stderr


@pytest.mark.slow
def test_a_later_identity_that_has_stopped_is_a_failure(daemon: Callable[..., Daemon]) -> None:
    """If only the earlier identity was removed, the command fails and shows how to remove the later one."""
    it = daemon(view(), DONE)
    it.members = [{**C2, "state": "dead"}]
    ran = remove(it, "c", "--timeout", "1")

    assert 1 == ran.exit_code
    assert ran.stderr.endswith("weaveipam peer remove c#0000000000000002\n")


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"awaited": ["b#0000000000000001", "d"]}, "add it to the command"),
        ({"awaited": [], "agreed": True}, "the removal continues in the background"),
        (
            {"awaited": [], "detail": "c is still running"},
            "not removed yet: c is still running; repeat the command to continue",
        ),
        ({"awaited": ["c"], "fenced": []}, "waiting for c; repeat the command to continue"),
        ({"awaited": ["c"], "needs_survivors": True}, "with all remaining daemons in --survivors"),
    ],
)
def test_a_timeout_says_what_to_do(
    daemon: Callable[..., Daemon], fields: dict[str, object], advice: str
) -> None:
    """A timeout advises listing the daemons that cannot respond. A removal that has started continues."""
    assert advice in remove(daemon(view(**fields)), "c", "--timeout", "0").stderr


def test_an_empty_name_is_wrong_usage(daemon: Callable[..., Daemon]) -> None:
    """An empty name is a usage error that removes nothing, and the message mentions script variables."""
    it = daemon(DONE)
    ran = remove(it, "c", "")

    assert (2, "a NAME is empty" in ran.stderr, []) == (ran.exit_code, True, it.asked)


def test_several_are_removed_at_once(daemon: Callable[..., Daemon]) -> None:
    """One request has all names and the survivors, and all of them must be removed."""
    it = daemon(DONE)
    ran = remove(it, "c", "d", "--survivors", "a,b", "--timeout", "0")

    assert 1 == ran.exit_code
    assert [("/v1/peers/c/remove", {"also": ["d"], "force": False, "survivors": ["a", "b"]})] == it.asked


def test_force_shows_the_risk_and_needs_the_names_again(daemon: Callable[..., Daemon]) -> None:
    """`--force` shows the risk, and sends no request unless the user types the same names again."""
    it = daemon(DONE)
    ran = remove(it, "c", "--force", typed="d\n")
    assert 1 == ran.exit_code
    assert "may allocate\nduplicate IPs" in ran.stderr
    assert "nothing was done" in ran.stderr
    assert [] == it.asked

    ran = remove(it, "c", "--force", typed="c\n")
    assert 0 == ran.exit_code
    assert [("/v1/peers/c/remove", {"also": [], "force": True})] == it.asked


def test_force_without_input_does_nothing(daemon: Callable[..., Daemon]) -> None:
    """`--force` is rejected if there is no input for the confirmation, as in a script."""
    it = daemon(DONE)

    assert 1 == remove(it, "c", "--force").exit_code
    assert [] == it.asked


def test_names_of_any_letters_are_quoted(daemon: Callable[..., Daemon]) -> None:
    """A name is quoted so that it stays one path segment, whatever characters it contains."""
    it = daemon(view())
    remove(it, "rack 1/c", "--timeout", "0")

    assert "/v1/peers/rack%201%2Fc/remove" == it.asked[0][0]


def test_an_awaited_later_identity_needs_the_command_again(daemon: Callable[..., Daemon]) -> None:
    """
    If the removal waits for a later identity, the message advises repeating the command.

    The first response was about the earlier identity, because the later one seemed to be running.
    """
    ran = remove(daemon(view(awaited=["c"])), "c", "--timeout", "0")

    assert "If its host is down, repeat the command" in ran.stderr
