"""The search for duplicate IPs in the allocations of a cluster."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.cli.check.duplicate_ips import duplicate_ip_problem, find_duplicate_ips


def allocation(node: str, key: str, *ranges: str, network: str = "default") -> Any:
    """An allocation of a node."""
    addresses = [{"range": addresses} for addresses in ranges]
    return {"node": node, "key": key, "network": network, "addresses": addresses}


@pytest.mark.parametrize("chunk_size", [1, 2, 100])
def test_addresses_in_use_twice_are_found(chunk_size: int) -> None:
    """Duplicate IPs are found in blocks, in both families, and in lists too long to sort in memory."""
    listed = [
        allocation("a", "block", "10.0.0.16/28"),
        allocation("a", "k1", "10.0.0.1", "fd00::1"),
        allocation("b", "k2", "10.0.0.2"),
        allocation("b", "k3", "10.0.0.31"),
        allocation("b", "k4", "10.0.0.17"),
        allocation("c", "k5", "fd00::1"),
        allocation("c", "k6", "10.0.0.2", network="blue"),
    ]
    pairs = [tuple(use.key for use in pair) for pair in find_duplicate_ips(listed, chunk_size)]

    assert [("block", "k4"), ("block", "k3"), ("k1", "k5")] == pairs
    detail = duplicate_ip_problem(next(find_duplicate_ips(listed))).detail
    assert detail.startswith("10.0.0.17 is in use twice: by block on a and k4 on b.")


def test_only_one_shared_name_may_have_an_address_twice() -> None:
    """The allocations of a migrating machine do not conflict with each other, but do with any other key."""
    keys = {"a": "name/vm", "b": "shared-name/vm", "c": "shared-name/vm"}
    machine = [allocation(node, key, "10.0.0.1") for node, key in keys.items()]

    assert not list(find_duplicate_ips(machine))
    for key in ("key", "shared-name/other", "web"):
        assert list(find_duplicate_ips([*machine, allocation("d", key, "10.0.0.1")]))
