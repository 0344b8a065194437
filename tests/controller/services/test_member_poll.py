"""How often the Service controller reads the member list."""

from __future__ import annotations

from contextlib import aclosing

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.daemon_clients import Counting, manager_for
from weaveipam.client.responses import Member
from weaveipam.controller.services.controller import MemberPoll


@pytest.mark.slow
async def test_a_long_member_list_is_reread_only_after_a_change(daemon: Daemon) -> None:
    """A small cluster's list is read at every poll, and a large one's when a member has joined or failed."""
    lists: list[list[Member]] = []
    reads = []
    async with aclosing(Counting(str(daemon.socket))) as client:
        manager = manager_for(client)
        poll = MemberPoll(manager, [lists.append])
        for manager.pools.members in ((50, 50), (5000, 5000), (4999, 5000)):
            for _ in range(3):
                await poll.read_if_due()
            reads.append(len(lists))

    assert reads == [3, 4, 5]
