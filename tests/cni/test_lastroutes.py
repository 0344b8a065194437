"""The last known routes of a host."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from cni.lastroutes import NAME, LastRoutes
from weaveipam.routing.state import State, StateFile, mark_removed

PODS = ("10.32.0.0/24", "fd00:32::/112")


def test_routes_are_known_until_they_are_removed(tmp_path: Path) -> None:
    """The last known routes stay while `routes` is unready or stopped, and across a daemon restart."""
    socket = tmp_path / "cni.sock"

    def known() -> tuple[str, ...]:
        LastRoutes(socket, tmp_path).refresh()
        return LastRoutes(socket, tmp_path).prefixes

    assert known() == ()
    with closing(StateFile(str(socket))) as routes:
        assert routes.lock()
        for prefixes in (("10.33.0.0/24",), PODS):
            routes.publish(State(ready=True, detail="", prefixes=prefixes))
            assert known() == prefixes
        routes.publish(State(ready=False, detail="the iptables rules are not set yet"))
        assert known() == PODS
    assert known() == PODS

    mark_removed(str(socket))
    assert known() == ()


@pytest.mark.parametrize("content", ["", "7", '["pods"]', "[null]"])
def test_a_damaged_file_is_ignored(tmp_path: Path, content: str) -> None:
    """A damaged file is ignored, so pods start as on a new node."""
    (tmp_path / NAME).write_text(content)
    assert LastRoutes(tmp_path / "cni.sock", tmp_path).prefixes == ()


def test_the_file_of_0_3_is_read(tmp_path: Path) -> None:
    """The file of 0.3.0, which has only the prefixes, can be read."""
    (tmp_path / NAME).write_text('["10.32.0.0/24"]')
    assert LastRoutes(tmp_path / "cni.sock", tmp_path).prefixes == ("10.32.0.0/24",)
