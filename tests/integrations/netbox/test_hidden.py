"""Distinguishing addresses that a token cannot view from the end of NetBox's list."""

from __future__ import annotations

from typing import Any

import pytest

from ring.address import Family, format_range
from simulations.testbeds.netbox.database import ADDRESSES, PREFIXES
from simulations.testbeds.netbox.server import NetBoxServer
from weaveipam.integrations.netbox.client import NetBox
from weaveipam.integrations.netbox.hidden import find_hidden


@pytest.mark.parametrize(
    ("page_max", "lasts", "hidden", "is_complete"),
    [
        (1000, (), [], True),
        (1000, (3, 14), ["10.0.0.3", "10.0.0.14"], True),
        (1000, tuple(range(1, 15)), ["10.0.0.1-10.0.0.14"], True),
        (5, (), [], False),
        (5, (3, 14), ["10.0.0.3"], False),
    ],
)
async def test_a_short_page_hides_nothing(
    server: NetBoxServer,
    netbox: NetBox,
    page_max: int,
    lasts: tuple[int, ...],
    hidden: list[str],
    is_complete: bool,
) -> None:
    """Addresses after the last available one are hidden only if NetBox would have sent more."""
    server.page_max = page_max
    parent: Any = server.database.add(PREFIXES, prefix="10.0.0.0/24")
    block: Any = server.database.add(PREFIXES, prefix="10.0.0.0/28")
    for last in lasts:
        server.database.add(ADDRESSES, address=f"10.0.0.{last}/24")

    found = await find_hidden(netbox, block, parent, ())

    assert [format_range(Family.V4, piece) for piece in found.addresses] == hidden
    assert found.is_complete is is_complete
