"""Reading the addresses of Weave Net, from each of its formats."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import format_address
from weaveipam.integrations.migration.entries import Attachment, Findings, FormatError
from weaveipam.integrations.migration.weave import read_weave

POD = "0" * 60 + "beef"
FACTS = {"peers": "2", "range": "10.32.0.0/12", "pool_option": "--pool pods=10.32.0.0/12"}


def holders(found: Findings) -> list[tuple[str, Attachment | str]]:
    """The holder of each address."""
    return [(format_address(*entry.address), entry.holder) for entry in found.entries]


def test_the_store_has_all_holders(netdata: bytes) -> None:
    """Containers are attachments. The bridge, and addresses found in use, have keys of their own."""
    found = read_weave(netdata, "db")

    assert sorted(holders(found), key=str) == sorted(
        [
            ("10.32.0.1", "imported/weave:expose"),
            ("10.32.0.9", "imported/10.32.0.9"),
            ("10.32.0.10", Attachment(POD)),
            ("192.168.7.5", Attachment(POD)),
            *((f"10.32.0.{16 + n}", Attachment("0" * 56 + f"c0ffee0{n}")) for n in range(3)),
        ],
        key=str,
    )
    assert {"peer": "7e:3a:01:02:03:04", **FACTS} == found.facts
    assert f"db: '{POD}'" in {entry.where for entry in found.entries}


def test_the_answer_of_the_daemon_has_the_same_holders() -> None:
    """The response to `GET /ip` has the same holders as the store, because it has complete IDs."""
    owned = [{"containerid": POD, "addrs": ["10.32.0.10/12"]}, {"containerid": "weave:expose", "addrs": None}]
    found = read_weave(json.dumps({"owned": owned}).encode(), "ip")

    assert [("10.32.0.10", Attachment(POD))] == holders(found)
    assert [] == holders(read_weave(b'{"owned":null}\n', "ip"))


def test_a_report_has_the_range() -> None:
    """`weave report` has no addresses in use."""
    entries = [{"Token": "10.32.0.0", "Peer": "a"}, {"Token": "10.40.0.0", "Peer": "b"}]
    report = {"Ready": True, "IPAM": {"Range": "10.32.0.0/12", "Entries": entries}}
    found = read_weave(json.dumps(report).encode(), "report")

    assert ([], FACTS) == (holders(found), found.facts)


def test_weave_ps_has_shortened_ids() -> None:
    """The addresses in `weave ps` get keys of their own, because its shortened IDs identify no container."""
    lines = b"""weave:expose 7a:c4:8b:a1:e6:ad 10.2.5.2/24
b07565b06c53 ae:e3:07:9c:8c:d4
caa1d4ee2570 ba:8c:b9:dc:e1:c9 10.2.1.1/24 bogus
"""
    found = read_weave(lines, "ps")

    assert [("10.2.5.2", "imported/weave:expose"), ("10.2.1.1", "imported/caa1d4ee2570")] == holders(found)
    assert [("ps:3", "'bogus' is not an address")] == [(fault.where, fault.detail) for fault in found.faults]


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"7e:3a:01:02:03:04(n1)   524288 IPs (50.0% of total) (3 active)\n", "only counts addresses. Use"),
        (b"able ce:15:34:a9:b5:6d 10.2.5.1/24\nsomething else\n", "line 2: expected a line of `weave ps`"),
        (b"{", "Expecting property name"),
        (b"{}", "a field owned or IPAM"),
        (b'{"owned": 7}', "found '7' where a list was expected"),
        (b'{"owned": [{"containerid": 7}]}', "found '7' where a text was expected"),
        (b'{"IPAM": {"Range": "all"}}', "'all' is not an IPv4 or IPv6 address"),
        # Since Python 3.14, the size of the stack decides whether the parser reaches the end of this text.
        pytest.param(b'{"a":' * 100_000, "(recursion|Stack overflow|Expecting value)", id="deep"),
        (b"\0" * 4096, "not a BoltDB file"),
    ],
)
def test_other_formats_are_refused(content: bytes, why: str) -> None:
    """Any other format gives an error that names the file, and what was expected."""
    with pytest.raises(FormatError, match=f"^file: .*{why}"):
        read_weave(content, "file")


def test_a_store_of_another_program_is_refused(buckets: bytes) -> None:
    """A BoltDB file without the data of Weave Net is rejected."""
    with pytest.raises(FormatError, match="file: there is no bucket 'top'"):
        read_weave(buckets, "file")


@given(st.lists(st.tuples(st.integers(0, 1 << 15), st.integers(1, 255)), min_size=1, max_size=4))
def test_a_damaged_store_is_read_or_refused(netdata: bytes, flips: list[tuple[int, int]]) -> None:
    """Whichever bytes are changed, the only error is FormatError, and all addresses are valid."""
    spoiled = bytearray(netdata)
    for at, mask in flips:
        spoiled[at % len(spoiled)] ^= mask

    with suppress(FormatError):
        holders(read_weave(bytes(spoiled), "file"))


@given(st.binary(max_size=200))
def test_any_bytes_are_read_or_refused(content: bytes) -> None:
    """Any bytes are either read or rejected with a FormatError."""
    with suppress(FormatError):
        holders(read_weave(content, "file"))


def test_an_entry_without_its_addresses_is_refused() -> None:
    """An entry without its addresses is rejected, because they would otherwise stay free unnoticed."""
    with pytest.raises(FormatError, match="no field addrs, only 'containerid, Addrs'"):
        read_weave(b'{"owned": [{"containerid": "a", "Addrs": ["10.32.0.1/12"]}]}', "answer")
