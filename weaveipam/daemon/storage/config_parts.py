"""
Stores a large cluster configuration incrementally, so that a small change causes only a small write.

The configuration contains every pool and network. With thousands of pools, rewriting all of it whenever one
pool changes would be slow. The node still writes and reads a single `ConfigRecord`, but the store translates
that record into:

- the *whole* record, which is the last complete `ConfigRecord` that was written, and
- the *parts*, which are one record for each pool and network that has changed since then, and a `ConfigHead`
  with all remaining fields of the configuration.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from weaveipam.core.protocol.decisions import ClusterConfig, differences, with_changes
from weaveipam.core.protocol.records import (
    ConfigHead,
    ConfigNetwork,
    ConfigPool,
    ConfigRecord,
    Record,
    RecordKey,
)

WHOLE_MAX = 32
"""A configuration with up to this many ranges and networks fits in about one page, and is never split."""

CONFIG_KEY = RecordKey(ConfigRecord.kind, "")
PART_KINDS = ("ConfigHead", "ConfigPool", "ConfigNetwork")
"""The record kinds of the parts, as they appear in `RecordKey.kind`."""


class ConfigWrite(NamedTuple):
    """The database changes that store a new configuration."""

    records: dict[RecordKey, Record | None]
    """The records to write, by key. None means that the record is deleted."""
    drops_parts: bool
    """Whether to delete all records of `PART_KINDS`."""
    after: StoredConfig
    """The stored configuration after these changes are committed."""


@dataclass(frozen=True, slots=True)
class StoredConfig:
    """The cluster configuration as it is laid out in a store."""

    whole: ClusterConfig | None = None
    """The configuration in the `ConfigRecord`, or None if the store has none."""
    current: ClusterConfig | None = None
    """The effective configuration, which is `whole` with all parts applied."""
    has_parts: bool = False
    """Whether the store has records of `PART_KINDS`."""

    def _write_whole(self, config: ClusterConfig | None) -> ConfigWrite:
        """Returns the changes that store `config` as one record without parts, or delete it if None."""
        record = None if config is None else ConfigRecord(config)
        return ConfigWrite({CONFIG_KEY: record}, self.has_parts, StoredConfig(config, config))

    def write(self, config: ClusterConfig | None) -> ConfigWrite:
        """Returns the changes that store `config`, as parts if it is large."""
        whole, current = self.whole, self.current
        if whole is None or current is None or config is None or _is_small(config):
            return self._write_whole(config)
        head = ConfigHead(replace(config, pools=(), networks=()))
        records: dict[RecordKey, Record | None] = {head.record_key: head}
        for name, _, pool in differences(current.pools, config.pools):
            part = ConfigPool(name, pool)
            records[part.record_key] = part if pool or whole.pool(name) else None
        if config.networks is not current.networks:
            for name in set(config.networks).symmetric_difference(current.networks):
                network = ConfigNetwork(name, config.has_network(name))
                records[network.record_key] = None if network.exists == whole.has_network(name) else network
        return ConfigWrite(records, False, StoredConfig(whole, config, has_parts=True))


def _is_small(config: ClusterConfig) -> bool:
    # Every pool has a range, so the first `WHOLE_MAX + 1` pools are enough to decide.
    ranges = sum(len(pool.ranges) for pool in config.pools[: WHOLE_MAX + 1])
    return ranges + len(config.networks) <= WHOLE_MAX


def merge_parts(stored: Sequence[Record]) -> tuple[tuple[Record, ...], StoredConfig]:
    """
    Merges the stored parts into a single `ConfigRecord`, which is the form that the node expects.

    Returns the resulting records in their original order, and the layout of the configuration in the store.
    """
    kinds = {ConfigRecord, ConfigHead, ConfigPool, ConfigNetwork}
    # Filter once, because a store can hold a million other records.
    config_records = [record for record in stored if type(record) in kinds]
    whole = next((record.config for record in config_records if isinstance(record, ConfigRecord)), None)
    head = next((record.config for record in config_records if isinstance(record, ConfigHead)), None)
    if whole is None or head is None:
        return tuple(stored), StoredConfig(whole, whole)
    pool_parts = [record for record in config_records if isinstance(record, ConfigPool)]
    updated_pools = [record.pool for record in pool_parts if record.pool is not None]
    pools = with_changes(
        whole.pools, updated_pools, [record.name for record in pool_parts if record.pool is None]
    )
    exists = dict.fromkeys(whole.networks, True)
    exists.update(
        (record.name, record.exists) for record in config_records if isinstance(record, ConfigNetwork)
    )
    current = replace(head, pools=pools, networks=tuple(sorted(name for name in exists if exists[name])))
    records = (
        ConfigRecord(current) if type(record) is ConfigRecord else record
        for record in stored
        if type(record) is ConfigRecord or type(record) not in kinds
    )
    return tuple(records), StoredConfig(whole, current, has_parts=True)
