"""Collecting the allocations of a cluster, which may be large or changing."""

from __future__ import annotations

import tracemalloc
from pathlib import Path

import click
import pytest

from weaveipam import Client
from weaveipam.cli.backup.collect import collect_backup, merge_passes
from weaveipam.cli.flags import SOCKET
from weaveipam.integrations.migration.allocation_records import AllocationRecord, read_record


def record(key: str, host: int, node: str, name: str = "") -> AllocationRecord:
    """An allocation of one address."""
    return read_record({"key": key, "addresses": [{"range": f"10.0.0.{host}"}], "node": node, "name": name})


def test_an_allocation_in_transit_during_one_pass_is_kept() -> None:
    """An allocation that is in transit during either pass is still included in the backup."""
    early, late = record("a", 1, "n1"), record("b", 2, "n2")

    assert [early, late] == merge_passes([early], [late])


def test_the_second_pass_wins() -> None:
    """No address, key or name appears twice after it has moved, changed or been reassigned."""
    first = [record("a", 1, "n1"), record("b", 2, "n1"), record("c", 3, "n1"), record("d", 4, "n1", "db")]
    second = [record("a", 1, "n2"), record("b", 5, "n1"), record("e", 3, "n1"), record("f", 6, "n2", "db")]

    assert second == merge_passes(first, second)


def test_a_name_that_two_nodes_list_appears_once() -> None:
    """A name that two nodes list, as they do while a virtual machine migrates, appears only once."""
    both = [record("name/vm", 1, node, "vm") for node in ("n1", "n2")]

    assert both[1:] == merge_passes(both, both)


@pytest.mark.slow
def test_memory_does_not_depend_on_the_number_of_pods(place: Path) -> None:
    """Memory use does not grow with the number of pods, because their records are dropped as they arrive."""
    context = click.Context(click.Command("backup"))
    context.meta[SOCKET] = str(place)

    def peak_bytes() -> int:
        tracemalloc.start()
        with context:
            assert [] == collect_backup("", from_replicas=False).allocations
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        return peak

    peaks = []
    with Client(place) as client:
        client.create_pool("many", ranges=["10.64.0.0/16"])
        for first in (0, 1000):
            for number in range(first, first + 1000):
                client.allocate(f"pod-{number}", pool="many", durable=False, labels={"pod": f"{number:500}"})
            peaks.append(peak_bytes())

    assert peaks[1] < peaks[0] + 300_000
