"""
Syncs a WeavePool object with the pool that it describes, in both directions.

A pool can be changed by editing its WeavePool, or by other means such as the CLI or a configuration file. The
most recent change wins:

- If the WeavePool has a new `metadata.generation`, a user has edited it, and its spec replaces the pool's
  settings.
- Otherwise, if the pool differs from the spec, the pool was changed by other means, and the spec is updated
  to match.

In two cases the pool is meant to differ from the spec. The WeavePool's status records both, so that no leader
mistakes them for a change to the pool and copies them into the spec:

- `status.reserved` lists the addresses that the pool reserves on behalf of WeaveReservations.
- `status.draining` lists the ranges that an edit has removed, but that are still in use. They stay in the
  pool, reserved, until they are free.

In this module, `item` is the WeavePool, `pool` is the pool's name, and a *table* holds a pool's settings in
the daemons' format. Methods that write the WeavePool return its new version.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

from weaveipam.client.errors import RefusedError
from weaveipam.config.freed_addresses import freed_addresses
from weaveipam.config.pool_definition import PoolDefinition, RangeDefinition
from weaveipam.config.pool_warnings import ignored_settings, node_in_pool, why_no_service_is_served
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import NOT_READY_REASON, pending_change_condition, refusal_of
from weaveipam.controller.pools.config_plan import Plan
from weaveipam.controller.pools.deletion import POOLS, pending_deletion_message
from weaveipam.controller.pools.derived import KEEP_LABEL, is_derived, may_shrink, restrict_ranges
from weaveipam.controller.pools.edit_plan import after_drain, plan_edit
from weaveipam.controller.pools.precedence import Precedence
from weaveipam.controller.pools.reservations import NetworkRanges, Reservations
from weaveipam.controller.pools.reserved_removal import vacate
from weaveipam.controller.pools.spec import (
    addresses_in,
    is_same,
    ranges_of,
    reserved_in,
    spec_of,
    table_of,
    usable_in,
)
from weaveipam.controller.pools.status import counts_of, describe_clients, short_ranges, status_of
from weaveipam.controller.pools.usage import PoolCounts, users_of
from weaveipam.core.protocol.values import DIGEST_LABEL
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer, Key
from weaveipam.kube.objects import Condition, StatusCondition, condition_of, with_conditions
from weaveipam.kube.workqueue import RetryError

_DELETING = "Deleting"
DRAINING, NOT_APPLIED = "Draining", "NotApplied"
_UNUSABLE, OVERLAPPING = "Unusable", "OverlapsServiceCIDR"
_APPLIED_REASONS = ("Ready", "Disabled", _UNUSABLE, OVERLAPPING, _DELETING, DRAINING, NOT_APPLIED)
"""
The reasons of the Ready condition that mean that the WeavePool's spec has been applied to the pool.

NOT_APPLIED is among them because it refers to a change in the ConfigMap, not to the spec.
"""
_MANUAL = Condition("Manual", is_true=True, reason="Manual", message="Services must request this pool")
"""
The condition of a manual Service pool.

