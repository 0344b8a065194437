"""How long open connections are forwarded to the previous node after an address moves."""

from __future__ import annotations

from ipaddress import ip_address

from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.service_rules import FORWARDING_S, Handovers

ADDRESS, NODE = ip_address("192.0.2.200"), ip_address("192.0.2.1")
MOVED = Choice(ADDRESS, "a/web", "local", here=True, previous=NODE)


def test_it_begins_before_the_address_is_taken() -> None:
    """A handover begins before the address is taken, and its time counts from the last turn without it."""
    moves = Handovers()

    assert {ADDRESS: NODE} == moves.previous([MOVED], [], 0)
    assert {ADDRESS: NODE} == moves.previous([MOVED], [ADDRESS], FORWARDING_S - 1)
    assert {} == moves.previous([MOVED], [ADDRESS], FORWARDING_S)


def test_it_needs_a_move() -> None:
    """Nothing is forwarded for an address that the host had before, or whose previous node is lost."""
    assert {} == Handovers().previous([MOVED], [ADDRESS], 0)
    assert {} == Handovers().previous([MOVED._replace(previous=None)], [], 0)


def test_it_lasts_while_the_address_moves_again() -> None:
    """The forwarding continues after another node is elected, until this host has given up the address."""
    moves, leaving = Handovers(), MOVED._replace(here=False, previous=None)
    moves.previous([MOVED], [], 0)

    assert {ADDRESS: NODE} == moves.previous([leaving], [ADDRESS], 10)
    assert {} == moves.previous([leaving], [], 12)
    assert {} == Handovers().previous([leaving], [ADDRESS], 0)
