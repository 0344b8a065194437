"""Applies changes of the `[[pool]]` tables in the daemons' ConfigMap to the cluster."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from weaveipam.client.errors import RefusedError
from weaveipam.config.config import pools_in
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pool_warnings import node_in_pool
from weaveipam.config.pools import parse_pool
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.config_plan import Drain, Plan, plan
from weaveipam.controller.pools.config_state import ConfigState
from weaveipam.controller.pools.reserved_removal import vacate
from weaveipam.controller.pools.spec import (
    Table,
    addresses_in,
    is_same,
    texts_of,
    without,
)
from weaveipam.controller.pools.sync import DRAINING, NOT_APPLIED, draining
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
"""That of the manifests and the chart."""
RETRY_S = 10.0
"""Seconds between two attempts to finish a change."""


class ConfigSync:
    """
    Follows the ConfigMap.

    Args:
        controller: It must keep the pools of its manager current.
        is_edited: Whether the WeavePool of a pool has an edit that the controller has not seen yet.
        changed: Gets the names of pools whose `conditions` may have changed.
        pod_network: Whether weaveipam is the pod network, so that the last pool for pods must stay.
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
        """For the WeavePools of pools whose change is not finished."""
        self._manager = manager = controller.manager
        self._pools = manager.pools
        self._is_edited = is_edited
        self._changed = changed
        self._pod_network = pod_network
        source = Source(CONFIG_MAPS, namespace=manager.namespace, fields=f"metadata.name={NAME}")
        self._objects = controller.informer(source, optional=True)
        controller.watch(self._objects, controller.queue(self._reconcile, longest_retry_s=RETRY_S).add)

    async def _reconcile(self, key: Key) -> Result:
        item = self._objects.objects.get(key)
        if item is None or FILE not in (item.get("data") or {}):
            return DONE  # an uninstallation keeps the pools
        state = await ConfigState.read(self._manager.client, self._manager.namespace)
        try:
            wanted = {pool.name: pool_table(pool) for pool in pools_in(item["data"][FILE], FILE)}
            if not state.is_known:
                state.applied, state.is_known = await self._adopt(item, wanted), True
            conditions = await self._apply(item, state, wanted)
        except ConfigError as error:
            with suppress(ConfigError):  # earlier drains go on, as this change may need their addresses
                await self._apply(item, state, dict(state.applied))
            state.problems = str(error).splitlines()
            conditions = dict.fromkeys(state.applied | state.drains, _not_applied(state.problems[0]))
        await state.write()
        before, self.conditions = self.conditions, conditions
        self._changed(before | conditions)
        if state.problems:
            await self._record(item, Event(NOT_APPLIED, _not_applied(state.problems[0]).message))
        return Result(RETRY_S) if conditions or state.problems else DONE

    async def _adopt(self, item: Object, wanted: Mapping[str, Table]) -> dict[str, Table]:
        """
        The pools of the first configuration that count as applied. Reports the ranges that the cluster lacks.

        Users may have made each difference on purpose. Only the first pools for Services are taken for new.
        """
        await self._refresh()
        present = self._pools.tables.values()
        has_services = any(table.get("services") for table in present)
        applied = {name: table for name, table in wanted.items() if has_services or not table.get("services")}
        if missing := without(addresses_in(applied.values()), addresses_in(present)):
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
        self, item: Object, state: ConfigState, wanted: Mapping[str, Table]
    ) -> dict[str, Condition]:
        """Changes the pools, and returns their conditions. After a ConfigError, nothing was changed."""
        differing = {
            name for name in {*wanted, *state.applied} if wanted.get(name) != state.applied.get(name)
        }
        names = sorted(differing.union(state.drains))
        if not names:
            state.problems = []
            return {}

        def plan_of(name: str) -> Plan:
            current, applied = self._pools.tables.get(name, {}), state.applied.get(name, {})
            return plan(current, applied, wanted.get(name, {}), state.drains.get(name, Drain()))

        await self._refresh()
        if any(map(self._is_edited, names)):
            raise RetryError  # the edit would replace all settings of the pool afterwards
        plans = {name: plan_of(name) for name in names}
        _check(self._pools.tables, plans)
        if self._pod_network:
            _check_pod_pool_remains(self._pools.tables, plans)
        conditions, problems, may_drain = {}, [], True
        for name in sorted(names, key=lambda name: not plans[name].added):
            step = plan_of(name)  # again, because the pools before it have taken time
            if step.leaving and name in differing and not may_drain:
                continue  # its users need the new addresses first
            try:
                await self._begin(item, state, name, step, wanted.get(name, {}))
            except RefusedError as error:
                problems.append(f"pool {name}: {error.detail}")
                conditions[name] = _not_applied(error.detail)
                may_drain = may_drain and not step.added
                continue
            if step.leaving and (obstacle := await self._finish(state, name, plan_of)):
                conditions[name] = draining(step, obstacle)
            self._pools.note_draining(name, "configuration", step.leaving if name in conditions else {})
        state.problems = problems
        return conditions

    async def _begin(self, item: Object, state: ConfigState, name: str, step: Plan, wanted: Table) -> None:
        """Makes the part of a change that needs no empty range."""
        current = self._pools.tables.get(name)
        if step.now and not (current and is_same(step.now, parse_pool(current), exactly=True)):
            # First, so that the next leader can undo the change if this one stops in between.
            state.drains[name] = state.drains.get(name, Drain()).plus(step.drain).plus(Drain(step.added))
            await state.write()
            await self._pools.put(name, step.now)
            version = item["metadata"]["resourceVersion"]  # so that each change has an event of its own
            message = f"pool {name} has the changes of version {version}"
            await self._record(item, Event("Applied", message, is_warning=False))
            if step.leaving:
                message = f"pool {name} no longer allocates {listed(texts_of(step.leaving))}"
                await self._record(item, Event(DRAINING, message))
            if warning := node_in_pool(step.now, await self._manager.daemon.members()):
                await self._record(item, Event("ContainsNode", warning))
        state.applied[name], state.drains[name] = wanted, step.drain
        await state.write()

    async def _finish(self, state: ConfigState, name: str, plan_of: Callable[[str], Plan]) -> str:
        """Removes the ranges that drain. Returns what is in the way; empty if they are gone."""
        step = plan_of(name)
        try:
            if step.now and (obstacle := await vacate(self._manager.daemon, step.now, step.leaving)):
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


