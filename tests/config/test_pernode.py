"""The setting `per_node` of a pool."""

from __future__ import annotations

from typing import Any

import pytest

from ring.address import Family
from weaveipam.config.blocks import read_per_node
from weaveipam.config.pools import parse_pool
from weaveipam.config.range_drafts import parse_draft
from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import NodeBlock

V4, V6 = "10.244.0.0/16", "fd00::/48"


def read(said: Any, *ranges: str) -> tuple[tuple[NodeBlock, ...], list[str]]:
    """The blocks of a pool with these ranges, and the problems."""
    problems: list[str] = []
    table = Table({"per_node": said}, ("per_node",), problems)
    return read_per_node(table, [parse_draft(part, None, None).to_pool_range() for part in ranges]), problems


@pytest.mark.parametrize(
    ("said", "ranges", "expected"),
    [
        ("/24", [V4], [(Family.V4, 24)]),
        (["26"], [V4, "10.9.0.0/24"], [(Family.V4, 26)]),
        (["/24", "/64"], [V4, V6], [(Family.V4, 24), (Family.V6, 64)]),
        (["/64", "/24"], [V4, V6], [(Family.V4, 24), (Family.V6, 64)]),
        ([], [V4], []),
    ],
)
def test_each_family_has_a_length(said: Any, ranges: list[str], expected: list[tuple[Family, int]]) -> None:
    """With two families, the longer prefix is that of IPv6."""
    blocks, problems = read(said, *ranges)

    assert problems == []
    assert expected == [(block.family, block.prefix_length) for block in blocks]
    assert read([f"/{block.prefix_length}" for block in blocks], *ranges) == (blocks, [])


@pytest.mark.parametrize(
    ("said", "ranges", "expected"),
    [
        (["/24"], [V4, V6], "one prefix length for each family (IPv4 and IPv6), not /24"),
        (["/24", "/28"], [V4, V6], "fd00::/48 has no whole /28"),
        (["/24", "/64"], [V4], "one prefix length for each family (IPv4), not /24, /64"),
        (["/64"], [V4], "one prefix length for each family"),
        (["/24"], [V4, "10.9.0.0/28"], "10.9.0.0/28 has no whole /24"),
        (["/24"], ["10.9.0.9-10.9.1.250"], "has no whole /24"),
        (["24 bits"], [V4], "expected a prefix length"),
        (24, [V4], "expected a list of strings"),
    ],
)
def test_blocks_that_do_not_fit_are_refused(said: Any, ranges: list[str], expected: str) -> None:
    """Per-node blocks that do not fit the pool are rejected with the reason."""
    _, problems = read(said, *ranges)

    assert len(problems) == 1
    assert problems[0].startswith("per_node: ")
    assert expected in problems[0]


def test_a_gateway_of_another_family_is_refused() -> None:
    """A gateway of another family is rejected with the same message as without `per_node`."""
    ranges = [{"range": V4, "gateway": "fd00::1"}]

    with pytest.raises(
        ValueError, match=r"^ranges\[0\]\.gateway: fd00::1 is not on the link of 10\.244\.0\.0/16$"
    ):
        parse_pool({"name": "p", "ranges": ranges, "per_node": ["/24"]})
