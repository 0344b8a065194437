"""
Watches the daemons' ConfigMap, and applies changes of its `[[pool]]` tables to the cluster.

`config_plan` computes each change from the last applied configuration, which `config_state` stores. A change
that removes a range takes two steps: the range is first reserved so that it *drains*, and is removed once
none of its addresses are in use.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from weaveipam.client.errors import RefusedError
from weaveipam.config.config import pools_in
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pool_warnings import ignored_settings, node_in_pool
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet, texts_of
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import PoolCache
from weaveipam.controller.pools.config_plan import Drain, Plan, plan
from weaveipam.controller.pools.config_state import ConfigState
from weaveipam.controller.pools.precedence import Precedence, is_generated
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.pools.reserved_removal import vacate
from weaveipam.controller.pools.spec import addresses_in, is_same
from weaveipam.controller.pools.sync import DRAINING, NOT_APPLIED, draining_condition, freed_event
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import Condition
from weaveipam.kube.workqueue import DONE, Result, RetryError

NAME, FILE = "weaveipam", "config.toml"
DEFAULT_RANGE = "10.32.0.0/13"
"""The default pod range of the manifests and the Helm chart."""
RETRY_S = 10.0
"""Seconds between two attempts to finish a change."""


class ConfigSync:
    """
    Keeps the cluster's pools in line with the pools in the ConfigMap.

    Args:
        controller: The controller to run in. It must keep its manager's pool cache up to date.
        is_edited: Returns whether a pool's WeavePool has an edit that the controller has not processed yet.
        changed: Called with the names of the pools whose entry in `conditions` may have changed.
        pod_network: Whether weaveipam provides the pod network. If so, the last pod pool cannot be removed.
    """

    def __init__(
        self,
        controller: Controller,
        is_edited: Callable[[str], bool],
        changed: Callable[[Collection[str]], None],
        *,
        pod_network: bool,
    ) -> None:
        self.conditions: dict[str, Condition] = {}
        """The condition for the WeavePool of each pool with an unfinished change, by pool name."""
        self._manager = manager = controller.manager
        self._pools = manager.pools
        self._is_edited = is_edited
        self._changed = changed
        self._pod_network = pod_network
        self._precedence = Precedence(controller)
        self._reserved = ReservedAddresses(controller)
        source = Source(CONFIG_MAPS, namespace=manager.namespace, fields=f"metadata.name={NAME}")
        self._objects = controller.informer(source, optional=True)
        controller.watch(self._objects, controller.queue(self._reconcile, longest_retry_s=RETRY_S).add)

    def configured(self, name: str) -> PoolDefinition:
        """Returns a pool's table in the ConfigMap, or an empty one if it has no valid one."""
        data = self._objects.objects.get((self._manager.namespace, NAME), {}).get("data") or {}
        try:
            pools = pools_in(data.get(FILE, ""), FILE)
        except ConfigError:
            return {}
        pool = next((pool for pool in pools if pool.name == name), None)
        return pool_table(pool) if pool else {}

    async def _reconcile(self, key: Key) -> Result:
        item = self._objects.objects.get(key)
        if item is None or FILE not in (item.get("data") or {}):
            return DONE  # an uninstall does not delete the pools
        state = await ConfigState.read(self._manager.client, self._manager.namespace)
        wanted: dict[str, PoolDefinition] = {}
        try:
            wanted = {pool.name: pool_table(pool) for pool in pools_in(item["data"][FILE], FILE)}
            if not state.is_known:
                state.applied, state.is_known = await self._adopt_first_config(item, wanted), True
            conditions = await self._apply(item, state, wanted)
        except ConfigError as error:
            # Continue earlier drains, because the rejected change may need their addresses.
            with suppress(ConfigError):
                await self._apply(item, state, dict(state.applied))
            state.problems = str(error).splitlines()
            conditions = dict.fromkeys(state.applied | state.drains, _not_applied(state.problems[0]))
        state.pending = _differing(wanted, state.applied) if state.problems else set()
        await state.write()
        before, self.conditions = self.conditions, conditions
        self._changed(before | conditions)
        if state.problems:
            await self._record(item, Event(NOT_APPLIED, _not_applied(state.problems[0]).message))
        return Result(RETRY_S) if conditions or state.problems else DONE

    async def _adopt_first_config(
        self, item: Object, wanted: Mapping[str, PoolDefinition]
    ) -> dict[str, PoolDefinition]:
        """
        Returns the pools to treat as already applied, when there is no last applied configuration yet.

        Any difference from the cluster may be a deliberate change by a user, so none is applied, and ranges
        that the cluster lacks are only reported. The exception is Service pools: if the cluster has none yet,
        the configured ones are treated as new.
        """
        await self._refresh()
        live_tables = self._pools.tables.values()
        has_services = any(table.get("services") for table in live_tables)
        applied = {name: table for name, table in wanted.items() if has_services or not table.get("services")}
        if missing := addresses_in(applied.values()) - addresses_in(live_tables):
            message = (
                f"no pool of the cluster has {listed(texts_of(missing))}, and only later changes of "
                f"ConfigMap {NAME} are applied. To use these addresses, add them to a WeavePool"
            )
            await self._record(item, Event(NOT_APPLIED, message))
        return applied

    async def _refresh(self) -> None:
        await self._manager.daemon.require_ready()
        await self._pools.refresh()
        if not self._pools.cluster:
            raise RetryError

    async def _apply(
        self, item: Object, state: ConfigState, wanted: Mapping[str, PoolDefinition]
    ) -> dict[str, Condition]:
        """
        Applies the wanted configuration to the pools, and returns the conditions of unfinished changes.

        All plans are validated first, and ConfigError is raised before any pool is changed if one is invalid.
        """
        differing = _differing(wanted, state.applied)
        names = sorted(differing.union(state.drains))
        if not names:
            state.problems = []
            return {}

        def plan_of(name: str) -> Plan:
            current, applied = self._pools.tables.get(name, {}), state.applied.get(name, {})
            steps = plan(current, applied, wanted.get(name, {}), state.drains.get(name, Drain()))
            now, final = map(self._reserved.added_to, (steps.now, steps.final))
            return steps._replace(now=now, final=final)

        await self._refresh()
        if any(map(self._is_edited, names)):
            raise RetryError  # the pending edit would later overwrite all of the pool's settings
        plans = {name: plan_of(name) for name in names}
        _check_plans(self._pools, plans)
        if self._pod_network:
            _check_pod_pool_remains(self._pools.tables, plans)
        conditions, problems, may_drain = {}, [], True
        # Pools that gain ranges come first, so that the users of draining ranges have somewhere to go.
        for name in sorted(names, key=lambda name: not plans[name].added):
            pool_plan = plan_of(name)  # plan again, because changing the earlier pools has taken time
            if pool_plan.leaving and name in differing and not may_drain:
                continue  # adding ranges has failed, and this pool's users need them first
            try:
                await self._begin_change(item, state, name, pool_plan, wanted.get(name, {}))
            except RefusedError as error:
                problems.append(f"pool {name}: {error.detail}")
                conditions[name] = _not_applied(error.detail)
                may_drain = may_drain and not pool_plan.added
                continue
            if pool_plan.leaving and (obstacle := await self._finish_drain(state, name, plan_of)):
                conditions[name] = draining_condition(pool_plan, obstacle)
            self._pools.note_draining(
                name, "configuration", pool_plan.leaving if name in conditions else AddressSet()
            )
        state.problems = problems
        return conditions

    async def _begin_change(
        self, item: Object, state: ConfigState, name: str, pool_plan: Plan, wanted: PoolDefinition
    ) -> None:
        """Applies the first step of a plan, which does not have to wait for a range to drain."""
        current, pool = self._pools.tables.get(name), self._pools.get(name)
        if pool_plan.now and not (pool and is_same(pool_plan.now, pool, exactly=True)):
            earlier = state.drains.get(name, Drain())
            # Save the drain state first, so that the next leader can undo the change if this leader stops
            # halfway.
            state.drains[name] = earlier.plus(pool_plan.drain).plus(Drain(pool_plan.added))
            await state.write()
            await self._precedence.put(name, pool_plan.now)
            version = item["metadata"]["resourceVersion"]  # gives each change a distinct event
            message = f"pool {name} has the changes of version {version}"
            await self._record(item, Event("Applied", message, is_warning=False))
            if pool_plan.leaving:
                message = f"pool {name} no longer allocates {listed(texts_of(pool_plan.leaving))}"
                await self._record(item, Event(DRAINING, message))
            if current and (event := freed_event(current, pool_plan.now, earlier.reserved)):
                await self._record(item, event)
            if warning := node_in_pool(pool_plan.now, await self._manager.daemon.members()):
                await self._record(item, Event("ContainsNode", warning))
            if warning := ignored_settings(self._pools.tables.get(name, {})):
                await self._record(item, Event("SettingsIgnored", warning))
        state.applied[name], state.drains[name] = wanted, pool_plan.drain
        await state.write()

    async def _finish_drain(self, state: ConfigState, name: str, plan_of: Callable[[str], Plan]) -> str:
        """Tries to remove the draining ranges. Returns what prevents that, or an empty string on success."""
        pool_plan = plan_of(name)
        try:
            if pool_plan.now and (
                obstacle := await vacate(self._manager.daemon, pool_plan.now, pool_plan.leaving)
            ):
                return obstacle
            await self._pools.refresh()
            final = plan_of(name).final
            await (self._pools.put(name, final) if final else self._pools.delete(name))
        except RefusedError as error:
            return error.detail
        del state.drains[name]
        return ""

    async def _record(self, item: Object, event: Event) -> None:
        await self._manager.recorder.record(CONFIG_MAPS, item, event)


