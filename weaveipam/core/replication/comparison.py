"""
Corrects a possibly outdated disk with the records that `recall` has read from a quorum.

Suppose that a node is restored from last week's snapshot. Its disk still lists allocations that have since
been released, lacks newer ones, and has outdated TTLs. The rules are:

- An allocation with an unverified receipt that no longer has a record was released, so it is deleted.
- If its receipt does not prove that it ever had a record, it stays, and is labelled as unconfirmed.
- If a record and an allocation have the same key or address, the newer one wins (see `state.newest_record`).
- If a record of this node is missing from the disk, its allocation is stored, so that the key keeps its
  addresses. The allocation is foreign for now. If another member has inherited the addresses,
  `transfer.reclaim` gets them back.
- A name is not stored in this way, because clients get it from the member that owns its name address.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, ClusterConfig, NameRecord
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.records import Leased, Receipt
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.replication.replica_set import SELF_QUORUM_ELECTORS_MAX
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present
from weaveipam.core.state.newest_record import Newest, apply_newest, drop_outdated, is_same
from weaveipam.core.state.replicas import (
    as_inherited,
    as_unconfirmed,
    inherited_from,
    is_durable_record,
    record_place,
    renamed_key,
)


class Comparison:
    """One comparison of the disk with the records, under the configuration in which they were fetched."""

    def __init__(
        self, local: LocalState, membership: MembershipView, config: ClusterConfig, now: float
    ) -> None:
        self._local = local
        self._membership = membership
        self._config = config
        self._former_peers = config.former_peers
        self._now = now
        self._unverified = dict.fromkeys(local.allocations.receipts.unverified())
        self._unconfirmed_receipt = Receipt(local.me.incarnation)
        """The receipt for an allocation whose record is not known to be stored by a quorum."""

    def apply(self, records: Sequence[NameRecord] | None) -> list[Step]:
        """
        Keeps or deletes each unverified allocation, and adopts the records that the disk lacks.

        `records` is None if the cluster does not replicate yet. All allocations are then kept.
        """
        by_place = {record.place: record for record in records or ()}
        allocations = self._local.allocations
        # A record proves nothing about these, because this very disk may have stored it as an elector.
        unreplicated = {
            it for it in self._unverified if not (allocations.receipts.of(it) or Receipt(0)).number
        }
        outdated = [
            allocation
            for allocation in self._unverified
            if not self._survives(
                allocation, by_place.get(record_place(allocation)), is_known=records is not None
            )
        ]
        steps = drop_outdated(self._local, outdated, self._now)
        replicas = [(record, record.kept) for record in records or () if record.kept is not None]
        name = self._local.me.name
        # Handle this node's own records first, and older allocations before newer ones.
        for record, kept in sorted(replicas, key=lambda pair: (pair[0].origin != name, pair[1].since)):
            steps += self._compare(record, kept)
        for allocation in self._unverified:
            has_stayed = allocations.get(allocation.network, allocation.key) is allocation
            if has_stayed and (allocation in unreplicated or allocations.receipts.of(allocation) is None):
                steps.append(self._local.update_allocation(allocation, as_unconfirmed(allocation), self._now))
        return steps

    def _survives(self, allocation: Allocation, record: NameRecord | None, *, is_known: bool) -> bool:
        """
        Returns whether an unverified allocation is kept. If so, its receipt becomes verified.

        Args:
            allocation: The unverified allocation.
            record: The electors' record under the allocation's address, or None if they have none.
            is_known: Whether the electors have listed their records.
        """
        allocations, me = self._local.allocations, self._local.me
        receipt = allocations.receipts.of(allocation)
        assert receipt is not None, "only a receipt makes an allocation unverified"
        # Whether the lack of a record would prove that the allocation was released.
        absence_proves_release = is_known and self._would_have_record(receipt)
        if record is not None and is_same(allocation, record.kept):
            allocations.receipts.set(
                allocation,
                receipt._replace(incarnation=me.incarnation)
                if absence_proves_release
                else self._unconfirmed_receipt,
            )
        elif absence_proves_release:
            return False
        else:
            allocations.receipts.set(allocation, None)
        allocations.queue_for_replication(record_place(allocation))
        return True

    def _would_have_record(self, receipt: Receipt) -> bool:
        """
        Returns whether the record of an allocation with this receipt cannot have been lost.

        If so, the lack of a record proves that the allocation was released.
        """
        config = self._config
        if not 0 < receipt.number <= config.number:
            return False
        # A removal with `--survivors` can lose records. Each one skips `SURVIVORS_SKIP` decision numbers.
        skips = (config.number - receipt.number) // SURVIVORS_SKIP
        if skips != 1 or receipt.partner is None or len(config.electors) > SELF_QUORUM_ELECTORS_MAX:
            return skips == 0
        # In a cluster of two, the record is safe if the other member has survived and passed it on.
        return is_present(receipt.partner, self._membership) and receipt.partner not in self._former_peers

    def _compare(self, record: NameRecord, replica: Allocation) -> list[Step]:
        """
        Reconciles the disk with one record, unless the record belongs to another node.

        `replica` is the allocation that the record contains.
        """
        local, me = self._local, self._local.me
        holder = local.holder_at(record.ring, record.address.start)
        # A ring that still names a removed identity is outdated, so the record may be any node's.
        is_earlier = local.is_earlier(holder) and holder not in self._config.removed_peers
        is_on_disk = is_same(local.allocations.at(record.ring, record.address.start), replica)
        # This daemon is the holder if an heir has already returned the address for the key on the disk.
        is_own = is_on_disk if holder == me else is_earlier or record.origin == me.name
        if not is_own:
            return []
        if not is_on_disk:
            if local.names.has_tombstone(record):
                return self._end_record(record) if is_earlier else []
            if not replica.name:
                replica = replica._replace(key=self._key_for(replica, record.origin, is_earlier=is_earlier))
        newest, steps = apply_newest(local, replica, self._is_from_disk, self._now)
        if newest is Newest.BOTH:
            self._ensure_receipt(record)
        if newest is Newest.DISK and is_earlier and not replica.name:
            return self._end_record(record)
        is_owned = any(local.rings.owns(ring, addresses) for ring, addresses in replica.ranges)
        if newest is not Newest.RECORD or replica.name or is_owned:
            return steps
        local.receive_allocation(adopted := as_inherited(replica, record.origin or me.name))
        local.allocations.receipts.set(adopted, self._unconfirmed_receipt)
        return [*steps, Persist((Leased(adopted),), (), Durability.HOST)]

    def _is_from_disk(self, allocation: Allocation) -> bool:
        """Returns whether an earlier identity made an allocation, even if its address was reclaimed."""
        return allocation in self._unverified or self._local.foreign.includes(allocation)

    def _ensure_receipt(self, record: NameRecord) -> None:
        """Notes that the durable allocation at a record's place has that record."""
        allocations = self._local.allocations
        allocation = allocations.at(record.ring, record.address.start)
        if allocation is not None and is_durable_record(allocation):
            allocations.receipts.set(
                allocation, allocations.receipts.of(allocation) or self._unconfirmed_receipt
            )

    def _key_for(self, replica: Allocation, origin: str, *, is_earlier: bool) -> str:
        """
        Returns the key under which to store an allocation that was made on the node `origin`.

        Two nodes can use the same key for unrelated allocations. So the key is renamed for as long as it
        collides with an allocation from a different or unknown node.
        """
        name = self._local.me.name
        key = replica.key if is_earlier else replica.key.removesuffix(renamed_key("", name))
        while (allocation := self._local.allocations.get(replica.network, key)) is not None:
            if (inherited_from(allocation) or name) == origin:
                break
            key = renamed_key(key, origin or name)
        return key

    def _end_record(self, record: NameRecord) -> list[Step]:
        """Stores and queues the tombstone that an earlier identity failed to send for a record."""
        self._local.allocations.queue_for_replication(record.place)
        return [*self._local.names.add_tombstones([NameRecord(record.ring, record.address, record.token)])]
