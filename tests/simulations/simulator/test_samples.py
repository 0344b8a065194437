"""Samples and charts of what daemons show."""

from __future__ import annotations

from dataclasses import replace

from ring.address import Family
from ring.ring import Peer, Run, Token
from simulations.simulator.facts import View
from simulations.simulator.outcome import BAND_CELLS, Mark, Sample
from simulations.simulator.pools import hulls_of
from simulations.simulator.samples import NOBODY, Samples
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
POOL = parse_pool({"name": "default", "ranges": ["10.32.0.0/26"]})
HULL = hulls_of([POOL])[RING]
FIRST, LAST = HULL.start, HULL.stop - 1
ONE, TWO = Peer("n1", 1), Peer("n2", 2)
WHOLE = Run(FIRST, LAST + 1, Token(0, 0), ONE, ONE)
LOWER = WHOLE.clipped(FIRST, FIRST + 32)
UPPER = Run(FIRST + 32, LAST + 1, Token(0, 1), TWO, ONE)


def view(*runs: Run) -> View:
    """The view of a serving daemon with this ring."""
    return View(
        identity=ONE,
        serving=True,
        rings={RING: runs},
        free={"default": 40, "other": 2},
        used={"default": 20},
        size=62,
        unreachable=0,
        keys=frozenset(),
        alive=frozenset({"n1"}),
        outgoing=0,
        conflicts=(),
    )


def taken(samples: Samples, at: float, **shown: View | None) -> Sample:
    """A sample of these views. The chart includes all their rings."""
    drawn = [sample.rings for sample in shown.values() if sample is not None]
    samples.take(at, shown, drawn, {"n1": 7}, given=3, refused=1)
    return samples.chart(shown, (), ()).samples[-1]


def test_gaps_between_pools_are_no_cells() -> None:
    """Pools that are far apart fill the band without gaps, in proportion to their size."""
    ring = RingId("default", Family.V6)
    pools = [
        parse_pool({"name": name, "ranges": [text]})
        for name, text in (("a", "fd00::/112"), ("b", "100::/112"))
    ]
    runs = tuple(
        Run(part.range.start, part.range.stop, Token(0, 0), owner, owner)
        for owner, pool in ((ONE, pools[1]), (TWO, pools[0]))
        for part in pool.ranges
    )
    samples = Samples(pools)

    cells = taken(samples, 1.0, n1=replace(view(), rings={ring: runs})).bands["default/v6"]

    assert cells == (0,) * (BAND_CELLS // 2) + (1,) * (BAND_CELLS // 2)
    assert samples.chart([], (), ()).rings == {"default/v6": "100:: 100::ffff fd00:: fd00::ffff"}


def test_a_band_shows_the_latest_statement() -> None:
    """If rings differ, the run with the higher token counts. Addresses without a run have no owner."""
    samples = Samples([POOL])
    cells = taken(samples, 1.0, n1=view(LOWER, UPPER), n2=view(WHOLE)).bands["default/v4"]
    some = taken(samples, 2.0, n1=view(UPPER)).bands["default/v4"]
    empty = taken(samples, 3.0, n1=None).bands["default/v4"]

    assert samples.chart([], (), ()).owners == ("n1", "n2")
    assert cells == (0,) * (BAND_CELLS // 2) + (1,) * (BAND_CELLS // 2)
    assert some == (NOBODY,) * (BAND_CELLS // 2) + (1,) * (BAND_CELLS // 2)
    assert empty == (NOBODY,) * BAND_CELLS


def test_lives_of_one_name_are_told_apart() -> None:
    """A second identity with addresses is called `NAME'2`. Owners are numbered in order of appearance."""
    samples = Samples([POOL])
    taken(samples, 1.0, n1=view(WHOLE))
    taken(samples, 2.0, n1=view(LOWER._replace(owner=Peer("n1", 9)), UPPER))

    assert samples.chart(["n1"], (), ()).owners == ("n1", "n1'2", "n2")


def test_a_sample_adds_up_what_daemons_show() -> None:
    """Addresses of all pools are added. Daemons that do not serve have no opinion about the ring."""
    samples = Samples([POOL])
    idle = replace(view(), serving=False)
    one = taken(samples, 5.0, n1=view(LOWER, UPPER), n2=view(WHOLE), n3=view(WHOLE), n4=idle, n5=None)

    assert (one.at, one.given, one.refused) == (5.0, 3, 1)
    assert one.running == (True, True, True, False, False)
    assert one.free == (42, 42, 42, 42, 0)
    assert one.used == (20, 20, 20, 20, 0)
    assert one.sent_bytes == (7, 0, 0, 0, 0)
    assert (one.opinions, one.runs) == (2, 2)


def test_who_came_later_has_a_place_in_every_sample() -> None:
    """
    All samples have an entry for each machine.

    Before it joins, it counts as down and without addresses.
    """
    samples = Samples([POOL])
    taken(samples, 1.0, n1=view(WHOLE))
    taken(samples, 2.0, n1=view(WHOLE), n2=view(WHOLE))
    mark = Mark("join", 1.5, None, ("n2",), "n2 joins")
    chart = samples.chart(["n1", "n2"], [mark], [0.5])

    assert [(sample.running, sample.free) for sample in chart.samples] == [
        ((True, False), (42, 0)),
        ((True, True), (42, 42)),
    ]
    assert chart.rings == {"default/v4": "10.32.0.0 10.32.0.63"}
    assert (chart.machines, chart.marks, chart.convergences) == (("n1", "n2"), (mark,), (0.5,))


def test_the_size_of_rings_is_noted() -> None:
    """The highest number of runs and the number in the settled cluster are stored separately."""
    samples = Samples([POOL])
    assert (samples.runs_max, samples.runs_final) == (0, 0)
    taken(samples, 1.0, n1=view(LOWER, UPPER))
    samples.settle([view(WHOLE), replace(view(LOWER, UPPER), serving=False)])
    taken(samples, 2.0, n1=view(LOWER, UPPER))

    assert (samples.runs_max, samples.runs_final) == (2, 1)