COMPAT(0.10.0, stored): that release accepted `manual` for such a pool, but did not apply it. So without this
condition the spec counts as edited. Otherwise the pool would seem newer, and `manual` would leave the spec.
"""


class _Synced(NamedTuple):
    """The inputs of the last completed sync. While they are unchanged, there is nothing to do."""

    revision: tuple[str, int]
    """The UID and generation of the WeavePool. A recreated object starts again at generation 1."""
    table: PoolDefinition
    reserved: tuple[str, ...]
    """The ranges that WeaveReservations reserve in the pool."""


class PoolSync:
    """Compares each WeavePool with its pool, and updates whichever is out of date."""

    def __init__(
        self,
        controller: Controller,
        objects: Informer,
        counts: PoolCounts,
        reservations: Reservations,
        configured: Callable[[str], PoolDefinition],
    ) -> None:
        """`configured` returns a pool's table in the ConfigMap, which is empty if it has none."""
        manager = controller.manager
        self._precedence = Precedence(controller)
        self._daemon = manager.daemon
        self._pools = manager.pools
        self._recorder = manager.recorder
        self._objects = objects
        self._counts = counts
        self._reservations = reservations
        self._configured = configured
        self._synced: dict[Key, _Synced] = {}
        self.refused: dict[Key, PoolDefinition | None] = {}
        """
        For each WeavePool whose spec the daemons rejected, the pool's table before the attempt.

        None means that the pool did not exist. If the pool changes afterwards, that change is more recent
        than the rejected edit, so it overwrites the spec.
        """
        self.drains: dict[Key, Condition] = {}
        """The condition of each WeavePool that is still draining. The caller must retry `sync` for these."""

    def table(self, pool: str) -> PoolDefinition:
        """Returns the table of a pool. Raises `RetryError` if the pool has just been deleted."""
        if pool not in self._pools.tables:
            raise RetryError
        return self._pools.tables[pool]

    def is_edited(self, item: Object) -> bool:
        """Returns whether a WeavePool has a spec that has not been processed yet for the current cluster."""
        status = status_of(item)
        seen = (status.get("observedGeneration"), status.get("cluster"))
        if _is_manual_for_services(item) and not condition_of(item, _MANUAL.type):
            return True
        return seen != (item["metadata"]["generation"], self._pools.cluster)

    async def sync(self, key: Key, item: Object, pool: str) -> Object:
        """
        Brings a WeavePool and its pool into agreement, and returns the updated WeavePool.

        Raises:
            RetryError: the daemons rejected the change, or the pool has just been deleted.
        """
        reserved = self._reservations.share_of(pool)
        table = self._pools.tables.get(pool)
        if table is not None and self._synced.get(key) == (_revision_of(item), table, reserved):
            return item
        current = self._pools.get(pool)
        # Pool to spec. The pool has the most recent change if the spec has already been applied, or if the
        # pool has changed since the spec was rejected.
        is_pool_newer = was_applied(item) or self.refused.get(key, table) is not table
        if table is not None and is_pool_newer and not self.is_edited(item):
            drained_table = after_drain(table, table_of(item), _draining_ranges(item))
            item = await self._update_spec(item, pool, drained_table)
        # Spec to pool. Keep the derived ranges and imported reservations that an old manifest would drop.
        wanted = table_of(item)
        omitted_ranges = _omitted_derived_ranges(table, wanted, _draining_ranges(item)) if table else []
        wanted["ranges"] += omitted_ranges
        if share := self._share_in(pool, wanted):
            wanted["reserve"] = [*wanted.get("reserve", ()), *share]
        omitted_import = _omitted_import(table, wanted) if table else {}
        wanted |= omitted_import
        drain_plan = plan_edit(table, wanted) if table else None
        reserved = self._share_in(pool, drain_plan.now) if drain_plan else share
        if drain_plan:
            # Record the drain first, so that the next leader continues it if this leader stops halfway.
            item = await self._record_draining(item, {*_draining_ranges(item), *drain_plan.drain.ranges})
        next_table = drain_plan.now if drain_plan else wanted
        if not (table and current and is_same(next_table, current, exactly=self.is_edited(item))):
            # Record both the old and the new reservations before changing the pool, so that neither is
            # mistaken for the pool's own `reserve`.
            item = await self.note_reserved(item, (*status_of(item).get("reserved", ()), *reserved))
            item = await self._update_pool(key, item, pool, table, next_table)
            table = self.table(pool)
        self.refused.pop(key, None)
        if omitted_ranges or omitted_import:
            # The pool has kept settings that the spec left out, so add them to the spec.
            item = await self._update_spec(item, pool, table)
        if drain_plan and (obstacle := await self._finish_drain(table, drain_plan)):
            self.drains[key] = draining_condition(drain_plan, obstacle)
            self._pools.note_draining(pool, "object", drain_plan.leaving)
            self._synced.pop(key, None)
            item = await self._record_draining(item, drain_plan.drain.ranges)
        else:
            self.drains.pop(key, None)
            self._pools.note_draining(pool, "object", AddressSet())
            item = await self._record_draining(item, ())
            self._synced[key] = _Synced(_revision_of(item), table, reserved)
        self._reservations.note_applied(pool, reserved)
        return await self.note_reserved(item, reserved)

    def _share_in(self, pool: str, wanted: PoolDefinition) -> tuple[str, ...]:
        """Returns what WeaveReservations reserve in the `wanted` ranges, which the pool may not have yet."""
        try:
            addresses = addresses_in([wanted])
        except ValueError:
            return ()  # the daemon explains what is wrong
        return self._reservations.share_after(pool, NetworkRanges(wanted["network"], addresses))

    async def _finish_drain(self, table: PoolDefinition, drain_plan: Plan) -> str:
        """Tries to remove the draining ranges. Returns what prevents that, or an empty string on success."""
        try:
            if obstacle := await vacate(self._daemon, drain_plan.now, drain_plan.leaving):
                return obstacle
            await self._pools.refresh()
            if self.table(table["name"]) != table:
                return "the pool has just been changed"
            await self._pools.put(table["name"], drain_plan.final)
        except RefusedError as error:
            return error.detail
        return ""

    async def _record_draining(self, item: Object, ranges: Collection[str]) -> Object:
        """Sets the WeavePool's `status.draining` to the given ranges."""
        if set(_draining_ranges(item)) == set(ranges):
            return item
        return await self._objects.write_status(item, {**status_of(item), "draining": sorted(ranges)})

    async def _update_spec(self, item: Object, pool: str, table: PoolDefinition) -> Object:
        """Rewrites the WeavePool's spec to match `table`, if the pool was changed by other means."""
        # Addresses that are reserved for WeaveReservations must stay out of the spec, unless it already lists
        # them. The status alone does not identify them all, because a derived pool gains addresses together
        # with their reservations, before the status is updated.
        share = address_set(self._reservations.share_of(pool))
        ended = address_set(status_of(item).get("reserved", ())) - share
        if ended and (configured := self._configured(pool)):
            # The ConfigMap may have reserved these addresses too, which left no trace in the pool.
            ended -= reserved_in(configured)
        still_reserved = (share | ended) & reserved_in(table)
        if is_same(table_of(item, texts_of(still_reserved)), parse_pool(table)):
            return item
        reserved_by_spec = address_set((item.get("spec") or {}).get("reserve") or ())
        spec = spec_of(table, still_reserved - reserved_by_spec) | (
            {} if pool == item["metadata"]["name"] else {"name": pool}
        )
        item = await self._objects.write_spec(item, spec)
        item = await self.write(item, pool, applied_condition(table))
        cause = "was changed by a command or a configuration file"
        if is_derived(table):
            cause = "follows the ranges of NetworkAttachmentDefinitions"
        generation = item["metadata"]["generation"]
        message = f"pool {pool} {cause}, so this object was changed too: generation {generation}"
        await self._recorder.record(POOLS, item, Event("Followed", message, is_warning=False))
        return item

    async def _update_pool(
        self, key: Key, item: Object, pool: str, table: PoolDefinition | None, wanted: PoolDefinition
    ) -> Object:
        """
        Writes the `wanted` settings to the pool, whose current settings are `table`.

        Raises:
            RetryError: the daemons rejected the change. The WeavePool's status and an event explain why.
        """
        # If the WeavePool has not been edited, only the WeaveReservations have changed.
        is_edit = self.is_edited(item) or not was_applied(item)
        try:
            if is_edit or pool not in self._pools.tables:
                await self._precedence.put(pool, wanted)
            elif self.table(pool) != table:
                raise RetryError  # the pool may have gained ranges whose reservations `wanted` lacks
            else:
                await self._pools.patch(pool, {"reserve": wanted.get("reserve")})
        except RefusedError as error:
            # Remember the table from before the attempt, because the pool may have changed in the meantime.
            self.refused[key] = table
            refusal = await self._explain_rejection(pool, wanted, refusal_of(error))
            condition = Condition("Ready", is_true=False, reason=refusal.reason, message=refusal.message)
            if refusal.reason == NOT_READY_REASON and pool in self._pools.tables:
                condition = pending_change_condition(refusal.message)
                refusal = Event(condition.reason, condition.message)
            item = await self.write(item, pool, condition)
            await self._recorder.record(POOLS, item, refusal)
            raise RetryError from None
        if not is_edit:
            return item
        generation = item["metadata"]["generation"]  # gives each change a distinct event
        message = f"pool {pool} now has the settings of generation {generation}"
        await self._recorder.record(POOLS, item, Event("Changed", message, is_warning=False))
        if table and (event := freed_event(table, self.table(pool), _draining_ranges(item))):
            await self._recorder.record(POOLS, item, event)
        if warning := node_in_pool(self.table(pool), await self._daemon.members()):
            message = f"{warning}. Or set spec.manual to true"
            await self._recorder.record(POOLS, item, Event("ContainsNode", message))
        if warning := ignored_settings(self.table(pool)):
            await self._recorder.record(POOLS, item, Event("SettingsIgnored", warning))
        return item

    async def _explain_rejection(self, pool: str, wanted: PoolDefinition, refusal: Event) -> Event:
        """Adds details to a rejection, such as the pods that still use the removed addresses."""
        table = self._pools.tables.get(pool)
        if refusal.reason != "InUse" or table is None:
            return refusal
        removed = usable_in(table) - usable_in(wanted)
        users = await users_of(self._daemon, wanted["network"], removed)
        if not users:
            return refusal
        message = (
            f"this change removes addresses that are in use: {listed(users)}. To free them, undo the change, "
            "add them to reserve, and restart these pods. Then remove them"
        )
        return refusal._replace(message=message)

    async def note_reserved(self, item: Object, reserved: Collection[str]) -> Object:
        """
        Sets `status.reserved`, which lists the addresses that the pool reserves for WeaveReservations.

        The list may be a superset, but must never miss an address. Otherwise that address would be copied
        into the spec as one of the pool's own reservations.
        """
        status = status_of(item)
        if set(status.get("reserved", ())) == set(reserved):
            return item
        return await self._objects.write_status(item, {**status, "reserved": sorted(set(reserved))})

    async def write(self, item: Object, pool: str, condition: Condition) -> Object:
        """Updates the WeavePool's condition and usage counts, and marks its generation as observed."""
        status = {
            **status_of(item),
            "observedGeneration": item["metadata"]["generation"],
            "cluster": self._pools.cluster,
            "conditions": _conditions(item, condition),
            **counts_of(self._counts.rows.get(pool, ())),
        }
        if table := self._pools.tables.get(pool):
            status["ranges"] = short_ranges(ranges_of(table))
            status["serves"] = describe_clients(table)
        return await self._objects.write_status(item, status)


