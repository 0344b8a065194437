"""Real nodes choose their electors so that no zone outage or announced scale-down blocks decisions."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.decisions.candidacies import ZONE_LABEL
from weaveipam.core.protocol.messages.voting import AdmissionRequest, Candidacy
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    GetDecisionProgress,
    RemovePeers,
    ReplaceElectors,
)
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.requests.settings import SetCordoned, SetNodeLabels

pytestmark = pytest.mark.slow


def formed(names: str) -> Cluster:
    """A cluster with a member for each letter."""
    it = Cluster()
    it.form(names, pool("p", "10.0.0.0/22"))
    it.run(8)
    return it


def progress(it: Cluster, at: str) -> DecisionProgress:
    """What a daemon shows of decisions."""
    answer: DecisionProgress = it.answer(at, GetDecisionProgress())
    return answer


def electors(it: Cluster, at: str) -> str:
    """The names of the electors."""
    return "".join(peer.name for peer in progress(it, at).electors)


def switch_off(it: Cluster, names: Iterable[str]) -> None:
    """Powers off some hosts simultaneously."""
    for name in names:
        it.lose_power(name)


def goes_on(it: Cluster, at: str) -> bool:
    """Whether a new daemon becomes ready, and creates a pool."""
    it.add("new", join=at)
    it.run(5)
    changed = it.answer("new", ChangePool("q", None, pool("q", "10.1.0.0/24"), wait_s=5.0))
    return it.status("new").ready and isinstance(changed, PoolChanged)


def set_zones(it: Cluster, zones: str) -> None:
    """Label the nodes. Spaces separate the zones."""
    for zone in zones.split():
        for name in zone:
            it.answer(name, SetNodeLabels(((ZONE_LABEL, zone),)))


@pytest.mark.parametrize(("names", "going"), [("abc", "ab"), ("abcdefg", "abcd"), ("abcdefghi", "abcdefgh")])
@pytest.mark.parametrize("way", ["cordon", "call"])
def test_an_announced_scale_down_needs_no_command(names: str, going: str, way: str) -> None:
    """A scale-down needs no manual removal if the nodes learn of it, or if one daemon is told once."""
    it = formed(names)
    for name in going if way == "cordon" else ():
        it.answer(name, SetCordoned(cordoned=True))
    if way == "call":
        it.answer(names[-1], ReplaceElectors(tuple(going)))
    it.run(1.5)
    decided = progress(it, names[-1]).number
    it.run(4)

    assert (names.removeprefix(going), decided) == (electors(it, names[-1]), progress(it, names[-1]).number)
    switch_off(it, going)
    assert goes_on(it, names[-1])


def test_a_scale_down_needs_no_command_if_the_first_elector_has_missed_an_admission() -> None:
    """A scale-down needs no command even if only the other electors have admitted the node that stays."""
    it = formed("abc")
    it.drop = lambda _name, send: send.target.host == "a" and AdmissionRequest in map(type, messages(send))
    it.add("d", join="b")
    it.run(3)
    for name in "abc":
        it.answer(name, SetCordoned(cordoned=True))

    it.run(6)

    assert "d" == electors(it, "d")


def test_nodes_that_stay_after_all_become_electors_again() -> None:
    """Nodes that stay become electors again when their cordon ends, or their replacement is not repeated."""
    it = formed("abc")
    it.answer("a", SetCordoned(cordoned=True))
    it.answer("c", ReplaceElectors(("b",)))
    it.run(3)
    assert "c" == electors(it, "c")

    it.answer("a", SetCordoned(cordoned=False))
    it.run(15)

    assert "abc" == electors(it, "c")


def test_a_cordon_that_ends_during_a_restart_is_forgotten() -> None:
    """A daemon that restarts without its cordon becomes an elector again, even if its report is lost."""
    it = formed("abc")
    for name in "ab":
        it.answer(name, SetCordoned(cordoned=True))
    it.run(3)
    assert "c" == electors(it, "c")

    it.lose(Candidacy)
    for name in "ab":
        it.crash(name)
        it.start(name)
    it.run(0.2)
    it.lose()
    it.run(15)

    assert "abc" == electors(it, "c")


def test_a_cordon_of_one_of_three_nodes_makes_no_other_one_needed() -> None:
    """Cordoning one of three nodes makes no other node indispensable, since a cordon can last for weeks."""
    it = formed("abc")
    it.answer("c", SetCordoned(cordoned=True))
    it.run(10)

    switch_off(it, "a")

    assert goes_on(it, "b")


@pytest.mark.parametrize("names", ["abc", "abcde", "abcdefghi"])
def test_a_cordon_of_all_but_one_node_leaves_three_electors(names: str) -> None:
    """
    Cordoning all but one node, as in a node pool upgrade, leaves three electors.

    The choice is stable, and the only uncordoned node may fail.
    """
    it = formed(names)
    for name in names[:-1]:
        it.answer(name, SetCordoned(cordoned=True, may_stay=True))
    it.run(5)
    decided = progress(it, "a").number
    it.run(15)
    assert (3, decided) == (len(electors(it, "a")), progress(it, "a").number)
    assert names[-1] in electors(it, "a")

    switch_off(it, names[-1])

    assert goes_on(it, "a")


def test_cordoned_electors_resign_when_their_end_is_announced() -> None:
    """Cordoned electors resign when an autoscaler taints their nodes before it deletes them."""
    it = formed("abc")
    for may_stay in (True, False):
        for name in "ab":
            it.answer(name, SetCordoned(cordoned=True, may_stay=may_stay))
        it.run(3)

    assert "c" == electors(it, "c")


@pytest.mark.parametrize("names", [("b", "typo"), ("b",)])
def test_only_a_removal_that_begins_ends_the_wait_of_a_restarted_elector(names: tuple[str, ...]) -> None:
    """
    A restarted elector stops waiting for b only if a removal really begins.

    It waits because only b may know that its disk was restored.
    """
    it = formed("abc")
    switch_off(it, "b")
    settings = it.hosts["a"].settings
    it.hosts["a"].settings = replace(settings, allocation=replace(settings.allocation, sync_wait_s=600.0))
    it.start("a")
    it.run(15)

    it.ask("a", RemovePeers(names), wait_s=5)

    is_waiting = any(problem.kind == "not-voting" for problem in it.answer("a", GetCheck()).problems)
    is_removed = bool(it.answer("a", GetDecisionProgress(("b",))).removed)
    assert (is_waiting, is_removed) == ("typo" in names, "typo" not in names)


def test_a_lost_announcement_is_made_up_for() -> None:
    """A lost announcement is repeated with the ack to an elector's ping."""
    it = formed("abcd")
    it.lose(Candidacy)
    it.answer("b", SetCordoned(cordoned=True))
    it.run(1)
    it.lose()
    it.run(10)

    assert "acd" == electors(it, "a")


