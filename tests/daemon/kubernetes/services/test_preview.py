"""The prediction of the nodes that take over addresses from another load balancer."""

from __future__ import annotations

from ipaddress import ip_interface
from typing import Any

import pytest

from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import Link, NodeProfile
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.preview import Candidate, Takeover, predict, select_addresses

ADDRESS = "10.0.0.200"
CONTROL_PLANE = {name: {"is_excluded": True} for name in "ab"}
BROKEN = {"faults": (Fault("kind", "is ill", "broken"),)}
HELD = {"a": {"terms": {ADDRESS: 2}}}


@pytest.mark.parametrize(
    ("changes", "state", "node", "why"),
    [
        ({}, "expected", "a", "stays"),
        ({"takeover": {"speakers": {}}}, "expected", "b", "ready endpoint"),
        ({"candidate": {"is_adopted": True}}, "expected", "a", "stays"),
        (HELD, "expected", "a", "stays"),
        ({**HELD, "candidate": {"is_adopted": True}}, "announced", "a", "stays"),
        ({"a": {"terms": None}, "candidate": {"is_adopted": True}}, "announced", "a", "stays"),
        ({"pool": {"announcer_selector": "edge"}}, "expected", "b", "resets"),
        ({"pool": {"announcer_selector": "other"}}, "blocked", None, "no node has the labels"),
        ({"pool": {"announcer_interfaces": ["eth9"]}}, "blocked", None, "eth9"),
        (CONTROL_PLANE, "blocked", None, EXCLUDED),
        ({**CONTROL_PLANE, "service": {"endpoints": []}}, "blocked", None, EXCLUDED),
        ({**CONTROL_PLANE, "pool": {"services": "remote"}}, "blocked", None, EXCLUDED),
        ({"b": {"is_excluded": True}, "service": {"is_local": True}}, "blocked", None, "Local"),
        ({"a": BROKEN, "b": {"faults": ()}}, "expected", "b", "resets"),
        ({"a": BROKEN, "b": BROKEN}, "blocked", None, "a is ill"),
        ({"candidate": {"class_name": "metallb"}}, "blocked", None, "other-classes"),
        ({"takeover": {"classes": ()}}, "disabled", None, "services.enabled"),
        ({"service": {"endpoints": [], "is_local": True}}, "idle", None, "no endpoint"),
        ({"pool": {"services": "none"}}, "idle", None, "not announced"),
        ({"pool": {"ranges": ["10.0.0.201"]}}, "foreign", None, "none of these pools"),
    ],
)
def test_predictions(changes: dict[str, Any], state: str, node: str | None, why: str) -> None:
    """An address whose speaker is on `a` and whose pod is on `b` gets a node, or the reason for none."""
    profiles = {
        name: NodeProfile((Link("eth0", (ip_interface(f"10.0.0.{number}/24"),), name),), terms={})
        for number, name in enumerate("ab", 1)
    }
    profiles = {name: profile._replace(**changes.get(name, {})) for name, profile in profiles.items()}
    pool = parse_pool({"name": "lan", "ranges": [ADDRESS], "services": "layer2", **changes.get("pool", {})})
    service = AnnouncedService("shop/web", [], False, ["b"])._replace(**changes.get("service", {}))
    candidate = Candidate(service, [ADDRESS])._replace(**changes.get("candidate", {}))
    takeover = Takeover([pool], {"shop/web": "a"}, [candidate], {""}, {"b": {"edge": ""}})

    (row,) = predict(takeover._replace(**changes.get("takeover", {})), ClusterView({}, ["a", "b"], profiles))

    assert (state, node) == (row["state"], row["node"])
    assert why in row["why"]


def test_a_planned_address_replaces_the_status() -> None:
    """The election for a planned address includes the Services that already share it, and no others."""
    candidates = [
        Candidate(AnnouncedService(name, [], False, []), [address], is_adopted=name != "new")
        for name, address in {"new": "10.0.0.1", "sharing": ADDRESS, "other": "10.0.0.201"}.items()
    ]
    selected = select_addresses(candidates, {"new": [ADDRESS]})
    assert [it.addresses for it in selected] == [[ADDRESS], [ADDRESS], []]