def _omitted_derived_ranges(
    table: PoolDefinition, wanted: PoolDefinition, draining: Collection[str]
) -> list[RangeDefinition]:
    """
    Returns the ranges of a derived pool that an edit omits, for example because it reapplies an old manifest.

    A derived pool gets its ranges from NetworkAttachmentDefinitions (NADs). The omitted ranges must stay in
    the pool, because draining them would withhold them from the NADs. However, a drain that has already begun
    continues, because its reservations would otherwise become permanent.
    """
    if (
        not draining
        and may_shrink(table)
        and is_derived(wanted)
        and wanted["labels"].get(KEEP_LABEL) != "true"
    ):
        with suppress(ValueError):  # the daemon explains what is wrong
            return restrict_ranges(table, addresses_in([table]) - addresses_in([wanted]))
    return []


def _omitted_import(table: PoolDefinition, wanted: PoolDefinition) -> PoolDefinition:
    """
    Returns the settings that restore an import's label and reservations, if an edit drops both.

    An import from another IPAM reserves the addresses of existing pods, and labels the pool. A manifest
    without that label predates the import, and pods on nodes that have not run the import still use those
    addresses.
    """
    imported = {key: text for key, text in table.get("labels", {}).items() if key.startswith(DIGEST_LABEL)}
    labels = wanted.get("labels") or {}
    if DIGEST_LABEL in imported and DIGEST_LABEL not in labels:
        with suppress(ValueError):  # the daemon explains what is wrong
            reserved_by_spec = wanted.get("reserve", ())
            if lost := (reserved_in(table) & addresses_in([wanted])) - address_set(reserved_by_spec):
                return {
                    "labels": {**labels, **imported},
                    "reserve": [*reserved_by_spec, *texts_of(lost)],
                }
    return {}


