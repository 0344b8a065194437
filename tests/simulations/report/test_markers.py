"""The markers in the machines' lanes, and the table of all events."""

from __future__ import annotations

from collections.abc import Callable

from simulations.report.markers import (
    KINDS,
    LISTED_MAX,
    draw_icons,
    icon_definitions,
    icon_legend,
    render_event_table,
)
from simulations.report.scene import Scene
from simulations.simulator.outcome import Mark, Outcome


def test_each_kind_has_a_sign_that_exists(make_outcome: Callable[..., Outcome]) -> None:
    """Each marker that is used is defined. Unknown kinds share a default marker."""
    scene = Scene.of(make_outcome(), "r0")
    marks = [Mark(kind, 1.0, None, ("a",), "") for kind in ("crash", "power-cut", "never seen before")]
    drawn, kinds = draw_icons(marks, {"a": 10.0}, scene)
    assert kinds == ["crash", "power-cut", "other"]
    for kind in kinds:
        assert f'href="#sign-{kind}"' in drawn
        assert f'id="sign-{kind}"' in icon_definitions()
    assert icon_legend(kinds).count("<use") == len(kinds) < len(KINDS)


def test_signs_in_one_place_are_one_for_each_kind(make_outcome: Callable[..., Outcome]) -> None:
    """Many crashes at one point share one marker, which describes some of them. Other kinds get their own."""
    scene = Scene.of(make_outcome(), "r0")
    crashes = [Mark("crash", 1.0, None, ("a",), f"crash {number}") for number in range(1000)]
    drawn, _ = draw_icons([*crashes, Mark("disk", 1.0, None, ("a",), "lost")], {"a": 10.0}, scene)
    assert drawn.count("<use") == 2
    assert "crash 0" in drawn
    assert "and 994 more" in drawn
    assert drawn.count("translate(") == 1


def test_a_mark_that_names_nobody_is_in_every_lane(make_outcome: Callable[..., Outcome]) -> None:
    """A mark without a machine appears in every lane, and a mark for an unknown machine in none."""
    scene = Scene.of(make_outcome(), "r0")
    drawn, _ = draw_icons([Mark("power-cut", 1.0, None, (), "")], {"a": 10.0, "b": 20.0}, scene)
    assert drawn.count("<use") == 2
    assert draw_icons([Mark("crash", 1.0, None, ("z",), "")], {"a": 10.0}, scene) == ("", [])


def test_the_table_says_what_it_leaves_out() -> None:
    """Rows are sorted by time. The table says how many rows and machines are left out."""
    marks = [
        Mark("crash", float(LISTED_MAX + 5 - number), None, ("a",), "x") for number in range(LISTED_MAX + 5)
    ]
    marks.append(Mark("cut", 0.0, 2.0, tuple(f"n{number}" for number in range(20)), "many"))
    shown = render_event_table(marks)
    assert shown is not None
    assert shown.count("<tr>") == LISTED_MAX + 1
    assert "Later events omitted: 6" in shown
    assert "n7 and 12 more" in shown
    assert shown.index("many") < shown.index("1.00 s")
    assert render_event_table([]) is None
