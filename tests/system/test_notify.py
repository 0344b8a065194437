"""Messages to systemd, received by a real datagram socket."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.patience import PATIENCE_S
from weaveipam.daemon.liveness import feed_watchdog
from weaveipam.system.notify import Notifier


@pytest.fixture(params=["path", "abstract"])
def listening(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[socket.socket, str]]:
    """A socket in place of systemd's, and its name for the environment."""
    name = str(tmp_path / "notify") if request.param == "path" else f"@weaveipam-test-{tmp_path.name}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind("\0" + name[1:] if name.startswith("@") else name)
        sock.settimeout(PATIENCE_S)
        yield sock, name


def test_each_notification_is_one_line(listening: tuple[socket.socket, str]) -> None:
    """Readiness, status and stopping have the format of sd_notify(3). A status is one line."""
    sock, name = listening
    notifier = Notifier({"NOTIFY_SOCKET": name})

    notifier.ready("not alone")
    notifier.status("3 members,\n READY=1 nothing pending")
    notifier.stopping()

    told = [b"STATUS=not alone", b"READY=1", b"STATUS=3 members, READY=1 nothing pending", b"STOPPING=1"]
    assert told == [sock.recv(1000) for _ in told]


@pytest.mark.parametrize("pid", [{}, {"WATCHDOG_PID": str(os.getpid())}])
async def test_the_watchdog_is_fed_by_the_loop(
    listening: tuple[socket.socket, str], pid: dict[str, str]
) -> None:
    """The event loop sends several messages in each watchdog interval, until it is cancelled."""
    sock, name = listening
    sock.setblocking(False)
    notifier = Notifier({"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "30000", **pid})
    loop = asyncio.get_running_loop()

    feeding = asyncio.ensure_future(feed_watchdog(notifier))
    begun = loop.time()
    async with asyncio.timeout(PATIENCE_S):
        signs = [await loop.sock_recv(sock, 100) for _ in range(4)]

    assert [b"WATCHDOG=1"] * 4 == signs
    assert loop.time() - begun >= 0.025
    feeding.cancel()
    with pytest.raises(asyncio.CancelledError):
        await feeding


@pytest.mark.parametrize(
    "environ",
    [
        {},
        {"WATCHDOG_USEC": "0"},
        {"WATCHDOG_USEC": "soon"},
        {"WATCHDOG_USEC": "30000", "WATCHDOG_PID": "1"},
    ],
)
async def test_without_a_watchdog_there_is_nothing_to_feed(environ: dict[str, str]) -> None:
    """Without a valid watchdog interval for this process, the task ends at once."""
    notifier = Notifier(environ)

    await asyncio.wait_for(feed_watchdog(notifier), PATIENCE_S)

    assert notifier.watchdog_s is None


@pytest.mark.parametrize("address", ["", "/nonexistent/notify", "@nobody-listens-here", "x" * 500])
def test_nobody_listening_is_no_error(address: str) -> None:
    """A daemon without a supervisor continues. This also holds if the supervisor has exited."""
    Notifier({"NOTIFY_SOCKET": address}).ready("")


def test_a_supervisor_that_does_not_read_holds_nobody_up(listening: tuple[socket.socket, str]) -> None:
    """If the socket's buffer is full, messages are dropped."""
    sock, name = listening
    notifier = Notifier({"NOTIFY_SOCKET": name})

    for number in range(2000):
        notifier.status(str(number))

    assert sock.recv(100) == b"STATUS=0"
