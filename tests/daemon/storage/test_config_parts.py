"""A store writes only the changes of a large configuration, and returns it whole."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.codec import encode_record
from weaveipam.core.protocol.decisions import ClusterConfig, Command
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import ConfigRecord
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.daemon.storage.config_parts import WHOLE_MAX, StoredConfig
from weaveipam.daemon.storage.store import Store

ME = Peer("me", 1)
NOTHING = Command((), (), (ME,), by_majority=True)


def pool(number: int, size: int = 8) -> Pool:
    """A pool of one range."""
    return Pool(
        f"p{number:05}", "default", (PoolRange(Family.V4, Range(number << 8, (number << 8) + size), 24),)
    )


def having(count: int) -> ClusterConfig:
    """A configuration with so many pools."""
    return ClusterConfig(1, (ME,), tuple(map(pool, range(count))), by_majority=True)


def write(store: Store, config: ClusterConfig) -> None:
    """Store a configuration, as a node does."""
    store.write([Persist((ConfigRecord(config),), (), Durability.PROCESS)])


def killed(directory: Path, copy: Path) -> Path:
    """The path of a store as a killed daemon leaves it."""
    return shutil.copytree(directory, copy) / "db"


def kinds(path: Path) -> list[str]:
    """The kind of each row in a store that is not open."""
    with closing(sqlite3.connect(path)) as connection:
        return [kind for (kind,) in connection.execute("SELECT kind FROM records")]


def test_a_change_writes_as_much_with_any_number_of_pools() -> None:
    """The 5,000th pool takes no more bytes than the 100th."""

    def written(config: ClusterConfig) -> int:
        after = config.after(replace(NOTHING, put=(pool(20_000),), open=("red",)))
        records = StoredConfig(config, config).write(after).records.values()
        return sum(len(encode_record(record)) for record in records if record is not None)

    assert written(having(99)) == written(having(4_999)) < 200


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.computes
def test_the_last_configuration_is_read(seed: int, tmp_path: Path) -> None:
    """The latest configuration is read back after a kill at any time, and after a clean shutdown."""
    rng, config, path = Random(seed), having(WHOLE_MAX), tmp_path / "0" / "db"
    store = Store.open(path).store
    for step in range(1, 60):
        number, network = rng.randrange(WHOLE_MAX - 3, WHOLE_MAX + 6), rng.choice("abc")
        commands = [replace(NOTHING, put=(pool(number, step),)), replace(NOTHING, drop=(pool(number).name,))]
        commands += [replace(NOTHING, open=(network,)), replace(NOTHING, close=(network,))]
        write(store, config := config.after(rng.choice(commands)))
        if step % 12 == 0:
            path = killed(path.parent, tmp_path / str(step))
            store.close()
            opened = Store.open(path)
            store = opened.store
            assert (ConfigRecord(config),) == opened.records == store.read()
    store.close()

    with closing((opened := Store.open(path)).store):
        assert (ConfigRecord(config),) == opened.records


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (replace(NOTHING, put=(pool(201),)), ["Chartered", "ConfigHead", "ConfigPool", "ConfigPool"]),
        (replace(NOTHING, drop=(pool(200).name,)), ["Chartered", "ConfigHead"]),
    ],
)
def test_parts_do_not_stay(last: Command, expected: list[str], tmp_path: Path) -> None:
    """A pool that was created and deleted leaves no parts."""
    with closing(Store.open(tmp_path / "data" / "db").store) as store:
        write(store, config := having(100))
        write(store, config := config.after(replace(NOTHING, put=(pool(200),))))
        write(store, config.after(last))

        assert expected == kinds(killed(tmp_path / "data", tmp_path / "copy"))
