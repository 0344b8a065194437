"""Holds the controllers' tests to the rule that `check --all` reports exactly the lasting outages."""

from __future__ import annotations

import asyncio
import json

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from support.manager import ManagerRun
from weaveipam.controller.unserved import UNSERVED_S, UnservedReporter


async def check_later(run: ManagerRun, daemon: Daemon) -> list[dict[str, str]]:
    """The problems of `check --all`, once the current state has lasted long enough to be reported."""
    reporter = UnservedReporter(run.manager)
    await run.settle()
    await reporter.run()
    await run.advance(UNSERVED_S)
    await reporter.run()
    done = await asyncio.to_thread(forks.run, "--socket", daemon.socket, "check", "--all", "-o", "json")
    assert done.stdout, done.stderr
    problems: list[dict[str, str]] = json.loads(done.stdout)
    return problems
