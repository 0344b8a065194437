"""Ranges in the format of the whereabouts plugin."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cni.codes import CniError, Code
from cni.fields import Block
from cni.framing import Call
from cni.ranges import Span
from cni.whereabouts import DEFAULTS_VARIABLE, apply_defaults, read_whereabouts
from ring.address import Family, Range, format_range


def free(ipam: dict[str, Any]) -> list[list[str]]:
    """The free addresses of each range, as text."""
    return [
        [format_range(span.family, item) for span in a_set for item in span.free]
        for a_set in read_whereabouts(Block(ipam, "ipam."))
    ]


@pytest.mark.parametrize(
    ("ipam", "expected"),
    [
        ({}, []),
        ({"range": "10.2.0.0/29"}, [["10.2.0.1-10.2.0.6"]]),
        ({"range": "192.168.2.225/28"}, [["192.168.2.225-192.168.2.238"]]),
        (
            {
                "range": "192.168.2.225/28",
                "exclude": ["192.168.2.229/30", "192.168.2.236/32", "192.168.2.238"],
            },
            [["192.168.2.225-192.168.2.227", "192.168.2.232/30", "192.168.2.237"]],
        ),
        ({"range": "192.168.2.227-192.168.2.230/28"}, [["192.168.2.227-192.168.2.230"]]),
        (
            {
                "range": "10.2.0.0/24",
                "range_start": "10.2.0.0",
                "range_end": "10.2.0.9",
                "gateway": "10.2.0.1",
            },
            [["10.2.0.2-10.2.0.9"]],
        ),
        ({"range": "fd00::/125", "exclude": ["10.0.0.0/8"]}, [["fd00::1-fd00::6"]]),
        (
            {"range": "10.2.0.0/29", "ipRanges": [{"range": "fd00::/125", "exclude": ["fd00::/126"]}]},
            [["10.2.0.1-10.2.0.6"], ["fd00::4-fd00::6"]],
        ),
        ({"ipRanges": [{"range": "10.2.0.0/29"}], "exclude": ["10.2.0.1"]}, [["10.2.0.2-10.2.0.6"]]),
    ],
)
def test_free_addresses(ipam: dict[str, Any], expected: list[list[str]]) -> None:
    """The first and last address, the gateway, and excluded addresses are not free."""
    assert expected == free(ipam)


def test_a_gateway_belongs_to_its_family() -> None:
    """A gateway applies only to its own family, and a family without a configured gateway has none."""
    ipam = {"ipRanges": [{"range": "10.2.0.0/24"}, {"range": "fd00::/64"}], "gateway": "fd00::f:1"}
    (v4,), (v6,) = read_whereabouts(Block(ipam, "ipam."))

    assert Span(Family.V4, Range(0x0A020001, 0x0A0200FF), 24, None) == v4
    assert (v6.prefix_length, v6.gateway) == (64, (0xFD00 << 112) + 0xF0001)


@pytest.mark.parametrize(
    ("ipam", "where"),
    [
        ({"range": "10.2.0.0"}, r"ipam\.range"),
        ({"range": 5}, r"ipam\.range"),
        ({"range": "10.2.0.0/31"}, "too small"),
        ({"range": "10.2.1.1-10.2.0.9/24"}, "10.2.1.1 is not in 10.2.0.0/24"),
        ({"range": "10.2.0.9-10.2.0.5/24"}, "ends before it starts"),
        ({"range": "10.2.0.0/24", "range_end": "10.3.0.1"}, r"ipam\.range_end"),
        ({"range": "10.2.0.0/24", "exclude": ["10.2.0.0/24"]}, "has no free address"),
        ({"range": "10.2.0.0/24", "exclude": ["x"]}, r"ipam\.exclude"),
        ({"range": "10.2.0.0/24", "exclude": ["10.2.0.9"] * 65}, r"ipam\.exclude"),
        ({"range_start": "10.2.0.9"}, r"ipam\.range_start"),
        ({"ipRanges": [[{"subnet": "10.2.0.0/24"}]]}, r"ipam\.ipRanges: .* ranges"),
        ({"ipRanges": [{"subnet": "10.2.0.0/24"}]}, r"ipam\.ipRanges\[0\]\.subnet: .* range"),
    ],
)
def test_invalid_ranges_are_refused(ipam: dict[str, Any], where: str) -> None:
    """An invalid range gives error 7, with the path of the key."""
    with pytest.raises(CniError, match=where) as caught:
        read_whereabouts(Block(ipam, "ipam."))

    assert caught.value.code is Code.BAD_CONFIG


@pytest.mark.parametrize(
    ("own", "defaults", "added"),
    [
        ({"range": "a"}, {"Exclude": ["b"], "type": "x", "pools": ["x"]}, {"exclude": ["b"]}),
        ({"range": "a", "EXCLUDE": ["c"]}, {"range": "x", "exclude": ["b"]}, {}),
        ({"routes": []}, {"routes": ["a"]}, {"routes": ["a"]}),
        ({"ipRanges": ["a"]}, {"exclude": ["b"], "range_start": "c"}, {}),
        ({"dns": {"domain": "a"}}, {"dns": {"search": ["b"]}}, {"dns": {"domain": "a", "search": ["b"]}}),
    ],
)
def test_the_defaults_file_fills_in_empty_settings(
    own: dict[str, Any], defaults: object, added: dict[str, Any]
) -> None:
    """The NAD's own settings take precedence, as in whereabouts."""
    call = Call({DEFAULTS_VARIABLE: json.dumps(defaults)}, json.dumps({"ipam": own}).encode())
    assert {"ipam": own | added} == json.loads(apply_defaults(call))
