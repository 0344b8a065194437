"""The base class for objects that must be closed."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.closable import Closable


class Door(Closable):
    """A door that is open until it is closed."""

    is_open = True

    def close(self) -> None:
        """Close the door."""
        self.is_open = False


def test_a_with_closes() -> None:
    """The object is open inside the `with`, and closed after it."""
    with Door() as door:
        assert door.is_open

    assert not door.is_open


def test_a_failure_closes_too() -> None:
    """An exception leaves the `with`, which still closes the object."""
    door = Door()
    with pytest.raises(KeyError), door:
        raise KeyError("lost")

    assert not door.is_open