def _check(tables: Mapping[str, Table], plans: Mapping[str, Plan]) -> None:
    """Raises ConfigError if the plans contradict the present pools."""
    pools = {name: parse_pool(table) for name, table in tables.items()}
    for name, step in plans.items():
        try:
            if step.now:
                pools[name] = parse_pool(step.now, pools.get(name))
            if step.final and step.leaving:
                parse_pool(step.final, pools[name])
        except ValueError as error:
            raise ConfigError(f"pool {name}: {'; '.join(str(error).splitlines())}") from None
    if problems := clashes(tuple(pools.values())):
        advice = "To move addresses to another pool, first take them out, and wait until they are gone"
        raise ConfigError(f"{problems[0]}. {advice}")
    leaving = [text for step in plans.values() for text in texts_of(step.leaving)]
    if leaving and any([*step.added] == [DEFAULT_RANGE] for step in plans.values()):
        raise ConfigError(
            f"the default range {DEFAULT_RANGE} would replace {listed(leaving)}, as if your own ranges were "
            "forgotten. Apply them again. To move to the default range, first add it beside the others"
        )


def _check_pod_pool_remains(tables: Mapping[str, Table], plans: Mapping[str, Plan]) -> None:
    """Raises ConfigError if the plans remove the last pool for pods."""
    final = {**tables, **{name: step.final for name, step in plans.items()}}
    if any(map(_serves_pods, tables.values())) and not any(map(_serves_pods, final.values())):
        raise ConfigError("no pool for pods would be left. Add another one before you take out the last")


def _serves_pods(table: Table) -> bool:
    return bool(table) and not (table.get("manual") or table.get("services"))


def _not_applied(why: str) -> Condition:
    message = f"the change of ConfigMap {NAME} is not applied, and the earlier settings stay in force: {why}"
    return Condition("Ready", is_true=True, reason=NOT_APPLIED, message=message)