def _is_manual_for_services(item: Object) -> bool:
    spec = item.get("spec") or {}
    return bool(spec.get("manual") and spec.get("services"))


def _conditions(item: Object, ready: Condition) -> list[StatusCondition]:
    """Returns a WeavePool's conditions, with a new Ready condition."""
    if _is_manual_for_services(item):
        return with_conditions(item, ready, _MANUAL)
    return [condition for condition in with_conditions(item, ready) if condition["type"] != _MANUAL.type]


def _draining_ranges(item: Object) -> list[str]:
    return list(status_of(item).get("draining") or ())


def _revision_of(item: Object) -> tuple[str, int]:
    return item["metadata"]["uid"], item["metadata"]["generation"]


def draining_condition(plan: Plan, obstacle: str) -> Condition:
    """
    Returns the condition for a WeavePool with draining ranges.

    `obstacle` describes what prevents their removal.
    """
    message = (
        f"the pool is draining {listed(texts_of(plan.leaving))}. These addresses are no longer allocated, "
        f"and are removed when all are free. To keep them, add them back. The removal is pending: {obstacle}"
    )
    return Condition("Ready", is_true=True, reason=DRAINING, message=message)


def freed_event(before: PoolDefinition, after: PoolDefinition, draining: Collection[str]) -> Event | None:
    """Returns the warning about an edit that has freed addresses, other than those of a cancelled drain."""
    warning = freed_addresses(parse_pool(before), parse_pool(after), draining)
    return Event("AddressesFreed", warning) if warning else None


def was_applied(item: Object) -> bool:
    """Returns whether the WeavePool's spec had been applied to the pool when its status was last written."""
    return condition_of(item, "Ready").get("reason") in _APPLIED_REASONS


def applied_condition(table: PoolDefinition) -> Condition:
    """Returns the condition for a WeavePool whose spec has been applied to the pool."""
    if table.get("disabled"):
        return Condition(
            "Ready", is_true=True, reason="Disabled", message="the pool allocates no new addresses"
        )
    if why := why_no_service_is_served(table):
        return Condition("Ready", is_true=False, reason=_UNUSABLE, message=why)
    message = ignored_settings(table) or "the cluster has these settings"
    return Condition("Ready", is_true=True, reason="Ready", message=message)


def deleting_condition(item: Object, obstacle: str) -> Condition:
    """Returns the condition for a WeavePool that is marked for deletion. `obstacle` says what blocks that."""
    return Condition(
        "Ready", is_true=True, reason=_DELETING, message=pending_deletion_message(item, obstacle)
    )
