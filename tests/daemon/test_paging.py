"""Long responses of real daemons are assembled from pages."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from simulations.bench import daemons
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.daemon.paging import ALLOCATIONS, POOLS

pytestmark = pytest.mark.slow


def test_each_pool_is_in_each_answer_once(tmp_path: Path) -> None:
    """Each response lists each pool once, and names a member that is down once."""
    names = [f"p{number:03}" for number in range(2 * POOLS)]
    pools = tuple(f"{name}=10.{number // 256}.{number % 256}.0/24" for number, name in enumerate(names))
    with ExitStack() as stack:
        plans = (replace(each.plan, pools=pools) for each in daemons.cluster_daemons(tmp_path, 3, ""))
        first, _, off = members = [stack.enter_context(Daemon(plan)) for plan in plans]
        daemons.start_all(members)
        off.kill()
        counted, checked = first.ask("GET", "/v1/cluster/pools"), first.ask("GET", "/v1/cluster/check")
        others = [first.ask("GET", path)["pools"] for path in ("/v1/status", "/v1/changes/pools?after=0")]
        others.append(first.ask("GET", "/v1/pools"))
        metrics = list(text_string_to_metric_families(first.ask("GET", "/metrics")))

    assert [[pool["name"] for pool in listed] for listed in (counted["pools"], *others)] == [names] * 4
    assert {len(pool["nodes"]) for pool in counted["pools"]} == {len(checked["members"])} == {2}
    assert [member["name"] for member in counted["unanswered"]] == [off.name]
    for name in ("weaveipam_pool_owned_addresses", "weaveipam_pool_family_capacity_addresses"):
        (family,) = [family for family in metrics if family.name == name]
        assert [sample.labels["pool"] for sample in family.samples] == names


def test_a_long_list_has_all_allocations_with_their_ends(tmp_path: Path) -> None:
    """A long list contains all allocations with their expiry times, sorted by key."""
    with daemons.single_daemon(tmp_path) as daemon:
        daemons.start(daemon)
        daemon.terminate()
        daemons.add_allocations(daemon, ALLOCATIONS)
        daemons.start(daemon)
        daemon.ask("POST", "/v1/allocations", {"key": "last", "ttl": 600})
        listed = daemon.ask("GET", "/v1/allocations")

    assert [each["key"] for each in listed] == sorted({each["key"] for each in listed})
    assert [bool(each.get("expires_at")) for each in listed] == [False] * ALLOCATIONS + [True]