@pytest.mark.parametrize("zones", ["abcd efg hij", "adgj beh cfi", "abcdefgh i j"])
def test_any_zone_can_be_off(zones: str) -> None:
    """Decisions continue when the largest zone is powered off."""
    it = formed("abcdefghij")
    set_zones(it, zones)
    it.run(8)
    first, second, _ = zones.split()

    switch_off(it, first)

    assert goes_on(it, second[0])


def test_without_labels_a_third_of_the_names_can_be_off() -> None:
    """Without zone labels, a third of the names can be down, though the first seven began as electors."""
    it = formed("abcdefghij")

    switch_off(it, "abcd")

    assert goes_on(it, "e")


def test_a_restart_of_the_first_elector_decides_nothing() -> None:
    """A restarted first elector makes no decision, because it asks for the zones before it judges."""
    it = formed("abcdefghij")
    set_zones(it, "abcdefgh i j")
    it.run(8)
    before = progress(it, "j")

    it.start("a")
    set_zones(it, "abcdefgh i j")
    it.run(20)

    assert before.number == progress(it, "j").number


@pytest.mark.parametrize(
    ("lost", "survivors", "says", "awaited"),
    [
        ("abc", "d", "check e", ()),
        ("abc", "dex", "check x", ()),
        ("abce", "de", "only when all remaining daemons respond", ("e",)),
        ("abce", "d", "only when all remaining daemons respond", ("e",)),
    ],
)
def test_a_removal_with_wrong_survivors_changes_nothing(
    lost: str, survivors: str, says: str, awaited: tuple[str, ...]
) -> None:
    """After a removal with the wrong survivors, the nodes that were to be removed return unchanged."""
    it = formed("abcde")
    switch_off(it, lost)
    it.run(10)

    refused = it.answer("d", RemovePeers(tuple("abc"), survivors=tuple(survivors)))
    it.run(10)
    for name in lost:
        it.start(name)
    it.run(10)

    assert says in refused.detail
    assert (awaited, ()) == (refused.awaited, refused.fenced)
    assert all(it.status(name).ready and it.running(name).me.incarnation == 1 for name in "abcde")


def test_no_suggested_list_names_a_node_that_is_off() -> None:
    """The suggested survivors include no node that is down, even if the removal names only three of four."""
    it = formed("abcdef")
    switch_off(it, "abcd")
    it.run(10)

    assert it.answer("e", RemovePeers(tuple("abc"))).detail.endswith("this one knows e,f")


def test_members_become_electors_although_the_first_elector_has_missed_their_admission() -> None:
    """The other electors know the new members, and propose them when the first elector does not."""
    it = formed("abc")
    it.drop = lambda _name, send: (
        send.target.host == "a" and any(isinstance(message, AdmissionRequest) for message in messages(send))
    )
    for name in "de":
        it.add(name, join="b")

    it.run(40)

    assert electors(it, "a") == "abcde"
