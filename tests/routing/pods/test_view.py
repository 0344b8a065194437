"""Parsing the daemon's response in the routes process."""

from __future__ import annotations

import json
from ipaddress import ip_address, ip_network
from typing import Any

import pytest

from ring.address import Family, Range
from weaveipam.routing.model import MemberRange, RoutedPool
from weaveipam.routing.pods.owners import names, read

V4, V6 = Family
FIRST = 10 << 24
DOCUMENT = """{
  "version": "7", "name": "a", "state": "ready", "ready": true, "known": true,
  "pools": [{"name": "p", "network": "default", "ranges": [
    {"family": 4, "range": "10.0.0.0-10.0.0.5", "prefix_length": 24, "gateway": "10.0.0.1"},
    {"family": 6, "range": "fd00::/126", "prefix_length": 64, "gateway": null}
  ]}],
  "unrouted": {"q": "there is no pool q."},
  "members": [
    {"name": "a", "host": "192.0.2.1", "owned": ["10.0.0.0-10.0.0.2"], "lent": []},
    {"name": "b", "host": "b.example", "owned": ["10.0.0.4/31", "fd00::/126"], "lent": []},
    {"name": "c", "host": "2001:db8::1", "owned": [], "lent": ["10.0.0.2"]},
    {"name": "d", "host": null, "owned": ["10.0.0.3"], "lent": []}
  ]
}"""
"""An answer as in openapi.json. The daemon can be one release newer than the routes process."""


@pytest.fixture
def document() -> Any:
    """The document as a client decodes it."""
    return json.loads(DOCUMENT)


def test_an_answer_is_read(document: Any) -> None:
    """Ranges, single addresses and hosts of both families are read. Parts are sorted by address."""
    view = read(document)
    assert ("7", "a", "ready", True, True) == (view.version, view.name, view.state, view.ready, view.known)
    assert {"q": "there is no pool q."} == view.unrouted
    prefixes = tuple(map(ip_network, ("10.0.0.0/30", "10.0.0.4/31", "fd00::/126")))
    assert (RoutedPool("p", prefixes),) == view.pools
    hosts = {"a": ip_address("192.0.2.1"), "b": None, "c": ip_address("2001:db8::1"), "d": None}
    assert hosts == view.nodes
    assert view.owned == (
        MemberRange(V4, Range(FIRST, FIRST + 3), "a"),
        MemberRange(V4, Range(FIRST + 3, FIRST + 4), "d"),
        MemberRange(V4, Range(FIRST + 4, FIRST + 6), "b"),
        MemberRange(V6, Range(0xFD << 120, (0xFD << 120) + 4), "b"),
    )
    assert (MemberRange(V4, Range(FIRST + 2, FIRST + 3), "c"),) == view.lent


def test_hosts_that_are_names_have_to_be_resolved(document: Any) -> None:
    """The caller resolves names. Names without an address stay unknown."""
    assert {"b.example"} == names(document["members"])
    assert ip_address("192.0.2.7") == read(document, {"b.example": ip_address("192.0.2.7")}).nodes["b"]
    assert read(document, {"b.example": None}).nodes["b"] is None


@pytest.mark.parametrize("field", ["version", "members", "pools", "known"])
def test_an_answer_of_another_kind_is_refused(document: Any, field: str) -> None:
    """Missing fields and wrong types are errors, so that no route is deleted because of them."""
    invalid: list[Any] = [{**document, field: 7} if field in {"members", "pools"} else {"name": "a"}, []]
    for response in invalid:
        with pytest.raises(ValueError, match="cannot read the daemon's response"):
            read(response)
