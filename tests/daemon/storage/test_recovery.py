"""The choice of records for the replacement of a damaged store, and crashes during the replacement."""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Admitted, Identity, Leased, PendingGrant, Record, RosterEntry
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.daemon.storage.damage import damage_problems
from weaveipam.daemon.storage.recovery import recover
from weaveipam.daemon.storage.salvage import Salvage
from weaveipam.daemon.storage.store import Store
from weaveipam.errors import OtherReleaseError

ME, OTHER = Peer("node-1", 7), Peer("node-2", 1)

KILLED_AT_STEP = """
import os, signal, sys
from pathlib import Path
from weaveipam.daemon.storage.store import Store
steps = iter(range(int(sys.argv[2]), -1, -1))
def count(event, args):
    if event in ("os.rename", "sqlite3.connect") and next(steps) == 0:
        os.kill(os.getpid(), signal.SIGKILL)
sys.addaudithook(count)
Store.open(Path(sys.argv[1]))
"""


def allocation(key: str, address: int) -> Allocation:
    """An allocation of one address."""
    return Allocation(
        key, "default", (Assigned("pool", Family.V4, Range(address, address + 1), 24, None),), True
    )


def recovered(records: Sequence[Record]) -> tuple[Record, ...]:
    """The content of the new store if these records are intact."""
    rows = [(*map(str.encode, record.record_key), codec.encode_record(record)) for record in records]
    return recover(Salvage(tuple(rows), 0)).records


def test_the_identity_is_replaced() -> None:
    """
    The new identity is newer than the stored one, even if that is from the future.

    It keeps the name and the machine, and is not admitted.
    """
    future = Peer("node-1", 1 << 62)

    (identity,) = recovered([Identity(future, "machine"), Admitted(1), RosterEntry(OTHER)])

    assert isinstance(identity, Identity)
    assert ("node-1", "machine") == (identity.peer.name, identity.machine)
    assert identity.peer > future


def test_allocations_return_from_unacknowledged_grants() -> None:
    """
    Allocations are recovered from unacknowledged grants.

    A stored allocation takes precedence, so no address ends up with two keys.
    """
    run, stored = Run(0, 9, Token(0, 1), OTHER, ME), Leased(allocation("stored", 1), "boot")
    sent = (allocation("sent", 2), allocation("same address", 1))
    grant = PendingGrant(1, OTHER, RingId("default", Family.V4), (run,), allocations=sent)
    arrived = replace(grant, grant=2, allocations=(allocation("arrived", 3),), acknowledged=True)

    assert (stored, Leased(sent[0])) == recovered([grant, arrived, stored])


def test_a_record_of_a_later_release_stops_the_recovery() -> None:
    """A record from a later release stops the recovery, because only that release knows if it is needed."""
    body = b"\x92\x63\x01"
    with pytest.raises(OtherReleaseError):
        recover(Salvage(((b"New", b"", b"\x01" + codec._record_digest(body) + body),), 0))


@pytest.mark.slow
def test_a_crash_at_any_step_loses_nothing(tmp_path: Path) -> None:
    """After a crash at any step, the next start has the WAL's allocation, a new identity, and one finding."""
    record, source = Leased(allocation("web", 1)), tmp_path / "db"
    store = Store.open(source).store
    store.write([Persist((Identity(ME), record), (), Durability.HOST)])
    database, wal = b"x" + source.read_bytes()[1:], (tmp_path / "db-wal").read_bytes()
    store.close()
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}

    for step in itertools.count():
        path = tmp_path / str(step) / "db"
        path.parent.mkdir()
        path.write_bytes(database)
        path.with_name("db-wal").write_bytes(wal)
        command = [sys.executable, "-c", KILLED_AT_STEP, str(path), str(step)]
        status = subprocess.run(command, env=environment, check=False).returncode
        opened = Store.open(path)
        opened.store.close()

        identity, *others = opened.records
        assert isinstance(identity, Identity)
        assert (True, [record]) == (identity.peer > ME, others)
        assert ["(allocations: 1)" in problem.detail for problem in damage_problems(path)] == [True]
        assert wal == path.with_name("db.corrupt-1-wal").read_bytes()
        if status != -signal.SIGKILL:
            break

    assert (0, True) == (status, step > 5)
