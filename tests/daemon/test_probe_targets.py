"""The members to which a node sends probes."""

from __future__ import annotations

import pytest

from ring.ring import Peer
from weaveipam.core.protocol.requests.network import NodeNetwork
from weaveipam.core.protocol.requests.remote import (
    MemberReport,
    MemberResponse,
    MemberResponses,
    SilentMember,
)
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.probe_targets import TARGETS_MAX, choose_targets, targets_of


def chosen_by(me: str, names: list[str], dead: str = "") -> set[str]:
    """The targets of one member."""
    states = {name: MemberState.DEAD if name == dead else MemberState.ALIVE for name in names}
    members = [MemberView(Peer(name, 1), Endpoint(name, 1), states[name], 0, 0, name == me) for name in names]
    return set(choose_targets(members)) - {me}


@pytest.mark.parametrize("count", [1, 2, 7, 8, 9, 10, 50])
def test_each_node_tries_a_few_others_and_is_tried_by_them(count: int) -> None:
    """Each node probes a few others and is probed by them. In a small cluster, it probes all of them."""
    names = [f"n{number:03}" for number in range(count)]
    targets = {name: chosen_by(name, names) for name in names}

    assert {len(some) for some in targets.values()} == {min(count - 1, TARGETS_MAX)}
    assert all(name in targets[other] for name in names for other in targets[name])


def test_a_node_that_is_off_is_not_tried() -> None:
    """A node that is down is not probed, so it delays nothing."""
    assert {"c"} == chosen_by("a", ["a", "b", "c"], dead="b")


def test_members_without_addresses_are_skipped_with_the_reason() -> None:
    """Members without addresses are skipped with a reason, or they would look like a broken network."""
    ready = NodeNetwork(routes=True, addresses=("10.32.0.1",))
    networks = {"me": ready, "new": ready, "old": None, "plain": NodeNetwork()}
    answers = tuple(
        MemberResponse(Peer(name, 1), MemberReport("1", "ready", "", (), network=network))
        for name, network in networks.items()
    )
    silent = (SilentMember(Peer("off", 1), MemberState.ALIVE, 1),)

    assert [
        ("new", ["10.32.0.1"], ""),
        ("old", [], "old runs an earlier release"),
        ("plain", [], "weaveipam routes does not run on plain"),
        ("off", [], "off is not responding"),
    ] == [tuple(target.values()) for target in targets_of(MemberResponses(answers, silent), "me")]
