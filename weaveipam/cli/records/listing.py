"""Lists the allocations of the whole cluster as records, and indexes them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from weaveipam.cli.common import Failure, ask, note, stream_allocations
from weaveipam.cli.output import StepCounter
from weaveipam.client import api
from weaveipam.client.silent_members import names_of
from weaveipam.integrations.migration.allocation_records import AllocationRecord, read_record
from weaveipam.integrations.migration.range_index import RangeIndex

if TYPE_CHECKING:
    from weaveipam.client import responses

LIST_WAIT_S = 10.0
"""How many seconds a member may take to send one page of its allocations."""


def ready_status() -> responses.Status:
    """Returns the daemon's status. Raises `Failure` if the daemon is not ready."""
    status = ask(api.STATUS)
    if not status["ready"]:
        raise Failure(f"the daemon is not ready: {status['why_not_ready'] or status['state']}")
    return status


def stream_records(unanswered: list[responses.SilentMember]) -> Iterator[AllocationRecord]:
    """Yields the cluster's allocations, shows the progress, and adds silent members to `unanswered`."""
    progress = StepCounter("allocations listed")
    for allocation in stream_allocations(api.cluster_allocations(wait_s=LIST_WAIT_S), unanswered):
        yield read_record(allocation)
        progress.step()


def list_reachable(keep: Callable[[AllocationRecord], object] = bool) -> list[AllocationRecord]:
    """Returns the reachable members' allocations that `keep` accepts, and warns about the other members."""
    unanswered: list[responses.SilentMember] = []
    records = [*filter(keep, stream_records(unanswered))]
    if unanswered:
        note(f"no response from {names_of(unanswered)}. Addresses that they own cannot be claimed")
    return records


class AllocationIndex:
    """An index of allocations by address, by key, and by sticky name or cluster-wide key."""

    def __init__(self, records: Iterable[AllocationRecord]) -> None:
        self._by_range: dict[str, RangeIndex[AllocationRecord]] = {}
        self._by_key: dict[tuple[str, str, str], AllocationRecord] = {}
        self._by_name: dict[tuple[str, str], AllocationRecord] = {}
        for record in sorted(records, key=lambda record: record.addresses):
            self.add(record)

    def add(self, record: AllocationRecord) -> None:
        """Adds an allocation to the index."""
        if record.network not in self._by_range:
            self._by_range[record.network] = RangeIndex()
        for address in record.addresses:
            self._by_range[record.network].add(address.family, address.range, record)
        self._by_key[record.network, record.node, record.key] = record
        if record.unique_name:
            self._by_name[record.network, record.unique_name] = record

    def of_addresses(self, record: AllocationRecord) -> list[AllocationRecord]:
        """Returns the allocations that overlap any address of `record`."""
        index = self._by_range.get(record.network)
        if index is None:
            return []
        return [
            allocation
            for address in record.addresses
            for allocation in index.overlapping(address.family, address.range)
        ]

    def of_key(self, record: AllocationRecord, node: str) -> AllocationRecord | None:
        """Returns the allocation with the record's cluster-wide name, or else with its key on `node`."""
        named = self._by_name.get((record.network, record.unique_name))
        return named or self._by_key.get((record.network, node, record.key))
