"""Converting the bodies and parameters of requests."""

from __future__ import annotations

import contextlib
import json
from dataclasses import replace
from itertools import count

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, parse_address
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.keys import node_key
from weaveipam.core.protocol.requests.allocation import Allocate, Lookup, Release, Want
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.daemon.http import schema
from weaveipam.errors import RequestError
from weaveipam.integrations.docker.keys import UNKNOWN_MAC, new_key

V4 = parse_address("10.0.0.16")[1]
V6 = parse_address("fd00::1")[1]
REQUESTS: list[tuple[dict[str, object], Allocate]] = [
    ({"key": "k"}, Allocate("k", wants=(Want(),))),
    (
        dict.fromkeys(
            ("network", "pool", "family", "address", "addresses", "prefix_length", "durable", "labels")
        )
        | {"key": "k"},
        Allocate("k", wants=(Want(),)),
    ),
    (
        {
            "key": "k",
            "network": "blue",
            "pool": "p",
            "family": 6,
            "durable": True,
            "labels": {"b": "", "a": "x"},
        },
        Allocate(
            "k",
            network="blue",
            wants=(Want(Family.V6, ("p",)),),
            durable=True,
            labels=(("a", "x"), ("b", "")),
        ),
    ),
    (
        {"key": "k", "family": "dual", "pool": "p"},
        Allocate("k", wants=(Want(Family.V4, ("p",)), Want(Family.V6, ("p",)))),
    ),
    ({"key": "k", "prefix_length": 28}, Allocate("k", wants=(Want(prefix_length=28),))),
    (
        {"key": "k", "within": "10.0.0.16/28"},
        Allocate("k", wants=(Want(Family.V4, within=(Range(V4, V4 + 16),), ranged=True),)),
    ),
    ({"key": "k", "kind": "loopback"}, Allocate("k", wants=(Want(kind="loopback"),))),
    ({"key": "k", "ttl": 3600}, Allocate("k", wants=(Want(),), ttl_s=3600)),
    ({"key": "k", "ttl": None}, Allocate("k", wants=(Want(),))),
    ({"key": "k", "name": "db-0", "sticky": True}, Allocate("k", wants=(Want(),), name="db-0", sticky=True)),
    (
        {"key": "k", "address": "10.0.0.16"},
        Allocate("k", wants=(Want(Family.V4, within=(Range(V4, V4 + 1),)),)),
    ),
    (
        {"key": "k", "addresses": ["fd00::1", "10.0.0.16"], "pool": "p"},
        Allocate(
            "k",
            wants=(
                Want(Family.V6, ("p",), (Range(V6, V6 + 1),)),
                Want(Family.V4, ("p",), (Range(V4, V4 + 1),)),
            ),
        ),
    ),
    (
        {"key": "k", "address": "10.0.0.16", "prefix_length": 28, "family": 4},
        Allocate("k", wants=(Want(Family.V4, within=(Range(V4, V4 + 16),), prefix_length=28),)),
    ),
]


@pytest.mark.parametrize(
    ("document", "request_"), REQUESTS, ids=lambda value: json.dumps(value, default=str)[:60]
)
def test_an_allocation_is_read_as_documented(document: dict[str, object], request_: Allocate) -> None:
    """Every field of the body reaches the request, and null is the same as an absent field."""
    expected = replace(request_, packed=False, durable=request_.ttl_s is None)
    assert expected == schema.allocate_request(document)


@pytest.mark.parametrize(
    ("document", "is_durable"),
    [
        ({"key": "printer"}, True),
        ({"key": "printer", "durable": False}, False),
        ({"key": "printer", "ttl": 60}, False),
        ({"key": "printer", "ttl": 60, "durable": True}, True),
        ({"key": "imported/10.0.0.7"}, True),
        ({"key": "docker/registry"}, True),
        ({"key": "routes/office"}, True),
        ({"key": new_key("02:42:0a:20:00:07")}, False),
        ({"key": new_key(UNKNOWN_MAC)}, False),
        ({"key": "cni/pods/4f2a/eth0"}, False),
        ({"key": "cni/pods/4f2a/eth0", "durable": True}, True),
        ({"key": node_key("node-1", "probe-ipv4")}, False),
    ],
    ids=count(),
)
def test_an_allocation_is_durable_by_default(document: dict[str, object], is_durable: bool) -> None:
    """A request is durable unless it says otherwise, has a TTL, or is for a container or a node."""
    assert is_durable == schema.allocate_request(document).durable


