"""keepalived beside a daemon, with its default timings, to compare failovers."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import suppress

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.processes import Daemon, Process
from simulations.testbeds.hosts.segments import UPLINK

PROGRAM = "keepalived"
_INSTANCE = """
vrrp_instance address{number} {{
    interface {device}
    virtual_router_id {number}
    priority {priority}
    virtual_ipaddress {{
        {address}
    }}
}}
"""


class Keepalived(Closable):
    """The processes on one host; ended by `close`, or at the end of a `with`."""

    def __init__(self, daemon: Daemon, addresses: Sequence[str], *, is_first: bool) -> None:
        """Takes the daemon of the host, and whether the addresses prefer it; starts nothing yet."""
        self._daemon = daemon
        self._text = "".join(
            _INSTANCE.format(number=number, device=UPLINK, priority=150 if is_first else 100, address=address)
            for number, address in enumerate(addresses, 1)
        )
        self._process: Process | None = None

    def start(self) -> None:
        """Starts the processes, and returns at once."""
        folder = self._daemon.plan.directory
        folder.mkdir(parents=True, exist_ok=True)
        config, *pids = (folder / name for name in ("keepalived.conf", "keepalived.pid", "vrrp.pid"))
        config.write_text(self._text)
        for file in pids:
            file.unlink(missing_ok=True)
        files = [f"--use-file={config}", f"--pid={pids[0]}", f"--vrrp_pid={pids[1]}"]
        command = [PROGRAM, "--dont-fork", "--vrrp", "--log-console", "--no-syslog", *files]
        self._process = self._daemon.launch(command, folder / "keepalived.log")

    def send(self, number: signal.Signals) -> None:
        """Sends a signal to all its processes. After SIGTERM and SIGKILL, it waits for their end."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)
            if number in {signal.SIGTERM, signal.SIGKILL}:
                self._process.wait()
                self._process = None

    def close(self) -> None:
        """Kills the processes; may be called repeatedly."""
        self.send(signal.SIGKILL)
