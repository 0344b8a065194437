"""
Holds the daemon's running configuration, and reloads it without a restart.

A reload first reads and validates the whole configuration, and changes nothing if it finds an error. It then
applies the local options, and proposes any pool changes to the cluster. Only one reload runs at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile

from ring.address import format_ranges, subtract
from weaveipam.config.config import Config
from weaveipam.config.freed_addresses import freed_addresses
from weaveipam.config.pool_change_order import PoolStep
from weaveipam.config.reload_plan import (
    Difference,
    PoolOutcome,
    ReloadPlan,
    applied_to,
    edited_pools,
    option_differences,
    plan,
    pool_differences,
    with_former_tables,
)
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, GetPools, PoolList
from weaveipam.core.protocol.requests.settings import GetKeyring, Keyring, SetInit, SetJoin
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.keyring import KeyringEditor
from weaveipam.errors import ConfigError

_LOGGED_OUTCOMES = ("created", "changed", "refused", "unlisted", "ignored")
"""The outcomes whose pools are listed in the `reloaded` log line."""
WAIT_S = 60.0
"""Seconds that a reload waits for the members to agree on pool changes, unless a client specifies a time."""


@dataclass(frozen=True, slots=True)
class Reloaded:
    """The result of a reload."""

    applied: tuple[str, ...]
    """The names of the options that were changed."""
    restart: tuple[str, ...]
    """The names of the options whose new value takes effect only after a restart."""
    pools: tuple[PoolOutcome, ...]
    """The outcome for each pool, sorted by name."""
    options: tuple[Difference, ...] = field(default=(), compare=False)
    """The old and new values of the options in `applied` and `restart`. Only a preview sets them."""


class Reloader:
    """
    Holds the running configuration, and reloads it on request.

    Args:
        config: The configuration that the daemon started with.
        read: Rereads the configuration. It raises a ConfigError with one line per problem.
        ask: Sends requests to the node.
        editor: Reloads the key ring.
        report: Receives log reports about results and problems.
    """

    def __init__(
        self,
        config: Config,
        read: Callable[[], Config],
        ask: Ask,
        editor: KeyringEditor,
        report: Callable[[Report], None],
    ) -> None:
        self.running = config
        self.restart: tuple[str, ...] = ()
        """The options that need a restart to take effect, as of the last reload."""
        self.on_change: Callable[[Config], None] = lambda _: None
        """Called with the new configuration after each change."""
        self._read = read
        self._ask = ask
        self._editor = editor
        self._report = report
        self._lock = asyncio.Lock()
        self._edited: set[str] = set()
        """The pools that were edited in the file, and that no reload has applied or confirmed yet."""

    async def current_pools(self) -> tuple[Pool, ...] | None:
        """Returns the cluster's non-automatic pools, sorted by name, or None if there is no cluster yet."""
        status, response = await self._ask(GetStatus()), await self._ask(GetPools())
        if not isinstance(status, Status) or not isinstance(response, PoolList) or not status.cluster_id:
            return None
        return tuple(use.pool for use in response.pools if not is_automatic(use.pool))

    def acknowledged(self) -> tuple[str, ...]:
        """Returns the current value of the option `acknowledged_findings`."""
        return self.running.acknowledged_findings

    async def reload(self, wait_s: float = WAIT_S) -> Reloaded | Refusal:
        """
        Rereads the configuration, and applies the changes that do not need a restart.

        Args:
            wait_s: Seconds to wait for a concurrent reload to finish, and then again for the members to agree
                on all pool changes. Changes that are not decided by then are reported as refused.

        Returns:
            The result, or a refusal if a concurrent reload did not finish in time.

        Raises:
            ConfigError: the configuration is invalid, with one line per problem. Nothing was changed.
        """
        try:
            async with asyncio.timeout(wait_s):
                await self._lock.acquire()
        except TimeoutError:
            return Refusal(Reason.OVERLOADED, "another reload is waiting for the members. Try again later")
        try:
            return await self._apply(wait_s)
        except ConfigError as error:
            problems = str(error).splitlines()
            self._report(Report.error("reload-refused", problems=len(problems), detail="; ".join(problems)))
            raise
        finally:
            self._lock.release()

    async def preview(self) -> Reloaded:
        """
        Returns what a reload would do, without changing anything.

        It cannot predict whether the members will agree, or whether removed addresses are still in use.

        Raises:
            ConfigError: a reload would be rejected. The message has one line per problem.
        """
        new_config = await asyncio.to_thread(self._read)
        running = self.running
        reload_plan = await asyncio.to_thread(plan, running, new_config, await self.current_pools())
        options = option_differences(running, new_config, (*reload_plan.applied, *reload_plan.restart))
        applied = reload_plan.applied
        if self._editor.has_file and "keyring" not in reload_plan.restart:
            used, stored = _key_ids(await self._ask(GetKeyring())), await asyncio.to_thread(self._editor.ids)
            if used != stored:
                applied += ("keyring",)
                options += (Difference("keyring", list(used), list(stored)),)
        pools = [*reload_plan.others, *map(_predict_outcome, reload_plan.steps)]
        return Reloaded(applied, reload_plan.restart, _with_notes(pools, reload_plan), options)

    async def _apply(self, wait_s: float) -> Reloaded:
        new_config = await asyncio.to_thread(self._read)
        report_warnings(new_config, self._report)
        cluster_pools = await self.current_pools()
        reload_plan = await asyncio.to_thread(plan, self.running, new_config, cluster_pools)
        applied = reload_plan.applied + await self._reload_keys(reload_plan)
        accepted = reload_plan.applied if cluster_pools is None else (*reload_plan.applied, "pool")
        # Update the node first. The client may cancel this reload, and the next reload must then still detect
        # these changes.
        if "join" in reload_plan.applied:
            await self._ask(SetJoin(new_config.join))
        if "init" in reload_plan.applied:
            await self._ask(SetInit(new_config.init.seeds, new_config.init.consensus))
        before, after = self.running, applied_to(self.running, new_config, accepted)
        if cluster_pools is not None:
            self._edited |= edited_pools(before, new_config)
        # Keep the previous definitions of all pools until the changes are decided. If this reload is
        # cancelled or rejected, the next one can then still tell what has changed in the file.
        self.running = with_former_tables(after, before, [pool.name for pool in new_config.pools])
        self.restart = reload_plan.restart
        self.on_change(self.running)
        result = Reloaded(
            applied, reload_plan.restart, await self._change_pools(reload_plan, cluster_pools or (), wait_s)
        )
        refused = [pool.name for pool in result.pools if pool.outcome == "refused"]
        self._edited.intersection_update(refused)
        self.running = with_former_tables(after, before, refused)
        self._log_result(result)
        return result

    async def _reload_keys(self, reload_plan: ReloadPlan) -> tuple[str, ...]:
        """Reloads the key ring file. Returns `("keyring",)` if the keys have changed, and otherwise `()`."""
        if not self._editor.has_file or "keyring" in reload_plan.restart:
            return ()
        before = await self._ask(GetKeyring())
        after = await self._editor.reload()
        if isinstance(after, Refusal):
            raise ConfigError(after.detail)
        return ("keyring",) if _key_ids(before) != _key_ids(after) else ()

    async def _change_pools(
        self, reload_plan: ReloadPlan, cluster_pools: Sequence[Pool], wait_s: float
    ) -> tuple[PoolOutcome, ...]:
        """Creates and changes pools as planned, and returns the outcome for every pool."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + wait_s
        outcomes = await self._confirm_unchanged(reload_plan.others, cluster_pools, wait_s)
        steps, wait_s = reload_plan.steps, max(0.0, deadline - clock())
        new_pools = [*takewhile(lambda step: step.base is None, steps)]
        if len(new_pools) > 1 and not isinstance(await self._create(new_pools, wait_s), Refusal):
            outcomes += [PoolOutcome(step.wanted.name, "created") for step in new_pools]
            steps = steps[len(new_pools) :]
        # If the new pools could not be created in one decision, try each separately to find out which ones
        # fail.
        for index, step in enumerate(steps):
            left_s = max(0.0, deadline - clock())
            if index and not left_s:
                late = "not-ready: no time was left. Reload again with a longer --timeout"
                outcomes += [PoolOutcome(untried.wanted.name, "refused", late) for untried in steps[index:]]
                break
            outcomes.append(await self._change_pool(step, left_s))
        return _with_notes(outcomes, reload_plan)

    async def _confirm_unchanged(
        self, outcomes: Sequence[PoolOutcome], cluster_pools: Sequence[Pool], wait_s: float
    ) -> list[PoolOutcome]:
        """
        Confirms with the cluster that pools which seem to need no change are really up to date.

        If a pool was edited in the file and already matches this daemon's copy, that copy may be outdated,
        because the daemon may have missed a decision. So a change without effect is proposed, which needs a
        quorum. Pools that were not edited need no confirmation. Returns `outcomes`, with failed confirmations
        marked as refused.
        """
        clock = asyncio.get_running_loop().time
        deadline, by_name = clock() + wait_s, {outcome.name: outcome for outcome in outcomes}
        failure: Refusal | None = None
        for pool in cluster_pools:
            if pool.name not in self._edited or by_name.get(pool.name) != PoolOutcome(pool.name, "unchanged"):
                continue
            no_op_change = ChangePool(pool.name, pool, pool, wait_s=max(0.0, deadline - clock()))
            if isinstance(response := failure or await self._ask(no_op_change), Refusal):
                by_name[pool.name] = _refused_outcome(pool.name, response)
                failure = response if response.reason is Reason.NOT_READY else None
        return list(by_name.values())

    async def _change_pool(self, step: PoolStep, wait_s: float) -> PoolOutcome:
        """
        Changes or creates one pool.

        It also succeeds if other daemons make the same change concurrently.
        """
        name = step.wanted.name
        if step.base is None:
            response = await self._create([step], wait_s)
        else:
            response = await self._ask(ChangePool(name, step.base, step.wanted, wait_s=wait_s))
        if isinstance(response, Refusal):
            return _refused_outcome(name, response)
        outcome = await asyncio.to_thread(_successful_outcome, step)
        if outcome.detail:
            self._report(Report.warning("config-warning", detail=outcome.detail))
        return outcome

    async def _create(self, steps: Sequence[PoolStep], wait_s: float) -> Response:
        """Creates the pools' networks, and then creates all the pools atomically in one decision."""
        first, *others = [step.wanted for step in steps]
        for network in sorted({pool.network for pool in (first, *others)} - {DEFAULT_NETWORK}):
            response = await self._ask(ChangeNetwork(network, exists=True, wait_s=wait_s))
            if isinstance(response, Refusal):
                return response
        return await self._ask(ChangePool(first.name, None, first, wait_s=wait_s, beside=tuple(others)))

    def _log_result(self, result: Reloaded) -> None:
        names: dict[str, list[str]] = {}
        for pool in result.pools:
            names.setdefault(pool.outcome, []).append(pool.name)
            if pool.outcome == "refused":
                self._report(Report.warning("pool-not-reloaded", pool=pool.name, why=pool.detail))
        groups: Sequence[tuple[str, Sequence[str]]] = (
            ("applied", result.applied),
            ("restart", result.restart),
            *((outcome, names.get(outcome, ())) for outcome in _LOGGED_OUTCOMES),
        )
        fields = tuple((key, ",".join(values)) for key, values in groups if values)
        self._report(Report(Level.INFO, "reloaded", fields))


