"""
Keeps a new cluster from allocating addresses that machines from the previous cluster may still use.

Those addresses are listed in an *export*, a backup file in the data directory (see `export`). A pool's *hold*
is a set of addresses that it does not allocate until a restore claims them. The guard adds each exported
address to the hold of every pool that contains it, and reports each export in `weaveipam check`.

Each address is added only once, so that a restore or `pool change --clear hold` lifts the hold permanently. A
hidden file next to the export, with the suffix `.held`, lists the addresses that have already been added.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TypeAlias

from ring.address import Range, format_range, meeting, parse_range, subtract, union
from weaveipam.config.pool_holds import hold_of, join_ranges, ranges_per_part, with_hold
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Pool, RingId, by_ring
from weaveipam.core.protocol.wording import listed
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.previous_cluster.export import PREFIX, SUFFIX
from weaveipam.system import files

KIND = "previous-allocations"
"""The kind of the finding that reports an export."""
RETRY_S = 1.0
"""Seconds between attempts while the daemon is not ready, or after a pool change was rejected."""
REVIEW_S = 30.0
"""Seconds between checks of the pools, unless a decision triggers one sooner."""

Addresses: TypeAlias = Mapping[RingId, Sequence[Range]]
"""Sorted, disjoint address ranges for each ring."""


class Export:
    """One export file and its addresses. An unreadable file has no addresses."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.cluster = path.name.removeprefix(PREFIX).removesuffix(SUFFIX)
        self._held_path = path.with_name(f".{path.name}.held")
        entries: list[Sequence[str]] = []
        self.addresses: Addresses = {}
        self._held: Addresses = {}
        with suppress(OSError, ValueError, LookupError, TypeError):
            for allocation in json.loads(path.read_bytes())["allocations"]:
                entries += [(allocation["network"], address["range"]) for address in allocation["addresses"]]
            self.addresses = _parse(entries)
            self._held = _parse(json.loads(self._held_path.read_bytes()))

    def pending(self) -> Addresses:
        """Returns the addresses that have never been added to a pool's hold."""
        return {ring: subtract(parts, self._held.get(ring, ())) for ring, parts in self.addresses.items()}

    def note_holds(self, pools: Iterable[Pool]) -> None:
        """
        Records which exported addresses these pools hold.

        If the disk is full, the record is only kept in memory, and the addresses are held again after a
        restart.
        """
        holds = ((RingId(pool.network, family), held) for pool in pools for family, held in hold_of(pool))
        held_ranges = [
            (ring, part) for ring, held in holds for part in meeting(self.addresses.get(ring, ()), held)
        ]
        held_ranges += [(ring, part) for ring, parts in self._held.items() for part in parts]
        if (merged := _merge(held_ranges)) == self._held:
            return
        self._held = merged
        entries = [
            (ring.network, format_range(ring.family, part)) for ring in merged for part in merged[ring]
        ]
        with suppress(OSError):
            files.replace(self._held_path, json.dumps(entries).encode() + b"\n", 0o600)


class Guard:
    """Protects the addresses in the exports that exist at startup, until their files are deleted."""

    def __init__(self, data_dir: Path) -> None:
        self._initial_exports = [Export(path) for path in sorted(data_dir.glob(f"{PREFIX}*{SUFFIX}"))]
        self._changed = asyncio.Event()

    def with_holds(self, settings: NodeSettings) -> NodeSettings:
        """Adds the holds to the initial pools, so that a new cluster has them before it serves any client."""
        pools = settings.pools
        for export in self._exports():
            pools = _add_holds(pools, export.pending())
        return replace(settings, pools=pools)

    def wake(self) -> None:
        """Tells `run` that the pools may have changed."""
        self._changed.set()

    async def run(self, ask: Ask) -> None:
        """Adds addresses to holds as soon as a pool contains them. Returns when no export is left."""
        while self._exports():
            self._changed.clear()
            is_done = await self._reconcile(ask)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), REVIEW_S if is_done else RETRY_S)

    def problems(self) -> list[Problem]:
        """Returns one finding for each export."""
        return [_describe(export) for export in self._exports()]

    def _exports(self) -> list[Export]:
        return [export for export in self._initial_exports if export.path.exists()]

    async def _reconcile(self, ask: Ask) -> bool:
        """Updates the holds. Returns whether every pending address that lies in a pool is now held."""
        status = await ask(GetStatus(only_pools=()))
        if not isinstance(status, Status) or not status.cluster_id:
            return False
        is_done = True
        for export in self._exports():
            if export.cluster != status.cluster_id:
                is_done &= await _hold_addresses(export, ask)
                continue
            # The export is from this very cluster, as on a cloned disk, so nothing was lost.
            with suppress(OSError):
                export.path.unlink()
        return is_done


async def _hold_addresses(export: Export, ask: Ask) -> bool:
    """Adds an export's pending addresses to the pools' holds. Returns whether all changes succeeded."""
    if not any(export.pending().values()):
        return True
    if not isinstance(response := await ask(GetPools()), PoolList):
        return False
    pools = [use.pool for use in response.pools]
    updated_pools = await asyncio.to_thread(_add_holds, pools, export.pending())
    for current, pool in zip(pools, updated_pools, strict=True):
        if pool != current and not isinstance(await ask(ChangePool(pool.name, current, pool)), PoolChanged):
            return False
    await asyncio.to_thread(export.note_holds, updated_pools)
    return True


def _add_holds(pools: Iterable[Pool], addresses: Addresses) -> tuple[Pool, ...]:
    return tuple(_add_hold(pool, addresses) for pool in pools)


def _add_hold(pool: Pool, addresses: Addresses) -> Pool:
    added = []
    for part in pool.ranges:
        inside = meeting(addresses.get(RingId(pool.network, part.family), ()), part.range)
        added += [(part.family, span) for span in join_ranges(inside, 0, ranges_per_part(pool))]
    return with_hold(pool, [*hold_of(pool), *added]) if added else pool


def _parse(entries: Iterable[Sequence[str]]) -> Addresses:
    """Parses pairs of a network name and an address range. Raises ValueError."""
    parsed = ((network, *parse_range(text)) for network, text in entries)
    return _merge((RingId(network, family), part) for network, family, part in parsed)


def _merge(ranges: Iterable[tuple[RingId, Range]]) -> Addresses:
    return {ring: union(parts) for ring, parts in by_ring(ranges).items()}


def _describe(export: Export) -> Problem:
    texts = [format_range(ring.family, part) for ring, parts in export.addresses.items() for part in parts]
    return Problem(
        KIND,
        (
            f"this host had durable allocations of the previous cluster {export.cluster}, and machines may "
            f"still use their addresses ({listed(texts) or 'the file is unreadable'})."
        ),
        steps=(
            f"To keep them, run `weaveipam backup restore {export.path}` in this node's weaveipam container.",
            (
                "Only if those machines are gone, run `weaveipam pool change POOL --clear hold` for each "
                "pool that is reported as restore-unfinished."
            ),
            f"Then clear this finding: move or delete {export.path} on this node",
        ),
    )
