"""
Restores a backup into a running cluster.

The machines in a backup may still be using their addresses, so the cluster must not allocate those addresses
to other clients while the restore is in progress. A restore therefore has three steps, each of which is safe
to repeat:

1. Create the missing networks and pools, and put a *hold* on the addresses of the missing allocations. A hold
is a temporary reservation in a pool, from which only a restore can allocate.
2. Claim each missing allocation, which means requesting exactly its addresses for its key.
3. Lift the hold. It stays on the addresses whose claims failed, and on those of the missing allocations that
the user has not selected with `--node`, so that a later restore can still claim them.

A *record* is one allocation in the backup. A cluster is *rebuilt* if it is not the cluster from which the
backup was taken.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from ring.address import Range
from weaveipam.cli.backup.claimer import BackupClaimer
from weaveipam.cli.backup.file import Backup
from weaveipam.cli.backup.holds import GAP_MAX, Addresses
from weaveipam.cli.backup.members import Members, read_members
from weaveipam.cli.backup.node_blocks import Blocks, is_predictable, predict_blocks, read_blocks
from weaveipam.cli.backup.pools import PoolRestorer
from weaveipam.cli.cluster_requests import require_current_pools
from weaveipam.cli.common import ask, note, require_daemon
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.cli.records.listing import AllocationIndex, list_reachable, ready_status
from weaveipam.cli.records.predict import keys_of
from weaveipam.cli.records.results import Outcome, Result
from weaveipam.client import api
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.allocation_records import AllocationRecord


class Restoration(NamedTuple):
    """The results of a restore, or the predictions of a dry run."""

    networks: dict[str, Result]
    pools: PoolRestorer
    """The object that restored the pools, which has the result for each of them."""
    allocations: list[tuple[AllocationRecord, Result]]
    """Each selected record, with the result of claiming it."""


def restore_backup(
    backup: Backup, nodes: Collection[str], *, replace_pools: bool, dry_run: bool, timeout_s: float
) -> Restoration:
    """
    Restores the networks, pools and allocations of a backup.

    Args:
        backup: The contents of the backup file.
        nodes: The nodes whose allocations to restore. If this is empty, all allocations are restored.
        replace_pools: Whether existing pools get the settings in the backup.
        dry_run: Whether to only predict the results, without changing anything.
        timeout_s: How many seconds to wait for consensus on each pool change.

    Raises:
        Failure: the daemon is not ready, or has stopped responding. Any hold stays in place.
    """
    require_daemon()
    status = ready_status()
    if replace_pools and not dry_run:
        require_current_pools(timeout_s)
    members = read_members(status["name"])
    is_rebuilt = status["cluster_id"] != backup.cluster_id
    selected = [record for record in backup.allocations if not nodes or record.node in nodes]
    unselected = [record for record in backup.allocations if nodes and record.node not in nodes]
    all_addresses = Addresses.of(backup.allocations)
    existing = _list_related(backup.allocations, all_addresses)
    index = AllocationIndex(existing)

    def is_missing(record: AllocationRecord) -> bool:
        return _is_missing(record, index, is_rebuilt=is_rebuilt, must_be_on_own_node=record.node in nodes)

    missing_flags, missing_unselected = list(map(is_missing, selected)), list(filter(is_missing, unselected))
    missing_selected = [
        record for record, was_missing in zip(selected, missing_flags, strict=True) if was_missing
    ]
    restorer = PoolRestorer(
        overwrite=replace_pools, dry_run=dry_run, has_quorum=members.has_quorum, timeout_s=timeout_s
    )
    networks = restorer.create_networks(backup.networks)
    # In the backup's own cluster, the missing keys of other nodes were probably released on purpose.
    restorer.prepare(backup, Addresses.of([*missing_selected, *(missing_unselected if is_rebuilt else ())]))
    blocks = _determine_node_blocks(restorer, members, dry_run=dry_run)
    cluster = ClusterMap(restorer.pools, ask(api.ring()), members.running)
    claimer = BackupClaimer(members, restorer.pools, cluster, blocks, nodes, dry_run=dry_run)
    results = claimer.claim_all(selected, existing)
    failed = [
        allocation
        for (allocation, result), was_missing in zip(results, missing_flags, strict=True)
        if was_missing and result.reason
    ]
    restorer.finish(all_addresses, Addresses.of([*failed, *missing_unselected]))
    _warn_about_moved_keys(results, claimer, dry_run=dry_run)
    return Restoration(networks, restorer, results)


def _list_related(records: Sequence[AllocationRecord], addresses: Addresses) -> list[AllocationRecord]:
    """
    Returns the cluster's allocations that can affect the restore of these records.

    An allocation is relevant if it has the key or the sticky name of a record, or if it lies within `GAP_MAX`
    addresses of one. The others are dropped to save memory.
    """
    names = {text for record in records for text in (record.key, record.unique_name) if text}

    def is_related(allocation: AllocationRecord) -> bool:
        # A key that was renamed to avoid a collision has the form `KEY of NODE`.
        if (
            allocation.key in names
            or allocation.unique_name in names
            or allocation.key.rpartition(" of ")[0] in names
        ):
            return True
        return any(
            addresses.within(
                allocation.network, family, Range(max(0, span.start - GAP_MAX), span.stop + GAP_MAX)
            )
            for family, span, _ in allocation.addresses
        )

    return list_reachable(is_related)


def _is_missing(
    record: AllocationRecord, index: AllocationIndex, *, is_rebuilt: bool, must_be_on_own_node: bool
) -> bool:
    """
    Returns whether a record is missing from the cluster, so that its addresses need a hold.

    The record's address or key may now belong to a different allocation. In the cluster that the backup came
    from, that allocation is newer and takes precedence. In a rebuilt cluster it does not, because the machine
    in the backup still uses the address.

    `must_be_on_own_node` is set if the user has specified the record's node with `--node`. The record then
    also counts as missing if its key is on another node, because the restore will move the key back.
    """
    overlapping = index.of_addresses(record)
    for allocation in overlapping:
        if (allocation.ranges, allocation.unique_name) == (record.ranges, record.unique_name):
            if record.unique_name:
                return False
            if allocation.key in keys_of(record):
                return must_be_on_own_node and allocation.node != record.node
    return is_rebuilt or not (overlapping or index.of_key(record, record.node))


def _determine_node_blocks(restorer: PoolRestorer, members: Members, *, dry_run: bool) -> Blocks:
    """
    Returns which node has which block, for the pools that assign one block to each node (`per_node`).

    If the restore has just created such a pool, this waits until the nodes have claimed their blocks. A dry
    run predicts the blocks instead.
    """
    per_node_pools = restorer.pools.per_node_pools
    if not per_node_pools:
        return {}
    new_pools = [
        restorer.pools[name] for name in sorted(per_node_pools) if restorer.actions.get(name) == "create"
    ]
    nodes = [name for name, _ in members.running]
    if dry_run:
        return read_blocks() | predict_blocks(filter(is_predictable, new_pools), nodes)
    return read_blocks(len(predict_blocks(new_pools, nodes)), [pool.name for pool in new_pools])


def _warn_about_moved_keys(
    results: Sequence[tuple[AllocationRecord, Result]], claimer: BackupClaimer, *, dry_run: bool
) -> None:
    """
    Warns about keys that were restored on a node other than their original one.

    An ordinary key exists only on one daemon, so its client must send future requests to the new node.
    """
    moves = [
        (record.node, target)
        for record, result in results
        if result.outcome is Outcome.RESTORED and not record.unique_name
        if record.node not in {"", target := claimer.node_for(record)}
    ]
    if moves:
        origins, targets = (listed(sorted(set(names))) for names in zip(*moves, strict=True))
        note(
            f"keys of {origins} {'would be' if dry_run else 'were'} restored on {targets} ({len(moves)} in "
            "total). These keys are not cluster-wide, so their clients must use that daemon. If their node "
            "joins later, restore again with --node to move them back"
        )
