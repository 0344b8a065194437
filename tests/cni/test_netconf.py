"""Reading a network configuration."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cni.codes import CniError, Code
from cni.environ import Arguments, Verb
from cni.fields import interface_of
from cni.ipam import read_ipam
from cni.netconf import (
    read_network,
    read_previous_result,
    read_valid_attachments,
    version_of,
)

Conf = Callable[..., bytes]


@pytest.mark.parametrize(
    "previous", [None, 1, [], {"ips": 1}, {"ips": [{}]}, {"ips": [{"address": "10.0.0.1"}]}]
)
def test_check_needs_a_result(conf: Conf, previous: Any) -> None:
    """For CHECK, a missing or invalid prevResult is error 7."""
    with pytest.raises(CniError) as caught:
        read_previous_result(read_network(Verb.CHECK, conf(prevResult=previous)))

    assert caught.value.code is Code.BAD_CONFIG


def test_the_text_is_read_however_it_was_saved(conf: Conf) -> None:
    """A byte order mark is ignored, and an error about the encoding has the line."""
    assert "net" == read_network(Verb.ADD, b"\xef\xbb\xbf" + conf()).name
    with pytest.raises(CniError, match="line 2: not UTF-8; save the file as UTF-8") as caught:
        read_network(Verb.ADD, b'{"name": "net",\n"type": "\xfc"}')

    assert caught.value.code is Code.CANNOT_DECODE


def test_keys_to_keep_are_sorted_and_unique(conf: Conf) -> None:
    """The keys that GC must keep belong to this network, and are sorted and unique."""
    pairs = [("c2", "eth0"), ("c1", "eth0"), ("c2", "eth0")]
    valid = [{"containerID": container, "ifname": interface} for container, interface in pairs]
    network = read_network(Verb.GC, conf("1.1.0", **{"cni.dev/valid-attachments": valid}))

    assert read_valid_attachments(network) == ("cni/net/c1/eth0", "cni/net/c2/eth0")


@pytest.mark.parametrize(
    ("stdin", "expected"),
    [
        (b'{"cniVersion": "0.4.0"}', "0.4.0"),
        (b'{"cniVersion": "9.9.9-rc1"}', "9.9.9-rc1"),
        (b'{"cniVersion": "\\""}', "1.0.0"),
        (b'{"cniVersion": 1}', "1.0.0"),
        (b"{}", "1.0.0"),
        (b"nonsense", "1.0.0"),
    ],
)
def test_errors_have_the_version_of_the_caller(stdin: bytes, expected: str) -> None:
    """If the caller names no valid version, errors have one that all runtimes read."""
    assert expected == version_of(stdin)


# fmt: off
INNER_KEYS = [
    "subnet", "rangeStart", "rangeEnd", "gateway", "dst", "gw", "mtu", "ips", "cni", "address", "containerID",
    "ifname", "servers",
]
KEYS = [
    "pools", "ranges", "subnet", "rangeStart", "rangeEnd", "gateway", "routes", "resolvConf", "dns", "family",
    "socket", "sticky",
]
# fmt: on
JSON = st.recursive(
    st.one_of(
        st.none(),
        st.booleans(),
        st.integers(),
        st.floats(),
        st.text(max_size=8),
        st.sampled_from(["10.0.0.0/29", "10.0.0.3", "fd00::/64", "fd00::1", "0.0.0.0/0", "/etc/hostname"]),
    ),
    lambda inner: st.one_of(
        st.lists(inner, max_size=3),
        st.dictionaries(
            st.sampled_from(INNER_KEYS),
            inner,
            max_size=4,
        ),
    ),
    max_leaves=12,
)
DOCUMENTS = st.fixed_dictionaries(
    {"name": st.just("net"), "cniVersion": st.just("1.1.0")},
    optional={
        "ipam": st.one_of(JSON, st.dictionaries(st.sampled_from(KEYS), JSON, max_size=6)),
        "runtimeConfig": st.one_of(
            JSON, st.dictionaries(st.sampled_from(["ips", "ipRanges", "dns"]), JSON, max_size=3)
        ),
        "args": JSON,
        "prevResult": st.one_of(JSON, st.fixed_dictionaries({"ips": JSON})),
        "cni.dev/valid-attachments": JSON,
    },
)


def understood(stdin: bytes) -> None:
    """Reads all parts that any command needs."""
    for verb in Verb:
        try:
            network = read_network(verb, stdin)
        except CniError:
            continue
        for read in (
            lambda value: read_ipam(value, Arguments()).wants(),
            read_previous_result,
            read_valid_attachments,
        ):
            try:
                read(network)
            except CniError as error:
                assert error.code is Code.BAD_CONFIG  # noqa: PT017  # either outcome is right


@pytest.mark.slow
@given(DOCUMENTS)
def test_any_document_is_understood_or_refused(document: dict[str, Any]) -> None:
    """Any values in known keys give a result or a CniError."""
    understood(json.dumps(document).encode())


@given(st.binary(max_size=200))
def test_any_bytes_are_understood_or_refused(stdin: bytes) -> None:
    """Any input gives a result or a CniError."""
    understood(stdin)
    understood(b'{"name": "net", "cniVersion": "1.1.0", "ipam": {"pools": ["' + stdin + b'"]}}')


@given(st.text(max_size=12))
def test_any_text_is_an_interface_or_refused(text: str) -> None:
    """Any text gives an address or a CniError."""
    for item in (text, f"{text}/8", f"10.0.0.0/{text}"):
        try:
            family, address, length = interface_of(item, "here")
        except CniError:
            continue
        assert 0 <= address < family.size
        assert 0 <= length <= family.bits
