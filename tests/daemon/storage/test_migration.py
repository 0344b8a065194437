"""The records of older releases are updated when a store is opened. tests/e2e/test_releases.py has more."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Cooling, Frozen
from weaveipam.core.protocol.values import RingId
from weaveipam.daemon.storage.migration import migrate
from weaveipam.daemon.storage.store import Store
from weaveipam.errors import DiskFullError

V4 = RingId("default", Family.V4)
OLD = Frozen(V4, Range(4, 8)), Frozen(V4, Range(6, 9)), Cooling(V4, Range(4, 12)), Frozen(V4, Range(20, 21))
MIGRATED = {Cooling(V4, Range(4, 12)), Cooling(V4, Range(20, 21))}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A store with the records `OLD`."""
    with closing(Store.open(tmp_path / "db").store) as store:
        store.write([Persist(OLD, (), Durability.HOST)])
    return tmp_path / "db"


def test_frozen_ranges_become_cooldowns(path: Path) -> None:
    """No cooldown gets shorter, and the second start has nothing to do."""
    with closing((opened := Store.open(path)).store):
        assert set(migrate(opened).records) == MIGRATED

    with closing((opened := Store.open(path)).store):
        assert set(opened.records) == MIGRATED
        assert migrate(opened) is opened


class FullStore:
    """A store on a full disk."""

    def write(self, _writes: object) -> None:
        """Fails."""
        raise DiskFullError("no space left")

    def resume(self) -> None:
        """Accepts writes again."""


def test_a_full_disk_postpones_the_migration(path: Path) -> None:
    """The daemon starts with the old records, and the next start updates them."""
    with closing((opened := Store.open(path)).store):
        assert set(migrate(replace(opened, store=cast("Store", FullStore()))).records) == set(OLD)

    with closing((opened := Store.open(path)).store):
        assert set(migrate(opened).records) == MIGRATED