def _check_plans(cache: PoolCache, plans: Mapping[str, Plan]) -> None:
    """Raises ConfigError if a plan is invalid, clashes with another pool, or reverts to the default range."""
    # Generated pools give way, or `Precedence` explains why they cannot.
    names = (name for name, table in cache.tables.items() if name in plans or not is_generated(table))
    pools = {pool.name: pool for pool in map(cache.get, names) if pool}
    for name, pool_plan in plans.items():
        try:
            if pool_plan.now:
                pools[name] = parse_pool(pool_plan.now, pools.get(name))
            if pool_plan.final and pool_plan.leaving:
                parse_pool(pool_plan.final, pools[name])
        except ValueError as error:
            raise ConfigError(f"pool {name}: {'; '.join(str(error).splitlines())}") from None
    if problems := clashes(tuple(pools.values())):
        advice = (
            "To move addresses to another pool, first remove them from their current pool, and wait until "
            "they are gone"
        )
        raise ConfigError(f"{problems[0]}. {advice}")
    leaving = [text for pool_plan in plans.values() for text in texts_of(pool_plan.leaving)]
    if leaving and any([*pool_plan.added] == [DEFAULT_RANGE] for pool_plan in plans.values()):
        raise ConfigError(
            f"the default range {DEFAULT_RANGE} would replace {listed(leaving)}, which suggests that your "
            "own ranges were omitted by mistake. Apply them again. To move to the default range, first add "
            "it beside the others"
        )


def _check_pod_pool_remains(tables: Mapping[str, PoolDefinition], plans: Mapping[str, Plan]) -> None:
    """Raises ConfigError if the plans would remove the last pool that serves pods."""
    final = {**tables, **{name: pool_plan.final for name, pool_plan in plans.items()}}
    if any(map(_serves_pods, tables.values())) and not any(map(_serves_pods, final.values())):
        raise ConfigError("no pool for pods would be left. Add another one before you remove the last")


def _serves_pods(table: PoolDefinition) -> bool:
    return bool(table) and table.get("pods", True) and not (table.get("manual") or table.get("services"))


def _differing(wanted: Mapping[str, PoolDefinition], applied: Mapping[str, PoolDefinition]) -> set[str]:
    """Returns the names of the pools that a configuration adds, changes or removes."""
    return {name for name in {*wanted, *applied} if wanted.get(name) != applied.get(name)}


def _not_applied(why: str) -> Condition:
    message = (
        f"the change of ConfigMap {NAME} is not applied, and the earlier settings remain in effect: {why}"
    )
    return Condition("Ready", is_true=True, reason=NOT_APPLIED, message=message)