@pytest.mark.parametrize(
    ("document", "named"),
    [
        ({}, "key: missing"),
        ({"key": ""}, "key: "),
        ({"key": 7}, "key: "),
        ({"key": "k" * 513}, "key: "),
        ({"key": "ü" * 257}, "key: expected at most 512 bytes"),
        ({"key": "a\nb"}, "key: "),
        ({"key": "\ud800"}, "key: "),
        ({"key": "k", "poool": "p"}, "no 'poool'; did you mean pool"),
        ({"key": "k", "pool": ["p"]}, "pool: "),
        ({"key": "k", "network": 1}, "network: "),
        ({"key": "k", "family": 5}, "family: "),
        ({"key": "k", "family": "4"}, "family: "),
        ({"key": "k", "family": True}, "family: "),
        ({"key": "k", "family": 4.0}, "family: "),
        ({"key": "k", "family": [4]}, "family: "),
        ({"key": "k", "family": 6, "address": "10.0.0.1"}, "family: "),
        ({"key": "k", "family": "dual", "address": "10.0.0.1"}, "dual"),
        ({"key": "k", "family": "dual", "prefix_length": 28}, "dual"),
        ({"key": "k", "address": "10.0.0"}, "address: "),
        ({"key": "k", "addresses": "10.0.0.1"}, "addresses: "),
        ({"key": "k", "addresses": []}, "addresses: "),
        ({"key": "k", "addresses": ["10.0.0"]}, "addresses: "),
        ({"key": "k", "addresses": [7]}, "addresses: "),
        ({"key": "k", "addresses": ["10.0.0.1", "10.0.0.1"]}, "twice"),
        ({"key": "k", "addresses": [f"10.0.0.{n}" for n in range(17)]}, "1 to 16"),
        ({"key": "k", "addresses": ["10.0.0.1"], "address": "10.0.0.1"}, "leave out"),
        ({"key": "k", "addresses": ["10.0.0.1"], "family": 4}, "leave out"),
        ({"key": "k", "addresses": ["10.0.0.1"], "prefix_length": 32}, "leave out"),
        ({"key": "k", "within": "10.0.0"}, "within: "),
        ({"key": "k", "within": []}, "within: "),
        ({"key": "k", "within": "10.0.0.0/28", "family": 4}, "leave out"),
        ({"key": "k", "address": 7}, "address: "),
        ({"key": "k", "address": "10.0.0.17", "prefix_length": 28}, "starts at 10.0.0.16"),
        ({"key": "k", "address": "10.0.0.17", "prefix_length": 33}, "prefix_length: "),
        ({"key": "k", "prefix_length": 129}, "prefix_length: "),
        ({"key": "k", "prefix_length": -1}, "prefix_length: "),
        ({"key": "k", "prefix_length": True}, "prefix_length: "),
        ({"key": "k", "prefix_length": 28.0}, "prefix_length: "),
        ({"key": "k", "durable": 1}, "durable: "),
        ({"key": "k", "sticky": "yes"}, "sticky: "),
        ({"key": "k", "ttl": 0}, "ttl: "),
        ({"key": "k", "ttl": 1.5}, "ttl: "),
        ({"key": "k", "ttl": True}, "ttl: "),
        ({"key": "k", "ttl": "1h"}, "ttl: "),
        ({"key": "k", "ttl": 1 << 40}, "ttl: "),
        ({"key": "k", "labels": ["a"]}, "labels: "),
        ({"key": "k", "labels": {"a": 1}}, "labels: "),
        ({"key": "k", "labels": {"": "x"}}, "labels: "),
        ({"key": "k", "labels": {str(number): "" for number in range(65)}}, "labels: "),
    ],
    ids=lambda value: repr(value)[:60],
)
def test_a_wrong_allocation_is_refused_by_field(document: dict[str, object], named: str) -> None:
    """Unknown, missing, wrong and contradictory fields are refused by name."""
    with pytest.raises(RequestError) as refused:
        schema.allocate_request(document)

    assert named in str(refused.value)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"null",
        b"{",
        b"\xff{}",
        b'{"key": NaN}',
        b'{"key": Infinity}',
        b'{"key": "a", "key": "b"}',
        b"[" * 100_000,
        b'{"key":' * 100_000,
        b"9" * 10_000,
    ],
    ids=lambda body: repr(body[:20]),
)
def test_a_body_is_a_json_object(body: bytes) -> None:
    """A body is rejected unless it is a JSON object that all parsers read in the same way."""
    with pytest.raises(RequestError):
        parse_body(body)


