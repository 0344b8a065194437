"""The choice of electors. A member is a letter, and its zone is the letter's group in a text like `ab cd`."""

from __future__ import annotations

from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.decisions.electors import elector_count, next_electors
from weaveipam.core.protocol.messages.voting import Candidacy
from weaveipam.core.rules import RULES


def peers(names: str) -> frozenset[Peer]:
    """A member for each letter."""
    return frozenset(Peer(name, 1) for name in names if name != " ")


def choose(current: str, members: str, *, leaving: str = "", away: str = "", control: str = "") -> str:
    """The next electors. If `members` has spaces, they separate zones."""
    zones = members.split()
    candidacies = {
        peer: Candidacy(zone if len(zones) > 1 else "", peer.name in control, peer.name in leaving)
        for zone in zones
        for peer in peers(zone)
    }
    chosen = next_electors(peers(current), peers(members) - peers(away), candidacies, unreachable=peers(away))
    return "".join(peer.name for peer in chosen)


def test_an_odd_number_of_electors_up_to_seven() -> None:
    """The number of electors is odd and at most seven, because an even number tolerates no more failures."""
    assert [1, 1, 3, 3, 5, 5, 7, 7] == [elector_count(count) for count in range(1, 9)]


@pytest.mark.parametrize(
    ("current", "members", "chosen"),
    [("c", "abc", "abc"), ("bc", "abcd", "abc"), ("abcdef", "abcdef", "abcdef"), ("b", "ab", "b")],
)
def test_electors_stay_and_others_come(current: str, members: str, chosen: str) -> None:
    """Current electors stay and others are added. No elector is dropped only to make the number odd."""
    assert chosen == choose(current, members)


@pytest.mark.parametrize(
    ("current", "members", "leaving", "chosen"),
    [
        ("abc", "abcd", "a", "bcd"),
        ("abc", "abc", "a", "abc"),  # the others can do without it, and with it without each other
        ("bc", "abc", "a", "abc"),
        ("abc", "abc", "ab", "c"),
        ("abcdefg", "abcdefg", "defg", "abc"),
        ("abcdefg", "abcdefghi", "abcdefg", "ahi"),
        ("c", "abc", "abc", "abc"),  # some must decide
    ],
)
def test_members_that_leave_are_no_electors(current: str, members: str, leaving: str, chosen: str) -> None:
    """Leaving members are not chosen as electors, so the set shrinks if too few others stay."""
    assert chosen == choose(current, members, leaving=leaving)


def test_a_member_that_leaves_is_no_elector_if_it_would_be_needed() -> None:
    """A leaving member is not kept as an elector, even though elector b is unreachable."""
    assert peers("ab") == set(next_electors(peers("abc"), peers("ac"), {}, retired=peers("c")))


def test_a_retired_member_counts_as_leaving() -> None:
    """A retired member is replaced even if its candidacy is unknown."""
    assert (Peer("c", 1),) == next_electors(peers("abc"), peers("abc"), {}, retired=peers("ab"))


@pytest.mark.parametrize(
    ("current", "members", "away", "chosen"),
    [
        ("abc", "abcd", "a", "bcd"),
        ("abc", "abc", "a", "abc"),  # no other member can take its place
        ("abcde", "abcdef", "de", "abcdf"),
        ("abc", "abcde", "a", "bcd"),  # four members that answer need only three electors
        ("abc", "abcdef", "a", "bcdef"),
        ("abcde", "abcde", "c", "abcde"),
        ("abcd", "abcd", "c", "abd"),  # with c, the loss of a would leave no quorum
        ("abcde", "abcde", "bc", "ade"),
        ("abcdefg", "abcdefg", "abc", "adefg"),
    ],
)
def test_electors_that_are_away_are_chosen_last(current: str, members: str, away: str, chosen: str) -> None:
    """Unreachable electors stay only if the live members tolerate as many failures with them as without."""
    assert chosen == choose(current, members, away=away)


def test_a_silent_elector_goes_if_the_others_would_be_no_majority() -> None:
    """An unresponsive elector is dropped if a majority of the next electors could not accept otherwise."""
    leaving = {Peer(name, 1): Candidacy(leaving=True) for name in "cde"}

    assert (Peer("b", 1),) == next_electors(peers("abcde"), peers("bcde"), leaving)


@pytest.mark.parametrize(
    ("current", "members", "chosen"),
    [
        ("abcdefg", "abcd efg hij", "abcefhi"),
        ("abcdefg", "abcdefgh i j", "aij"),  # fewer, so that the large zone may fail
        ("abcdefg", "abcd efgh", "abcdefg"),  # no choice survives the loss of either zone
        ("bcdfgij", "abcd efg hij", "bcdfgij"),  # good enough
    ],
)
def test_no_zone_has_a_majority(current: str, members: str, chosen: str) -> None:
    """Electors are spread so that no zone has a majority, but they change only if that helps."""
    assert chosen == choose(current, members)


def test_control_planes_and_old_members_come_first_in_a_zone() -> None:
    """Within a zone, control plane nodes and old members come first, as autoscalers rarely delete them."""
    members = [Peer("a", 9), Peer("b", 3), Peer("c", 5), Peer("d", 1), Peer("e", 1), Peer("f", 7)]
    zones = dict(zip(members, "xxxyzx", strict=True))
    plain = {member: Candidacy(zone) for member, zone in zones.items()}
    control = plain | {members[0]: Candidacy("x", control_plane=True)}

    chosen = [next_electors(peers("d"), frozenset(members), known) for known in (plain, control)]

    assert ["bde", "ade"] == ["".join(peer.name for peer in electors) for electors in chosen]


@pytest.mark.parametrize("racks", ["abcd efg hij", "abc defg hij", "abc def ghij", "abcdefg hijklmn opqrstu"])
def test_without_zones_electors_are_spread_over_the_names(racks: str) -> None:
    """Without zones, electors are spread over the sorted names, because nodes are often named by rack."""
    chosen = peers(choose("abcdefg", racks.replace(" ", "")))

    assert all(RULES.electors_suffice(peers(rack), chosen) for rack in racks.split())


@pytest.mark.parametrize("seed", range(40))
def test_a_choice_is_final(seed: int) -> None:
    """The choice of electors is stable, so that the first elector does not keep proposing decisions."""
    rng = Random(seed)
    members = [Peer(f"n{number}", rng.randrange(9)) for number in range(rng.randint(1, 30))]
    zones = rng.choice([[""], ["x"], ["x", "y"], ["x", "y", "z"], ["", "x", "x", "x", "y", "z"]])
    known = {peer: Candidacy(rng.choice(zones), rng.random() < 0.2, rng.random() < 0.2) for peer in members}
    current = frozenset(rng.sample(members, rng.randint(1, min(7, len(members)))))

    chosen = next_electors(current, frozenset(members), known)

    assert chosen == next_electors(frozenset(chosen), frozenset(members), known)


def test_a_cordoned_member_replaces_an_unreachable_elector() -> None:
    """A cordoned member replaces an unreachable elector, or the loss of a or b would leave no quorum."""
    cordoned = {Peer("c", 1): Candidacy(leaving=True, may_stay=True)}

    assert set(next_electors(peers("abe"), peers("abc"), cordoned, unreachable=peers("e"))) == peers("abc")
