"""A controller with a daemon of its own."""

from __future__ import annotations

from pathlib import Path

from weaveipam.client.blocking import Client
from weaveipam.controller.log import Log
from weaveipam.controller.own_daemon import until_useless
from weaveipam.core.protocol.effects import Report


async def test_another_one_leads_if_the_daemon_does_not_answer(tmp_path: Path) -> None:
    """The log says why."""
    said: list[Report] = []
    await until_useless(Client(str(tmp_path / "api.sock")), Log(said.append), resign_s=0.1)

    assert ["daemon-failed"] == [report.event for report in said]
