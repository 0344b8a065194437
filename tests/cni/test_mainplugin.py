"""Gateways that the main plugin needs."""

from __future__ import annotations

from typing import Any

import pytest

from cni.fields import Block
from cni.ranges import Span, exclude_implicit_gateways, needs_gateways
from ring.address import Family, Range


@pytest.mark.parametrize(
    ("document", "expected"),
    [
        ({"type": "ptp"}, True),
        ({"Type": "bridge", "isgateway": True}, True),
        ({"type": "bridge", "isDefaultGateway": True, "isGateway": False}, True),
        ({"type": "bridge", "isGateway": "true"}, False),
        ({"type": "bridge"}, False),
        ({"type": "macvlan", "isGateway": True}, False),
        ({}, False),
    ],
)
def test_which_plugins_need_gateways(document: dict[str, Any], expected: bool) -> None:  # a table's column
    """`ptp` always needs a gateway, and `bridge` needs one if the bridge is the gateway."""
    assert expected is needs_gateways(Block(document))


def test_ranges_do_not_give_the_gateway() -> None:
    """Ranges without a gateway never allocate the first address of their subnet."""
    plain = Span(Family.V4, Range(0x0A000001, 0x0A000007), 29, None)
    named = Span(Family.V4, Range(0x0A000009, 0x0A00000F), 29, 0x0A00000A)
    ((first,), (second,)) = exclude_implicit_gateways(((plain,), (named,)))

    assert (Range(0x0A000002, 0x0A000007),) == first.free
    assert named == second
