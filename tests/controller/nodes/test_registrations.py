"""The records that new daemons write about their Nodes."""

from __future__ import annotations

from weaveipam.controller.nodes.registrations import Registrations, with_registered
from weaveipam.controller.nodes.removal import NodeInfo


def test_only_known_identities_are_bound() -> None:
    """A record never replaces a binding that the controller has made."""
    registered = {"a#01": "uid-new", "b#02": "uid-b", "c#03": "uid-c"}

    bound = with_registered({"a#01": "uid-a"}, registered, known={"a#01", "b#02"})

    assert {"a#01": "uid-a", "b#02": "uid-b"} == bound


def test_records_do_not_accumulate() -> None:
    """A record is deleted with its binding, or a grace period after its Node, as the Node watch may lag."""
    registrations, nodes = Registrations(grace_s=60), [NodeInfo("b", "uid-b", 0)]
    registered, bound = {"a#01": "uid-a", "b#02": "uid-b", "c#03": "uid-c"}, {"a#01": "uid-a"}

    assert {"b#02", "c#03"} == registrations.pending(registered, bound, nodes, now=0).keys()
    assert {"b#02"} == registrations.pending(registered, bound, nodes, now=60).keys()
