"""
Restores the networks and pools of a backup, and reserves the addresses that are still to be claimed.

The reservation is called a *hold*. It keeps other clients from getting the backup's addresses before the
restore has claimed them. The `holds` module computes its ranges, and this module applies them to the pools.

Pools that have a `kind` can be *nested*, which means that one pool lies inside the range of another.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeAlias

from ring.address import Family, Range, format_range, parse_range
from weaveipam.cli.backup.file import Backup
from weaveipam.cli.backup.holds import Addresses, hold_after_restore, hold_during_restore
from weaveipam.cli.backup.node_blocks import recorded_blocks
from weaveipam.cli.common import Refused, ask, ask_with_consensus, note, stream_allocations
from weaveipam.cli.output import StepCounter
from weaveipam.cli.records.results import Result
from weaveipam.client import api
from weaveipam.config.freed_addresses import freed_as_side_effect
from weaveipam.config.pool_holds import hold_of, with_held_blocks, with_hold
from weaveipam.config.pool_patch import apply_replacement
from weaveipam.config.pool_printer import as_defined, pool_table
from weaveipam.config.pool_settings import name_problem
from weaveipam.config.pools import parse_pool
from weaveipam.core.decisions.pool_change import request_for
from weaveipam.core.protocol.decisions import ClusterConfig, PoolDifference, with_changes
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import Change, ChangeNetwork, ChangePool
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.extent import changed_ranges
from weaveipam.core.state.pools import Pools
from weaveipam.integrations.migration.allocation_records import AllocationRecord
from weaveipam.integrations.migration.range_index import RangeIndex

if TYPE_CHECKING:
    from weaveipam.client import responses

Definition: TypeAlias = Mapping[str, Any]

RESTORING_LABEL = "weaveipam.io/restoring"
"""
The label on a pool whose restore was interrupted.

