"""
Defines which allocations are replicated to the electors, and under which address they are stored.

A name's record is stored under its name address. That of a durable allocation without a name is stored under
one of its own addresses. In both cases, that address is the record's *place*.
"""

from __future__ import annotations

from ring.address import Range
from weaveipam.core.protocol.keys import GATEWAY, NODE
from weaveipam.core.protocol.sharing import share_labels, share_parts
from weaveipam.core.protocol.values import (
    KEPT_FROM_LABEL,
    MANAGED_BY_LABEL,
    NAMES,
    UNCONFIRMED,
    Allocation,
    shared_ring_id,
)
from weaveipam.core.state.name_store import NameStore, Place


def is_durable_record(allocation: Allocation) -> bool:
    """
    Returns whether an allocation is replicated in full, with its key and labels.

    For a sticky name, only the addresses are replicated. A node's own addresses are not replicated at all,
    because they end with their node.
    """
    if not allocation.durable:
        return False
    return allocation.cluster_wide or not (allocation.name or allocation.key.startswith(NODE))


def belongs_to_node(allocation: Allocation) -> bool:
    """Returns False for a gateway, which the pods of all nodes use, whichever node has reserved it."""
    return not allocation.key.startswith(GATEWAY)


def is_replicated(allocation: Allocation) -> bool:
    """Returns whether the electors store a record for an allocation."""
    return bool(allocation.name) or is_durable_record(allocation)


def record_place(allocation: Allocation) -> Place:
    """
    Returns the address under which the electors store the record of an allocation.

    That is its name address if it has one, and otherwise the first address of its last range.
    """
    last = allocation.addresses[-1]
    first = last.range if last.range.size == 1 else Range(last.range.start, last.range.start + 1)
    return shared_ring_id(allocation.network, last.family), first


def share_with_record(names: NameStore, allocation: Allocation) -> Allocation:
    """Returns an equal allocation that reuses the objects of its record in `names`, if there is one."""
    record = names.get(record_place(allocation)) if allocation.addresses else None
    return allocation if record is None else share_parts(allocation, record.kept)


def is_name_place(place: Place) -> bool:
    """Returns whether a record's place is a name address."""
    return place[1].start in NAMES


def replica_of(allocation: Allocation) -> Allocation | None:
    """Returns the part of an allocation that survives the loss of its daemon, or None if nothing does."""
    if is_durable_record(allocation):
        return as_claimed(allocation)
    if allocation.name and not allocation.cluster_wide:
        return allocation.as_idle()
    return None


def as_inherited(allocation: Allocation, removed: str) -> Allocation:
    """
    Labels an allocation with the name of the removed member from which an heir inherits it.

    The label stays until a client claims the allocation by repeating its request at the heir. So an
    allocation that already has the label keeps it, because its client still belongs to that earlier member.
    A gateway gets none, so that it is not released together with that member's clients.
    """
    if inherited_from(allocation) or not belongs_to_node(allocation):
        return allocation
    labels = tuple(sorted((*allocation.labels, (KEPT_FROM_LABEL, removed))))
    return allocation._replace(labels=share_labels(labels))


def as_claimed(allocation: Allocation) -> Allocation:
    """Removes the label that `as_inherited` adds. Other allocations are returned unchanged."""
    if not inherited_from(allocation):
        return allocation
    labels = tuple(label for label in allocation.labels if label[0] != KEPT_FROM_LABEL)
    return allocation._replace(labels=share_labels(labels))


def inherited_from(allocation: Allocation) -> str:
    """Returns the node from which an unclaimed allocation was inherited, or "" for any other allocation."""
    return next((value for name, value in allocation.labels if name == KEPT_FROM_LABEL), "")


def as_unconfirmed(allocation: Allocation) -> Allocation:
    """
    Labels an allocation whose release no quorum can prove or rule out, so that `check` reports it.

    A controller's allocation is returned unchanged, because the controller compares it with its object.
    """
    if MANAGED_BY_LABEL in dict(allocation.labels):
        return allocation
    labels = tuple(sorted({*allocation.labels, UNCONFIRMED}))
    return allocation._replace(labels=labels, changed=allocation.changed + 1)


def renamed_key(key: str, donor: str) -> str:
    """Returns the new key for a transferred allocation whose key is already in use on this daemon."""
    return f"{key} of {donor}"