def _refused_outcome(name: str, refusal: Refusal) -> PoolOutcome:
    return PoolOutcome(name, "refused", f"{refusal.reason.value}: {refusal.detail}")


def _predict_outcome(step: PoolStep) -> PoolOutcome:
    """Predicts the outcome of a pool change without consulting the members."""
    name, differences = step.wanted.name, pool_differences(step.base, step.wanted)
    if step.blocked_by:
        why = f"{Reason.CONFLICT.value}: pool {step.blocked_by} has some of its addresses"
        return PoolOutcome(name, "refused", why, differences)
    return replace(_successful_outcome(step), differences=differences)


def _successful_outcome(step: PoolStep) -> PoolOutcome:
    """Returns the outcome of a pool change to which the members agree."""
    if step.base is None:
        return PoolOutcome(step.wanted.name, "created")
    notes = _describe_removed(step.base, step.wanted), freed_addresses(step.base, step.wanted)
    return PoolOutcome(step.wanted.name, "changed", ". ".join(filter(None, notes)))


def _describe_removed(before: Pool, after: Pool) -> str:
    """Names the ranges that a pool loses, which a command may have added without editing the file."""
    removed = []
    for part in before.ranges:
        kept = (other.range for other in after.ranges if other.family is part.family)
        removed += format_ranges(part.family, subtract([part.range], kept))
    return f"the pool loses {listed(removed)}, which the file does not list" if removed else ""


def _with_notes(outcomes: Iterable[PoolOutcome], reload_plan: ReloadPlan) -> tuple[PoolOutcome, ...]:
    """Returns the outcomes sorted by name. Those without a detail get the plan's note about their pool."""
    return tuple(
        replace(outcome, detail=outcome.detail or reload_plan.notes.get(outcome.name, ""))
        for outcome in sorted(outcomes, key=lambda outcome: outcome.name)
    )


def report_warnings(config: Config, report: Callable[[Report], None]) -> None:
    """Logs settings that are valid, but probably a mistake."""
    for warning in config.warnings:
        report(Report.warning("config-warning", detail=warning))


def _key_ids(response: Response) -> tuple[str, ...]:
    return tuple(key.id for key in response.keys) if isinstance(response, Keyring) else ()