COMPAT(0.4.0, stored): that release lifted a pool's limits during a restore, and left this label behind if it
was interrupted.
"""


class PoolRestorer:
    """
    Creates the missing networks and pools. Call `prepare` before the claims, and `finish` after them.

    A dry run checks each change with the daemon's own rules, and applies it only to `pools`.
    """

    def __init__(self, *, overwrite: bool, dry_run: bool, has_quorum: bool, timeout_s: float) -> None:
        """Reads the cluster's pools. With `overwrite`, pools that differ get the backup's settings."""
        self._overwrite = overwrite
        self._dry_run = dry_run
        self._has_quorum = has_quorum
        self._timeout_s = timeout_s
        self.pools = _read_pools()
        """The cluster's pools. In a dry run, they include the changes that a real run would have made."""
        self._networks = {network["name"] for network in ask(api.NETWORKS)} - {DEFAULT_NETWORK}
        """The names of the existing networks, other than the default network."""
        self._nested: RangeIndex[Pool] = RangeIndex()
        """The backup's nested pools, which are the pools that have a `kind`."""
        self._records: Sequence[AllocationRecord] = ()
        """The allocations of the backup."""
        self._with_gaps = True
        """Whether a hold also covers the small gaps between the backup's addresses."""
        self.results: dict[str, Result] = {}
        """The result for each pool of the backup, by name."""
        self.actions: dict[str, str] = {}
        """`create` or `replace` for each pool that has received the backup's settings, by name."""

    def create_networks(self, names: Sequence[str]) -> dict[str, Result]:
        """Creates the missing networks, and returns the result for each name."""
        results = dict.fromkeys(names, Result.present())
        for name in sorted(results.keys() - self._networks - {DEFAULT_NETWORK}):
            try:
                if problem := name_problem(name):
                    raise Refused(Reason.INVALID, f"name: {problem}")  # noqa: TRY301 - as the daemon would
                self._send(ChangeNetwork(name, exists=True), api.create_network(name, self._timeout_s))
            except Refused as refused:
                results[name] = _failure(refused)
            else:
                results[name] = Result.restored()
                self._networks.add(name)
        return results

    def prepare(self, backup: Backup, missing: Addresses) -> None:
        """Puts a hold on the `missing` addresses in all pools, and creates or replaces the backup's pools."""
        definitions, self._records = backup.pools, backup.allocations
        self._with_gaps = not backup.is_partial
        backup_pools = [(parse_pool(definition), definition) for definition in definitions]
        for pool in (pool for pool, _ in backup_pools if pool.kind):
            self._nested.add(pool.ranges[0].family, pool.ranges[0].range, pool)
        for pool in self.pools.listed:  # existing pools come first, because they are serving clients
            self._set_hold(
                pool,
                hold_during_restore(
                    pool, missing, self._nested_ranges(pool, only_missing=True), with_gaps=self._with_gaps
                ),
            )
        progress = StepCounter(f"of {len(definitions)} pools")
        # The order matters: replacing an existing pool can free addresses that a new pool needs, and a nested
        # pool can be created only after its parent.
        for pool, definition in sorted(backup_pools, key=lambda pair: self._sort_key(pair[0])):
            try:
                self.results[pool.name] = self._restore(pool, definition, missing)
            except Refused as refused:
                self.results[pool.name] = _failure(refused)
            progress.step()

    def finish(self, backup: Addresses, missing: Addresses) -> None:
        """Lifts the hold on the backup's addresses, except for those that are still `missing`."""
        if not self._dry_run:
            self.pools = _read_pools()
        for pool in self.pools.listed:
            self._set_hold(
                pool,
                hold_after_restore(
                    pool,
                    backup,
                    missing,
                    self._nested_ranges(pool, only_missing=False),
                    with_gaps=self._with_gaps,
                ),
            )

    def _sort_key(self, pool: Pool) -> tuple[bool, int, bool]:
        """Returns a sort key that puts existing pools first, and parents before their nested pools."""
        size = max(part.range.size for part in pool.ranges)
        return pool.name not in self.pools, -size, pool.kind != "aggregate"

    def _nested_ranges(self, pool: Pool, *, only_missing: bool) -> list[Range]:
        """
        Returns the ranges of the backup's pools that are nested in `pool`.

        These ranges must be held, because an allocation in one of them would block the creation of its pool.
        """
        whole = pool.ranges[0]
        return [
            other.ranges[0].range
            for other in (self._nested.overlapping(whole.family, whole.range) if pool.kind else ())
            if other.network == pool.network and other.ranges[0].range.size < whole.range.size
            if not (only_missing and other.name in self.pools)
        ]

    def _restore(self, backup_pool: Pool, definition: Definition, missing: Addresses) -> Result:
        """Creates or replaces one pool of the backup, with a hold on its `missing` addresses."""
        name = backup_pool.name
        current = self.pools[name] if name in self.pools else None  # noqa: SIM401 - not a dict
        body = definition
        if current is not None:
            if not (differences := _differences(current, backup_pool)):
                return Result.present()
            if not (self._overwrite or current.label(RESTORING_LABEL)):
                detail = (
                    f"the pool exists with different settings ({differences}). "
                    "To apply those of the backup, add --replace-pools"
                )
                return Result.failed(Reason.CONFLICT, detail)
            # A replacement keeps these two settings unless it specifies them.
            body = {"network": DEFAULT_NETWORK, "disabled": False, **definition}
        try:
            pool = backup_pool if current is None else apply_replacement(current, body)
        except ValueError as error:
            return Result.failed(Reason.INVALID, "; ".join(str(error).splitlines()))
        if current is not None and (why := _why_not_replaceable(current, pool)):
            return Result.failed(Reason.CONFLICT, why)
        pool = with_hold(
            pool,
            hold_during_restore(
                pool, missing, self._nested_ranges(pool, only_missing=True), with_gaps=self._with_gaps
            ),
        )
        self._write(current, pool, body)
        self.actions[name] = "create" if current is None else "replace"
        if differences := _differences(pool, backup_pool):
            detail = f"the pool has kept its {differences}. Use weaveipam pool change {name}"
            return Result.failed(Reason.CONFLICT, detail)
        return Result.restored()

    def _set_hold(self, pool: Pool, hold: Iterable[tuple[Family, Range]]) -> None:
        updated = with_hold(pool, hold)
        if updated == pool:
            return
        if self._has_quorum:
            self._write(pool, updated, None)
        else:
            note(f"there is no quorum, so the addresses that pool {pool.name} holds cannot be changed")

    def _write(self, current: Pool | None, pool: Pool, definition: Definition | None) -> None:
        """
        Creates or replaces a pool, or changes only its hold if `definition` is None, and updates `pools`.

        The request also carries the pool's hold and, for a `per_node` pool, the block that each node had
        according to the backup.
        """
        hold = [format_range(*span) for span in hold_of(pool)]
        pool = with_held_blocks(pool, recorded_blocks(pool, self._records))
        body: dict[str, object] = {**(as_defined(definition) if definition else {}), "hold": hold}
        if blocks := [
            f"{block.node}={format_range(block.family, block.range)}" for block in pool.held_blocks
        ]:
            body["held_blocks"] = blocks
        if current is None:
            call = api.create_pool(body, self._timeout_s)
        else:
            frees = bool(freed_as_side_effect(current, pool, {}))  # only a placeholder gets here
            call = api.change_pool(
                pool.name, body, self._timeout_s, replace=definition is not None, free_addresses=frees
            )
        self._send(ChangePool(pool.name, current, pool), call)
        changes = [PoolDifference(pool.name, current, pool)]
        self.pools.change(with_changes(self.pools.listed, (pool,), ()), changes, changed_ranges(changes))

    def _send(self, change: Change, call: api.Call[object]) -> None:
        """Sends a change, or only validates it in a dry run. Raises `Refused` if it is rejected."""
        if not self._dry_run:
            ask_with_consensus(call)
            return
        config = replace(ClusterConfig(0, (), self.pools.listed), networks=tuple(self._networks))
        request = request_for(change, config, self.pools)
        if isinstance(request, Refusal):
            raise Refused(request.reason, request.detail)
        if not self._has_quorum:
            raise Refused(Reason.NOT_READY, "the restore needs a quorum of the electors. Run weaveipam check")
        for span in request.vacates if request else ():
            for text in (format_range(span.ring.family, part) for part in span.ranges):
                _require_unused(span.ring.network, text)


