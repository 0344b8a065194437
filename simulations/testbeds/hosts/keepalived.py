"""Runs keepalived with its default timings on a daemon's host, as a baseline for failover benchmarks."""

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
    """The keepalived processes on one host. Closing this object kills them."""

    def __init__(self, daemon: Daemon, addresses: Sequence[str], *, is_first: bool) -> None:
        """Configures one VRRP instance per address, with a higher priority if `is_first` is true."""
        self._daemon = daemon
        self._text = "".join(
            _INSTANCE.format(number=number, device=UPLINK, priority=150 if is_first else 100, address=address)
            for number, address in enumerate(addresses, 1)
        )
        self._process: Process | None = None

    def start(self) -> None:
        """Starts keepalived without waiting for it to become ready."""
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
        """Signals all of keepalived's processes. For SIGTERM and SIGKILL, waits until keepalived exits."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)
            if number in {signal.SIGTERM, signal.SIGKILL}:
                self._process.wait()
                self._process = None

    def close(self) -> None:
        """Kills keepalived. Safe to call more than once."""
        self.send(signal.SIGKILL)
