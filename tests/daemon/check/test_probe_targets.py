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
from weaveipam.daemon.check.probe_targets import PAUSE_MAX_S, Suspects, choose_targets, targets_of
from weaveipam.routing.check.partners import TARGETS_MAX


def chosen_by(me: str, names: list[str], dead: str = "") -> set[str]:
    """The targets of one member."""
    states = {name: MemberState.DEAD if name == dead else MemberState.ALIVE for name in names}
    members = [MemberView(Peer(name, 1), Endpoint(name, 1), states[name], 0, 0, name == me) for name in names]
    return set(choose_targets(members))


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
    networks = {"new": ready, "old": None, "plain": NodeNetwork()}
    answers = tuple(
        MemberResponse(Peer(name, 1), MemberReport("1", "ready", "", (), network=network))
        for name, network in networks.items()
    )
    silent = (SilentMember(Peer("off", 1), MemberState.ALIVE, 1),)

    assert [
        ("new", ["10.32.0.1"], ""),
        ("old", [], "old has not reported its network"),
        ("plain", [], "weaveipam routes does not run on plain"),
        ("off", [], "off is not responding", False),
    ] == [tuple(target.values()) for target in targets_of(MemberResponses(answers, silent))]


def test_only_members_that_have_been_alive_for_a_while_are_diagnosed() -> None:
    """Failing probes are expected for a member that is down, is going down, or has just booted."""
    states = {
        "booting": (MemberState.ALIVE, 5),
        "cut": (MemberState.ALIVE, 500),
        "going": (MemberState.SUSPECT, 500),
        "off": (MemberState.DEAD, 500),
    }
    suspects = Suspects()

    failing = [SilentMember(Peer(name, 1), *state) for name, state in states.items()]

    assert ("cut",) == suspects.take_due(failing, 0, has_losses=False)
    assert suspects.down == ("off",)


@pytest.mark.parametrize(("has_losses", "pause_s"), [(True, 30), (False, PAUSE_MAX_S)])
def test_a_diagnosis_that_finds_nothing_becomes_rare(*, has_losses: bool, pause_s: float) -> None:
    """A diagnosis is repeated rarely unless it finds losses, but immediately for another member."""
    suspects = Suspects()
    b, c = (SilentMember(Peer(name, 1), MemberState.ALIVE, 500) for name in "bc")

    times = [now for now in range(0, 3000, 10) if suspects.take_due([b], now, has_losses=has_losses)]

    assert (times[0], times[-1] - times[-2]) == (0, pause_s)
    assert ("b", "c") == suspects.take_due([b, c], 3000, has_losses=has_losses)