@given(st.binary(max_size=200))
def test_any_bytes_are_read_or_refused(body: bytes) -> None:
    """Any body produces either a request or a `RequestError`."""
    with contextlib.suppress(RequestError):
        assert isinstance(schema.allocate_request(parse_body(body)), Allocate)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=6,
)
FIELDS = (
    "key",
    "network",
    "pool",
    "family",
    "address",
    "addresses",
    "prefix_length",
    "durable",
    "labels",
    "sticky",
    "ttl",
    "other",
)


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(FIELDS), JSON, max_size=5), st.text(max_size=5))
def test_any_document_is_read_or_refused(document: dict[str, object], key: str) -> None:
    """Any values in known fields produce either a request or a `RequestError`."""
    with contextlib.suppress(RequestError):
        assert isinstance(schema.allocate_request({"key": key, **document}), Allocate)


@pytest.mark.parametrize("name", ["pool", "network", "namespace", "range"])
def test_parameters_of_lists_are_limited(name: str) -> None:
    """List parameters have a length limit, because they are sent to other members in a packet."""
    with pytest.raises(RequestError, match=f"^{name}: expected 1 to"):
        schema.list_request({name: "x" * 5000})


def test_a_lookup_is_for_an_address_or_a_key() -> None:
    """Text that can be an address is looked up as one."""
    assert Lookup(address=parse_address("10.0.0.1")) == schema.lookup_request("10.0.0.1", None)
    assert Lookup(address=parse_address("fd00::1"), network="b") == schema.lookup_request("fd00::1", "b")
    assert Lookup(key="cni/net/1/eth0") == schema.lookup_request("cni/net/1/eth0", None)


@pytest.mark.parametrize(
    ("document", "request_"),
    [
        ({}, RemovePeers(("n7",))),
        ({"also": ["n8", "n2", "n7"], "force": True}, RemovePeers(("n2", "n7", "n8"), forced=True)),
        ({"survivors": ["b", "a"]}, RemovePeers(("n7",), survivors=("a", "b"))),
        ({"survivors": []}, RemovePeers(("n7",), survivors=())),
        ({"survivors": None}, RemovePeers(("n7",))),
    ],
    ids=repr,
)
def test_a_removal_is_read_as_documented(document: dict[str, object], request_: RemovePeers) -> None:
    """The names in the path and in the body are removed together. Without `survivors` none are assumed."""
    assert request_ == schema.remove_request("n7", document)


def test_a_daemon_of_a_long_name_can_be_removed() -> None:
    """A daemon can be removed even if its name is as long as a full DNS name."""
    name = "n." + "a" * 60 + ".example.org"
    assert RemovePeers((name,), survivors=(name,)) == schema.remove_request(name, {"survivors": [name]})


@pytest.mark.parametrize(
    ("document", "named"),
    [
        ({"names": ["n8"]}, "there is no 'names'"),
        ({"also": "n8"}, "also: "),
        ({"also": [8]}, "also: "),
        ({"also": [""]}, "also: "),
        ({"force": 1}, "force: "),
        ({"survivors": "a,b"}, "survivors: "),
    ],
    ids=repr,
)
def test_a_wrong_removal_is_refused_by_field(document: dict[str, object], named: str) -> None:
    """An invalid removal request is rejected with a message that names the field."""
    with pytest.raises(RequestError) as refused:
        schema.remove_request("n7", document)

    assert named in str(refused.value)


def test_a_release_names_a_key_or_an_address() -> None:
    """A release must specify either a key or an address, but not both."""
    assert Release(key="k") == schema.release_request("k", None, None)
    assert Release(address=parse_address("::1"), network="b") == schema.release_request(None, "::1", "b")
    for key, address in (("k", "::1"), (None, None)):
        with pytest.raises(RequestError):
            schema.release_request(key, address, None)