def _read_pools() -> Pools:
    entries = sorted(ask(api.POOLS), key=lambda pool: pool["name"])
    return Pools(
        (with_hold(parse_pool(entry["definition"]), map(parse_range, entry["hold"])) for entry in entries),
        0.0,
    )


def _require_unused(network: str, text: str) -> None:
    """Raises `Refused` if the members would reject removing the range `text` from its pool."""
    silent: list[responses.SilentMember] = []
    for entry in stream_allocations(api.cluster_allocations(network=network, within=text), silent):
        raise Refused(Reason.IN_USE, f"the pool would lose {text}, which key {entry['key']} uses")
    if silent:
        raise Refused(Reason.NOT_READY, f"a pool would lose {text}, but {silent[0]['name']} did not respond")


def _failure(refused: Refused) -> Result:
    """Converts a refusal to a failed result, or raises it again if the cluster is not ready."""
    if refused.reason == Reason.NOT_READY:  # every later change would time out too
        raise refused
    return Result.failed(refused.reason, refused.detail)


def _why_not_replaceable(current: Pool, restored: Pool) -> str:
    """Explains which addresses the backup's settings would free, or returns "" if they can be applied."""
    freed = [] if current.label(RESTORING_LABEL) else freed_as_side_effect(current, restored, {})
    if not freed:
        return ""
    return (
        f"the backup's settings would let any client get {listed(freed)}, which the pool excludes, reserves "
        f"or uses as a gateway. If nothing uses these addresses, first free them with weaveipam pool change "
        f"{current.name} --free-addresses. Otherwise add them to the pool's definition in the backup"
    )


def _differences(first: Pool, second: Pool) -> str:
    """Returns the names of the settings in which two pools differ, separated by commas."""
    left, right = pool_table(first), pool_table(second)
    return ", ".join(sorted(key for key in left.keys() | right.keys() if left.get(key) != right.get(key)))
