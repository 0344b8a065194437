"""Cut links, and the quality of links."""

from __future__ import annotations

from math import inf

from simulations.simulator.world.links import Links, Quality, worst_of

BAD = Quality(delay_s=0.5, loss=0.1, bytes_per_s=1000.0, mtu_bytes=500)
SLOW = Quality(delay_s=2.0, jitter_s=0.0, bytes_per_s=5000.0)


def test_a_cut_has_a_direction() -> None:
    """After a cut from a to b, b still reaches a."""
    links = Links(Quality())

    links.cut(["a"], ["b"])

    assert not links.reaches("a", "b")
    assert links.reaches("b", "a")


def test_cuts_add_up_until_all_are_healed() -> None:
    """A new cut does not end earlier ones. `heal` ends all of them."""
    links = Links(Quality())
    pairs = [("a", "b"), ("a", "c"), ("d", "c")]

    for source, target in pairs:
        links.cut([source], [target])
    cut = [links.reaches(*pair) for pair in pairs]
    links.heal()

    assert cut == [False, False, False]
    assert all(links.reaches(*pair) for pair in pairs)


def test_a_split_is_as_small_as_its_groups() -> None:
    """Repeated cuts between the same groups use no more memory."""
    links = Links(Quality())
    left = [f"l{number}" for number in range(500)]
    right = [f"r{number}" for number in range(500)]

    for _ in range(10):
        links.cut(left, right)
        links.cut(right, left)

    assert sum(len(groups) for groups in links._cuts.values()) == 1000
    assert not links.reaches("l7", "r499")
    assert not links.reaches("r499", "l7")
    assert links.reaches("l7", "l8")


def test_a_machine_always_reaches_itself() -> None:
    """A cut never separates the processes of one machine."""
    links = Links(Quality())

    links.cut(["a", "b"], ["a", "b"])

    assert links.reaches("a", "a")
    assert not links.reaches("a", "b")


def test_the_worse_wins_in_every_respect() -> None:
    """If two qualities apply to a link, the worse value of each property counts."""
    assert worst_of(BAD, SLOW) == worst_of(SLOW, BAD)
    assert worst_of(BAD, SLOW) == Quality(delay_s=2.0, loss=0.1, bytes_per_s=1000.0, mtu_bytes=500)


def test_impaired_machines_make_their_links_worse() -> None:
    """All links of an impaired machine get worse, until the impairment ends. Other links do not change."""
    links = Links(Quality(jitter_s=0.0))
    links.impair(["slow"], SLOW)
    links.impair(["bad"], BAD)

    assert links.between("a", "b") == Quality(jitter_s=0.0)
    assert links.between("a", "slow") == links.between("slow", "b") == SLOW
    assert links.between("bad", "slow") == links.between("slow", "bad") == worst_of(BAD, SLOW)

    links.impair(["slow"], None)

    assert links.between("a", "slow") == Quality(jitter_s=0.0)
    assert links.between("bad", "slow").delay_s == 0.5


def test_the_quality_of_all_may_change_at_any_time() -> None:
    """A new general quality also applies to impaired links."""
    links = Links(Quality())
    links.impair(["slow"], SLOW)
    before = links.between("a", "slow")

    links.quality = Quality(loss=0.5)

    assert (before.loss, before.bytes_per_s) == (0.0, 5000.0)
    assert links.between("a", "slow").loss == 0.5
    assert links.between("a", "b") == Quality(loss=0.5)
    assert links.between("a", "b").bytes_per_s == inf
