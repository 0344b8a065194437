"""
Simulates damaged and restored stores, using the daemon's own code to choose the records that survive.

A real daemon recovers its store during startup. Here the recovery happens while the daemon is down, which
makes no difference to the other members.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from ring.ring import Peer
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.world import World
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.protocol.codec import OPTIONAL_KINDS, decode_record
from weaveipam.core.protocol.effects import Persist
from weaveipam.core.protocol.records import RollbackMark
from weaveipam.daemon.storage.identity import identity_record
from weaveipam.daemon.storage.recovery import choose_records, identity_text
from weaveipam.daemon.storage.restored import renewal_effects
from weaveipam.daemon.storage.salvage import Row, Salvage

PAGE_ROWS_MAX = 30
"""The most rows that are lost with one database page."""
UNREADABLE_CHANCE = 0.1
"""The probability that a damaged store is completely unreadable."""
LOST_PAGE_CHANCE = 0.4
"""The probability that the damage destroys a whole page rather than individual rows."""


def salvage(machine: Machine, rng: Random, kinds: tuple[str, ...] | None = None) -> None:
    """
    Damages the store of a daemon that is down, and replaces it with what the daemon would recover.

    Args:
        machine: The daemon's host.
        rng: The source of the damage, and of the random bits of the new identity.
        kinds: The values of `RecordKey.kind` whose records are corrupted, or None for random damage.
    """
    snapshot = machine.disk.snapshot()
    if snapshot.damaged or (kinds is None and rng.random() < UNREADABLE_CHANCE):
        machine.disk.damage()
        return
    owner = identity_text(map(decode_record, snapshot.records.values())).encode()
    # A row consists of the record's kind, key and value and, for some kinds, the identity that wrote it.
    rows: list[Row] = [
        (key.kind.encode(), key.key.encode(), value, *([owner] if key.kind in OPTIONAL_KINDS else []))
        for key, value in sorted(snapshot.records.items())
    ]
    unread_pages = 0
    if kinds is not None:
        rows = [_corrupt(row) if row[0].decode() in kinds else row for row in rows]
    elif rng.random() < LOST_PAGE_CHANCE:
        first, unread_pages = rng.randint(0, len(rows)), 1
        del rows[first : first + rng.randint(1, PAGE_ROWS_MAX)]
    else:
        for index in rng.sample(range(len(rows)), min(len(rows), rng.choice((1, 1, 3, 10)))):
            rows[index] = _corrupt(rows[index])
    recovery = choose_records(Salvage(tuple(rows), unread_pages), machine.incarnation_now, rng)
    machine.disk.replace_store(recovery.records)
    machine.identity_count += identity_record(recovery.records) is not None  # otherwise `start` counts it
    machine.disk.counters["salvaged"] += 1


def _corrupt(row: Row) -> Row:
    """Returns the row with one bit of its record flipped."""
    kind, key, value, *owner = row
    return kind, key, value[:-1] + bytes([value[-1] ^ 1]), *owner


def mark_restored(machine: Machine, rng: Random) -> None:
    """Gives a stopped daemon's store a new identity, as the first start after `weaveipam restored` does."""
    records = machine.disk.open().records
    if (identity := identity_record(records)) is not None:
        settings = replace(machine.settings, session=bytes(SESSION_BYTES))
        effects = renewal_effects(identity.peer, settings, records, machine.incarnation_now, rng)
        machine.disk.write([effect for effect in effects if isinstance(effect, Persist)])
        machine.identity_count += 1
        machine.disk.counters["marked-restored"] += 1
    machine.disk.close()


def is_witnessed(world: World, machine: Machine, witnesses: int) -> bool:
    """
    Returns whether at least `witnesses` running peers know of all of a daemon's allocations.

    A daemon raises its *rollback counter* after it has allocated addresses. A peer that has the
    latest counter can therefore detect a rollback of the daemon's disk.
    """
    own_counter = _stored_counter(machine, machine.identity)
    witness_count = sum(
        _stored_counter(other, machine.identity) == own_counter
        for other in world.running()
        if other is not machine
    )
    return not machine.has_uncounted_allocation and witness_count >= witnesses


def _stored_counter(machine: Machine, peer: Peer) -> int:
    """Returns the rollback counter that a host's disk has for an identity, or 0 if it has none."""
    value = machine.disk.snapshot().records.get(RollbackMark(peer, 0).record_key)
    record = None if value is None else decode_record(value)
    return record.counter if isinstance(record, RollbackMark) and record.peer == peer else 0
