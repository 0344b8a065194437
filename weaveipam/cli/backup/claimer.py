"""
Claims the allocations of a backup, each on the member that originally had it.

A *record* is one allocation in the backup, and to *claim* it is to request exactly its addresses. The daemon
that receives the claim depends on the record:

- An ordinary key exists only on one daemon, so it must return to its node if that node is still a member.
- A record with a *cluster-wide name* (`unique_name`) can be claimed on any daemon. Such a name is either a
  sticky name, which keeps its addresses after a release, or a key that is valid on all daemons.
- A pool with `per_node` assigns one block of addresses to each node, and an address can be claimed only on
  the node that has its block.

By the time of the claims, the restore has put a *hold* on the backup's addresses. This is a temporary
reservation that stops other clients from getting them (see `holds`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from ring.address import Range, blocks
from weaveipam.cli.backup.members import Members
from weaveipam.cli.backup.node_blocks import Blocks
from weaveipam.cli.common import Failure, ask
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.cli.records.predict import Prediction, fulfil, predict
from weaveipam.cli.records.prefetch import Wanted, wanted_addresses
from weaveipam.cli.records.requests import block_fields, request_for
from weaveipam.cli.records.results import Result
from weaveipam.client import api
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.node_blocks import block_size
from weaveipam.core.state.pools import Pools
from weaveipam.errors import RequestError
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange


class BackupClaimer:
    """
    Claims the records of a backup on the appropriate members.

    A dry run sends no claims, and instead validates each one in the same way as the daemon would.

    Args:
        members: The members of the cluster.
        pools: The cluster's pools, with their holds.
        cluster: The same pools, and the owners of their addresses.
        node_blocks: The node that has each block of the `per_node` pools. If it has no entries for a pool, a
            dry run assumes that each address is in the right node's block.
        selected_nodes: The nodes specified with `--node`. Their keys are moved back from other members.
        dry_run: Whether to only predict the results, without claiming anything.
    """

    def __init__(
        self,
        members: Members,
        pools: Pools,
        cluster: ClusterMap,
        node_blocks: Blocks,
        selected_nodes: Collection[str],
        *,
        dry_run: bool,
    ) -> None:
        self._cluster = cluster
        self._dry_run = dry_run
        self._members = members
        self._index = pools
        self._blocks = node_blocks
        self._pools_with_blocks = {name for name, _, _ in node_blocks}
        self._selected_nodes = selected_nodes

    def claim_all(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[tuple[AllocationRecord, Result]]:
        """
        Claims each missing record as a whole, and returns all records with their results, in order.

        Raises:
            Failure: a daemon stopped responding, or the claims keep timing out.
        """
        predictions = [*map(self._with_move, predict(records, existing, self.node_for, self._check))]
        if not self._dry_run:
            predictions = fulfil(predictions, partial(self._send, existing))
        return [(prediction.record, prediction.result) for prediction in predictions]

    def node_for(self, record: AllocationRecord) -> str:
        """
        Returns the name of the daemon that claims a record, which is normally the record's own node.

        There are three exceptions:

        - If the record's node is no longer a member, an address in a `per_node` pool goes to the node that
          owns it, and any other record goes to the local daemon.
        - A cluster-wide name goes to the local daemon if its node cannot accept claims.
        - A key goes to the local daemon if its address is in that daemon's block, and the user has specified
          the record's node with `--node`.
        """
        members = self._members
        if record.unique_name:
            if record.node in members.names and record.node not in members.unavailable:
                return record.node
            return members.local
        block_nodes = (self._node_with_block(record.network, address) for address in record.addresses)
        block_node = next(filter(None, block_nodes), "")
        if record.node in members.names:
            return (
                block_node
                if block_node == members.local and record.node in self._selected_nodes
                else record.node
            )
        if any(self._per_node_pool(record.network, address) for address in record.addresses):
            owners = (name for (name, _), _ in self._cluster.owners_of(record.network, record.addresses[0]))
            return block_node or next(owners, members.local)
        return members.local

    def _with_move(self, prediction: Prediction) -> Prediction:
        """Returns the prediction for a record, changed if its key exists, but on the wrong member."""
        record, node, _, existing = prediction
        if existing is None or existing.node == node:
            return prediction
        if record.unique_name or record.node not in self._members.names:
            return prediction  # any member can have it
        return prediction._replace(result=self._check_move(record, existing) or Result.restored())

    def _check_move(self, record: AllocationRecord, allocation: AllocationRecord) -> Result | None:
        """Returns a failure unless an allocation may be released, and claimed again on its record's node."""
        if record.node not in self._selected_nodes:
            detail = (
                f"the key is on {allocation.node}, so clients on {record.node} would get other addresses. "
                f"To move it, restore with --node {record.node}"
            )
            return Result.failed(Reason.CONFLICT, detail)
        if not self._members.has_quorum:
            # A move releases the key first. Only a hold, which needs a quorum, stops other clients from
            # getting its addresses in the meantime.
            detail = (
                f"moving the key from {allocation.node} needs a quorum of the electors. Run weaveipam check"
            )
            return Result.failed(Reason.NOT_READY, detail)
        return self._check(record)

    def _check(self, record: AllocationRecord) -> Result | None:
        target = self.node_for(record)
        if failure := self._cluster.check_pools(record) or self._check_blocks(record, target):
            return failure
        if why := self._members.unavailable.get(target):
            detail = f"{target} {why}. Restore again when it is back, upgraded or removed"
            return Result.failed(Reason.NOT_READY, detail)
        if record.unique_name and not self._members.has_quorum:
            return Result.failed(
                Reason.NOT_READY, "a name needs a quorum of the electors. Run weaveipam check"
            )
        if failure := self._cluster.check_owners(record):
            return failure
        return self._predict(record) if self._dry_run else None

    def _check_blocks(self, record: AllocationRecord, target: str) -> Result | None:
        """Returns a failure if a `per_node` pool cannot serve a record on the `target` node."""
        for address in record.addresses:
            pool = self._per_node_pool(record.network, address)
            if pool is None:
                continue
            if record.unique_name:
                return Result.failed(
                    Reason.INVALID, f"pool {pool.name} has per_node, so it cannot keep names"
                )
            block_node = self._node_with_block(record.network, address)
            # If the record's node is gone and no node has this block, `node_for` has chosen the member that
            # took over the address, so the claim can succeed there.
            has_taken_over = not (block_node or pool.pod_cidr or record.node in self._members.names)
            if (
                block_node == target
                or has_taken_over
                or (self._dry_run and pool.name not in self._pools_with_blocks)
            ):
                continue
            detail = f"{address} is not in the block that {record.node or target} has of pool {pool.name}"
            if block_node:
                detail += f". To move the key to {block_node}, restore there with --node {record.node}"
            return Result.failed(Reason.INVALID, detail)
        return None

    def _predict(self, record: AllocationRecord) -> Result | None:
        """Runs the daemon's request validation on a record's claim, and returns the failure, if any."""
        from weaveipam.core.requests.resolve import resolve  # noqa: PLC0415 - slow to import
        from weaveipam.daemon.claims import claim_request  # noqa: PLC0415 - slow to import

        try:
            queries = resolve(claim_request(request_for(record, self._cluster)), self._index, {})
        except RequestError as error:
            return Result.failed(Reason.INVALID, str(error))
        return Result.failed(queries.reason, queries.detail) if isinstance(queries, Refusal) else None

    def _per_node_pool(self, network: str, address: RecordedRange) -> Pool | None:
        """Returns the pool that contains an address if the pool has `per_node` blocks, otherwise None."""
        location = self._cluster.find_pool(network, address) if self._index.per_node_pools else None
        return location[0] if location and block_size(location[0], address.family) else None

    def _node_with_block(self, network: str, address: RecordedRange) -> str:
        """Returns the node whose block of a `per_node` pool contains an address, or an empty string."""
        if (pool := self._per_node_pool(network, address)) is None:
            return ""
        size = block_size(pool, address.family)
        return self._blocks.get(
            (pool.name, RingId(network, address.family), address.range.start // size * size), ""
        )

    def _send(self, existing: Sequence[AllocationRecord], missing: Sequence[Prediction]) -> list[Result]:
        """Releases the keys that are moving, and then sends the claims to their nodes."""
        from weaveipam.cli.records.concurrent_claims import restore_claims  # noqa: PLC0415 - slow to import

        for allocation in filter(None, (prediction.existing for prediction in missing)):
            if ask(api.release_at(allocation.node, allocation.key, allocation.network))["unanswered"]:
                raise Failure(
                    f"no response from {allocation.node}", "repeat the command to finish the restore"
                )
        prefetches = [
            (wanted.node, body)
            for wanted in wanted_addresses(missing, existing, self._cluster)
            for body in wanted.prefetches(self._transferable(wanted))
        ]
        prefetches += self._split_block_prefetches(missing)
        return restore_claims([prediction.claim(self._cluster) for prediction in missing], prefetches)

    def _transferable(self, wanted: Wanted) -> Sequence[Range]:
        """
        Returns the reserved addresses of a pool range that the claiming node does not own yet.

        The reserved addresses include the hold. A block of them can be transferred only from a single owner,
        so the ranges are split wherever the owner changes. The result is empty for a `per_node` pool.
        """
        node, pool, part, *_ = wanted
        if pool.per_node:
            return []
        reserved = (RecordedRange(part.family, span, "") for span in part.reserved)
        return [
            piece
            for span in reserved
            for (name, _), piece in self._cluster.owners_of(pool.network, span)
            if name != node
        ]

    def _split_block_prefetches(
        self, missing: Sequence[Prediction]
    ) -> Iterator[tuple[str, api.AllocationRequest]]:
        """
        Yields the prefetches for records whose allocated block is now divided among several owners.

        A prefetch transfers addresses to a node in advance. Each one here moves a part of the block to the
        node that will claim the whole block.
        """
        for record, node, *_ in missing:
            first = record.addresses[0]
            owned_parts = self._cluster.owners_of(record.network, first) if first.range.size > 1 else []
            if len(owned_parts) <= 1:
                continue
            for (owner, _), piece in owned_parts:
                if owner == node:
                    continue
                for block in blocks(piece):
                    pools = request_for(record, self._cluster)["pools"]
                    fields = block_fields(first.family, block)
                    yield node, {"key": "prefetch", "network": record.network, "pools": pools, **fields}
