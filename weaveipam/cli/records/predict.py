"""
Predicts the result of claiming records, by comparing them with a cluster's allocations.

Only the missing records are then claimed, so imports and restores are safe to repeat, and a dry run stops
after the prediction. This module sends no requests.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from weaveipam.cli.output import with_progress
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.cli.records.listing import AllocationIndex
from weaveipam.cli.records.requests import request_for, temporary_key
from weaveipam.cli.records.results import Claim, Result
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.wording import OTHER_KEY_ADVICE
from weaveipam.integrations.migration.allocation_records import AllocationRecord


class Prediction(NamedTuple):
    """What will become of one record."""

    record: AllocationRecord
    """The record, with a new key if another node's record has the same key."""
    node: str
    """The daemon that receives the claim."""
    result: Result
    existing: AllocationRecord | None = None
    """The allocation that makes a claim unnecessary, which may be on another daemon than `node`."""

    @property
    def needs_claim(self) -> bool:
        """Whether the record is missing, and nothing is known to prevent its claim."""
        return self.result == Result.restored()

    def claim(self, cluster: ClusterMap) -> Claim:
        """Returns the claim for the record."""
        return Claim(self.node, request_for(self.record, cluster), release=self.record.is_idle)


def predict(
    records: Sequence[AllocationRecord],
    existing: Iterable[AllocationRecord],
    node_for: Callable[[AllocationRecord], str],
    check: Callable[[AllocationRecord], Result | None],
) -> list[Prediction]:
    """
    Returns a prediction for each record as a whole, in the order of the records.

    Args:
        records: The allocations that should exist.
        existing: The cluster's allocations.
        node_for: Returns the daemon that should have a record.
        check: Returns a failure if a record with free addresses cannot be claimed.
    """
    allocations = AllocationIndex(existing)
    nodes = [*map(node_for, records)]
    renamed = _with_unique_keys(records, nodes)
    predictions: dict[int, Prediction] = {}
    by_address = sorted(range(len(records)), key=lambda index: records[index].addresses)
    for index in with_progress(by_address, "allocations checked"):
        original, record, node = records[index], renamed[index], nodes[index]
        if holder := next(iter(allocations.of_addresses(record)), None):
            prediction = _compare(record, node, holder, keys_of(original))
        elif same_key := allocations.of_key(record, node) or allocations.of_key(original, original.node):
            prediction = Prediction(record, node, _key_conflict(same_key))
        else:
            prediction = Prediction(record, node, check(record) or Result.restored())
        if prediction.needs_claim:
            allocations.add(replace(record, node=node))
        predictions[index] = prediction
    return [predictions[index] for index in range(len(records))]


def _compare(
    record: AllocationRecord, node: str, holder: AllocationRecord, keys: Collection[str]
) -> Prediction:
    """Predicts the result for a record whose addresses `holder` uses. The record may have any of `keys`."""
    claim, present = Prediction(record, node, Result.restored()), Prediction(record, node, Result.present())
    if holder.ranges != record.ranges or holder.unique_name != record.unique_name:
        return Prediction(record, node, _in_use(holder))
    if record.name and holder.key == temporary_key(record):  # an interrupted command has left the key behind
        return claim._replace(node=holder.node) if record.is_idle else claim
    if record.is_idle:
        return present._replace(existing=holder)
    if holder.is_idle:  # the claim only attaches the record's key to the name
        return claim
    if holder.key not in keys:
        return Prediction(record, node, _in_use(holder))
    if record.durable and not holder.durable and holder.node == node:
        return claim if holder.key == record.key else present  # a claim with its key makes it durable
    return present._replace(existing=holder)


def _with_unique_keys(records: Sequence[AllocationRecord], nodes: Sequence[str]) -> list[AllocationRecord]:
    """
    Returns the records, with new keys for those that would collide on their `nodes`.

    Two nodes can each have a key `web`. If both records are now claimed on one daemon, one of the keys
    becomes `web of NODE`, as in `weaveipam leave`. A cluster-wide key keeps its name, or else a record that
    returns to its own node, or else the first one.
    """
    placed = list(zip(records, nodes, strict=True))
    cluster_wide = [(record, node) for record, node in placed if record.cluster_key]
    keepers: dict[tuple[str, str, str], str] = {}
    """The original node of the record that keeps a key, by network, key and daemon."""
    for candidates in (cluster_wide, placed):
        at_home = [(record, node) for record, node in candidates if record.node == node]
        for record, node in (*at_home, *candidates):
            keepers.setdefault((record.network, record.key, node), record.node)

    def with_unique_key(record: AllocationRecord, node: str) -> AllocationRecord:
        if record.cluster_key or record.is_idle or keepers[record.network, record.key, node] == record.node:
            return record
        return replace(record, key=keys_of(record)[1])

    return [with_unique_key(record, node) for record, node in placed]


def predict_address(
    record: AllocationRecord,
    node: str,
    allocations: AllocationIndex,
    check: Callable[[AllocationRecord], Result | None],
) -> Result:
    """Predicts the result of claiming a record with one address on `node`. `check` is as for `predict`."""
    same_key = allocations.of_key(record, node)
    if same_key and record.ranges <= same_key.ranges:
        return Result.present()
    for allocation in allocations.of_addresses(record):
        if allocation.key != record.key:
            return _in_use(allocation)
    return check(record) or (_key_conflict(same_key) if same_key else Result.restored())


def fulfil(
    predictions: Sequence[Prediction], send: Callable[[Sequence[Prediction]], Sequence[Result]]
) -> list[Prediction]:
    """Lets `send` make the necessary claims, sorted by address, and returns all entries with real results."""
    missing = [index for index, prediction in enumerate(predictions) if prediction.needs_claim]
    missing.sort(key=lambda index: predictions[index].record.addresses)
    results = send([predictions[index] for index in missing]) if missing else ()
    fulfilled = list(predictions)
    for index, result in zip(missing, results, strict=True):
        fulfilled[index] = predictions[index]._replace(result=result)
    return fulfilled


def _in_use(allocation: AllocationRecord) -> Result:
    addresses = ", ".join(map(str, allocation.addresses))
    return Result.failed(Reason.IN_USE, f"key {allocation.key} has {addresses} at {allocation.node}")


def _key_conflict(allocation: AllocationRecord) -> Result:
    addresses = ", ".join(map(str, allocation.addresses))
    detail = f"key {allocation.key} already has {addresses} at {allocation.node}. {OTHER_KEY_ADVICE}"
    return Result.failed(Reason.CONFLICT, detail)


def keys_of(record: AllocationRecord) -> tuple[str, str]:
    """Returns a record's key, and the key that replaces it on a daemon where the first is already in use."""
    from weaveipam.core.state.replicas import renamed_key  # noqa: PLC0415 - slow to import

    return record.key, renamed_key(record.key, record.node)
