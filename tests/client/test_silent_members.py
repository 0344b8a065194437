"""How members that have not responded are described."""

from typing import Any

from weaveipam.client.silent_members import advice_for, name_of

OLD: Any = {"name": "c", "incarnation": "01", "state": "dead"}
"""An entry with only the required fields."""


def test_an_earlier_identity_has_its_incarnation() -> None:
    """An earlier identity is shown with its incarnation, because its name alone denotes a running daemon."""
    assert ["c", "c", "c#01"] == [name_of(OLD | more) for more in ({}, {"earlier": False}, {"earlier": True})]


def test_the_advice_is_that_of_the_daemon() -> None:
    """
    The advice comes from the daemon, which has none for members that seem to be running.

    Without such advice, no command is suggested, because it could be wrong.
    """
    assert "start d" == advice_for([OLD | {"advice": ""}, OLD | {"advice": "start d"}])
    assert "remove" not in advice_for([OLD])
