"""A daemon that has left stays out of its cluster until `weaveipam join`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from support.cluster import Cluster
from weaveipam.core.node.former_member import WHY, FormerMember, former_identity
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.voting import AdmissionVote
from weaveipam.core.protocol.records import Left
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.membership import (
    GetDecisionProgress,
    GetLeaveProgress,
    Leave,
    LeaveProgress,
)
from weaveipam.core.protocol.requests.routing import GetRouting
from weaveipam.core.protocol.requests.settings import GetKeyring, Join, Keyring
from weaveipam.core.protocol.requests.status import Status
from weaveipam.core.protocol.values import MemberState


@pytest.fixture
def four(three: Cluster) -> Cluster:
    """Three members, and a fourth one that stays out after it has left."""
    three.add("d", join="a,b,c", stays_out=True)
    three.run(5)
    assert three.status("d").ready
    return three


def leave(world: Cluster, name: str) -> None:
    """Let a daemon leave, and wait until it has left."""
    assert isinstance(world.answer(name, Leave()), LeaveProgress)
    for _ in range(200):
        world.run(0.1)
        if isinstance(world.hosts[name].node, FormerMember):
            return
    pytest.fail(f"{world.answer(name, GetLeaveProgress())}")


@pytest.mark.slow
def test_a_restart_after_leaving_does_not_join(four: Cluster) -> None:
    """However often a supervisor restarts the daemon, the others see one member that has left."""
    leave(four, "d")
    for _ in range(3):
        four.run(5)
        four.start("d")
    four.run(5)

    assert MemberState.LEFT is four.states("a").get("d", MemberState.LEFT)
    assert "d" not in four.ended
    assert ("left", False) == (four.status("d").state, four.status("d").ready)
    assert "weaveipam join" in four.status("d").why_not_ready


@pytest.mark.slow
def test_later_decisions_do_not_wait_for_a_former_member(four: Cluster) -> None:
    """The other members automatically drop a former member from all rosters, so no decision waits for it."""
    leave(four, "d")
    four.start("d")
    four.run(10)
    view = four.answer("a", GetDecisionProgress())

    assert ((), False) == (view.awaited, view.busy)
    assert {"a", "b", "c"} >= {peer.name for peer in view.electors}


@pytest.mark.slow
def test_clients_of_a_former_member_get_the_command_that_helps(four: Cluster) -> None:
    """A former member rejects allocations with the command to join again, but releases succeed."""
    leave(four, "d")

    assert Refusal(Reason.NOT_READY, WHY) == four.answer("d", Allocate("k"))
    assert Released(()) == four.answer("d", Release(key="k"))
    assert Released(()) == four.answer("d", Collect("cni/", ()))
    assert () == four.answer("d", GetAllocations()).allocations
    routes = four.answer("d", GetRouting(("p",)))
    assert ((), (("p", WHY),), True) == (routes.members, routes.unrouted, routes.known)
    assert "left" == four.answer("d", Leave()).state
    assert isinstance(four.answer("d", GetKeyring()), Keyring)


@pytest.mark.slow
def test_it_joins_again_on_command(four: Cluster) -> None:
    """After `weaveipam join`, a former member is an ordinary member again, also across restarts."""
    leave(four, "d")
    four.run(10)
    answer = four.answer("d", Join())
    assert isinstance(answer, Status)
    assert "joining" == answer.state
    four.run(5)
    assert four.status("d").ready
    assert four.allocate("d", "k").client_addresses
    four.start("d")
    four.run(5)

    assert four.status("d").ready
    assert 4 == four.status("d").members_alive


@pytest.mark.slow
def test_a_member_may_be_asked_to_join(four: Cluster) -> None:
    """Asking a member to join returns its status, and changes nothing."""
    before = dict(four.hosts["d"].disk)

    assert four.status("d") == four.answer("d", Join())
    assert before == four.hosts["d"].disk


@pytest.mark.slow
def test_a_leaving_daemon_does_not_join(four: Cluster) -> None:
    """A leaving daemon that is asked to join continues to leave, and its status shows that."""
    four.answer("d", Leave())

    assert "leaving" == four.answer("d", Join()).state
    leave(four, "d")


@pytest.mark.slow
def test_without_a_supervisor_a_start_joins_again(four: Cluster) -> None:
    """Without a supervisor, a start joins the cluster again, because only an operator starts the daemon."""
    leave(four, "d")
    four.hosts["d"].settings = replace(four.hosts["d"].settings, stays_out=False)
    four.start("d")
    four.run(5)

    assert four.status("d").ready


@pytest.mark.slow
def test_a_store_of_an_earlier_release_that_joined_is_a_members(four: Cluster) -> None:
    """
    A store with which an earlier release has joined counts as a member's.

    That release does not know the record that keeps a daemon out of the cluster.
    """
    leave(four, "d")
    settings = four.hosts["d"].settings
    four.hosts["d"].settings = replace(settings, stays_out=False)
    four.lose(AdmissionVote)
    four.start("d")
    four.run(5)
    disk = four.hosts["d"].disk
    assert former_identity([codec.decode_record(data) for data in disk.values()])
    four.drop = lambda _name, _send: False
    four.run(5)
    four.hosts["d"].settings = settings
    four.start("d")
    four.run(5)

    assert any(isinstance(codec.decode_record(data), Left) for data in disk.values())
    assert four.status("d").ready
