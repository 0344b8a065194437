"""Virtual time jumps from one event to the next."""

from __future__ import annotations

from simulations.simulator.world.timeline import Timeline


def test_events_happen_in_the_order_of_their_times() -> None:
    """Events run in order of their times. At equal times, they run in the order they were scheduled."""
    timeline, happened = Timeline(), list[str]()
    for when, label in ((2.0, "c"), (1.0, "a"), (2.0, "d"), (1.0, "b")):
        timeline.at(when, happened.append, label)

    timeline.run(2.0)

    assert happened == ["a", "b", "c", "d"]
    assert timeline.events_count == 4


def test_time_is_that_of_the_event() -> None:
    """During an event, the time is that of the event. After `run`, it is the end of the run."""
    timeline, times = Timeline(), list[float]()
    timeline.after(1.5, lambda: times.append(timeline.now))

    timeline.run(4.0)

    assert times == [1.5]
    assert timeline.now == 4.0


def test_what_is_due_later_waits() -> None:
    """An event exactly at the end runs. A later one waits."""
    timeline, happened = Timeline(), list[str]()
    timeline.at(1.0, happened.append, "on time")
    timeline.at(1.0001, happened.append, "later")
    timeline.run(1.0)

    assert happened == ["on time"]
    timeline.run(2.0)
    assert happened == ["on time", "later"]


def test_what_is_planned_for_the_past_happens_now() -> None:
    """Time never goes back, even if an event or the end of a run is in the past."""
    timeline, times = Timeline(), list[float]()
    timeline.run(5.0)
    timeline.at(1.0, lambda: times.append(timeline.now))
    timeline.run(3.0)
    assert times == []

    timeline.run(5.0)

    assert times == [5.0]
    assert timeline.now == 5.0


def test_events_may_plan_events() -> None:
    """New events inside the time of the run are run too, even immediate ones."""
    timeline, happened = Timeline(), list[float]()

    def again(delay_s: float) -> None:
        happened.append(timeline.now)
        if len(happened) < 4:
            timeline.after(delay_s, again, delay_s)

    timeline.after(0.0, again, 0.0)
    timeline.after(1.0, again, 0.5)
    timeline.run(10.0)

    assert happened == [0.0, 0.0, 0.0, 0.0, 1.0]
