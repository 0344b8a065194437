"""The differences between the running configuration and a new one."""

from __future__ import annotations

from weaveipam.config.config import load
from weaveipam.config.pools import parse_pool
from weaveipam.config.reload_plan import Difference, option_differences, pool_differences


def test_options_are_shown_as_in_a_file() -> None:
    """Each changed option is shown with its old and new value, as they are written in a file."""
    before, after = (load({"join": join}, {}, None, host_name="host") for join in ((), ("a:1",)))

    assert (Difference("join", [], ["a:1"]),) == option_differences(before, after, ["join"])


def test_only_changed_settings_of_a_pool_are_shown() -> None:
    """Only the changed settings of a pool and of its ranges are shown. A new pool is shown in full."""
    held = parse_pool({"name": "p", "ranges": ["10.0.0.0/24", "10.1.0.0/24"], "limit": 9, "gateway": "none"})
    wanted = parse_pool({"name": "p", "ranges": ["10.0.0.0/24", "10.2.0.0/24"], "vlan": 7})

    assert (
        Difference(
            "ranges", ["10.0.0.0/24", "10.1.0.0/24"], [{"range": f"10.{n}.0.0/24", "vlan": 7} for n in (0, 2)]
        ),
        Difference("gateway", "none", None),
        Difference("limit", 9, None),
    ) == pool_differences(held, wanted)
    assert (Difference("ranges", [], ["10.9.0.0/24"]),) == pool_differences(
        None, parse_pool({"name": "q", "ranges": ["10.9.0.0/24"]})
    )
    grown = parse_pool(
        {"name": "p", "ranges": ["10.0.0.0/24", "10.1.0.0/24", "10.2.0.0/24"], "limit": 9}, held
    )
    assert (Difference("ranges", [], ["10.2.0.0/24"]),) == pool_differences(held, grown)


def test_a_range_without_a_gateway_shows_none() -> None:
    """A range without a gateway shows the value `none`, as an operator writes it."""
    ranges = ["10.0.0.0/24", {"range": "10.1.0.0/24", "gateway": "none"}]

    assert (Difference("ranges", [], ranges),) == pool_differences(
        None, parse_pool({"name": "p", "ranges": ranges})
    )
