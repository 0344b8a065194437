"""
The main loop of `weaveipam netbox sync`, which keeps NetBox and the cluster in sync.

The process has three *parts*, each of which runs periodically. One run of a part is called a *round*.

- `source` grows pools that are low on addresses, by taking child prefixes (*blocks*) from a NetBox prefix.
- `guard` prevents NetBox and a pool from allocating the same address in those blocks.
- `mirror` writes the cluster's allocations to NetBox. Its *backlog* is the records that it has yet to write.

Problems are logged, and sent to the local daemon so that `weaveipam check` can show them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.reports import Report
from weaveipam.integrations.address_manager import FullError, ManagerError
from weaveipam.integrations.netbox.client import NetBox
from weaveipam.integrations.netbox.entries import Discrepancy
from weaveipam.integrations.netbox.guard import Guard
from weaveipam.integrations.netbox.mirror import Mirror
from weaveipam.integrations.netbox.problems import FAILED, addresses_of, publish, summarise_blocked
from weaveipam.integrations.netbox.source import BlockSupplier, read_pools
from weaveipam.system.log import PlainLog
from weaveipam.system.tasks import start_essential, stop_with, supervising

FAILURES = (ManagerError, DaemonError)
"""The exceptions that requests to NetBox and to the daemon can raise."""
PAUSE_S_MAX = 60.0
"""The longest backoff in seconds. The pause doubles after each failed round until it reaches this value."""
BLOCKS_MAX = 16
"""The most blocks that one source takes in a round."""
IDLE_RATIO = 10
"""Limits the load of the mirror and the guard: each pauses this many times as long as its listing took."""
REPORT_INTERVAL_S = 10.0
"""The most seconds between reports to the daemon, which loses the last report when it restarts."""
REPORT_TTL_S = 60
"""Seconds for which `weaveipam check` still lists the problems after the process has stopped."""
ONCE_REPORT_TTL_S = 600
"""
Seconds for which `weaveipam check` lists the problems that `sync --once` has found.

This is longer than `REPORT_TTL_S`, so that the report lasts until a timer runs the command again.
"""


class Synchronizer:
    """Runs the sources, guards and mirror that keep one cluster and NetBox in sync."""

    def __init__(self, config: NetBoxConfig, netbox: NetBox, daemon: InternalClient, log: PlainLog) -> None:
        self._config = config
        self._netbox = netbox
        self._daemon = daemon
        self._log = log
        self._cluster_id = ""
        """The cluster ID for which the sources, guards and mirror were created."""
        self._suppliers: list[BlockSupplier] = []
        self._guards: list[Guard] = []
        self._listing_s = {"source": 0.0, "mirror": 0.0, "guard": 0.0}
        """The seconds that each part spent on listing in its last round, which extend its next pause."""
        self._pool_lock = asyncio.Lock()
        """Held while a pool's ranges are read, modified and written back."""
        self.mirror = Mirror(config, netbox, daemon, "")
        self.added: list[str] = []
        """The ranges that have been added to pools."""
        self.reserved: list[str] = []
        """The addresses of other NetBox clients that were reserved in pools during the last round."""
        self._notes: list[Problem] = []
        """
        The findings about unprotected addresses and unknown blocks.

        They do not count as problems of a round, because the sources and the mirror work regardless.
        """
        self._problems: dict[str, list[Problem]] = {"source": [], "mirror": [], "guard": []}

    @property
    def advice(self) -> list[str]:
        """Warnings about pool addresses that NetBox still offers to other clients, each with a remedy."""
        return sorted({note.summary for note in self._notes if note.kind == "unprotected"})

    @property
    def problems(self) -> dict[str, list[str]]:
        """The problem messages from the last round, for each of `source`, `mirror` and `guard`."""
        return {
            part: [problem.detail for problem in part_problems]
            for part, part_problems in self._problems.items()
        }

    async def run(self) -> None:
        """
        Runs until cancelled. Each part has its own task, so a long mirror backlog cannot delay sources.

        Raises TaskFailedError if one of them fails, because the rounds handle all expected errors.
        """
        parts = {"source": self._run_sources, "guard": self._run_guards} if self._config.source else {}
        parts |= {"mirror": self._run_mirror} if self._config.mirror else {}
        async with AsyncExitStack() as stack:
            stack.enter_context(supervising(self._log))
            for part, work in parts.items():
                stop_with(stack, start_essential(part, self._repeat(part, work)))
            await self._publish_periodically()

    async def once(self) -> list[str]:
        """Runs one round, and returns its problems. Raises one of `FAILURES` if the daemon is not ready."""
        await self._check_cluster()
        if self._config.source:
            await self._run_round("source", self._run_sources)
        if self._config.mirror:
            await self._run_round("mirror", self._run_mirror)
        if self._config.source:
            await self._run_round("guard", self._run_guards)
        await self._publish(ONCE_REPORT_TTL_S)
        return list(dict.fromkeys(problem for part in self.problems.values() for problem in part))

    async def differences(self) -> list[Discrepancy]:
        """Compares NetBox with the cluster, without changing anything. Raises one of `FAILURES`."""
        await self._check_cluster()
        discrepancies: list[Discrepancy] = []
        pools = await read_pools(self._daemon)
        for supplier in self._suppliers:
            discrepancies += await supplier.differences(pools)
        if self._config.mirror:
            await self.mirror.read_cluster()
            await self.mirror.read_netbox()
            discrepancies += await self.mirror.differences()
            discrepancies += [Discrepancy(it.kind, "", "", it.summary) for it in self._unknown_pools()]
        # The first three fields (kind, address and VRF) identify a discrepancy.
        seen_keys = {difference[:3] for difference in discrepancies}
        for guard in self._guards:
            if pool := pools.by_name.get(guard.source.pool):
                more = await guard.differences(await guard.survey(pool, self._assigned()))
                discrepancies += [difference for difference in more if difference[:3] not in seen_keys]
        if pools.silent:
            discrepancies.append(
                Discrepancy("unanswered", "", "", f"{', '.join(pools.silent)} did not respond")
            )
        return discrepancies

    async def _publish_periodically(self) -> None:
        while True:
            await asyncio.sleep(min(self._config.interval, REPORT_INTERVAL_S))
            await self._publish(REPORT_TTL_S)

    async def _publish(self, ttl_s: int) -> None:
        """Sends the current problems to the daemon. The mirror's backlog is normal, so it is not included."""
        problems = [problem for part_problems in self._problems.values() for problem in part_problems]
        await publish(self._daemon, [*problems, *self._notes], ttl_s)

    async def _repeat(self, part: str, work: Callable[[], Awaitable[list[Problem]]]) -> None:
        """Runs one part's rounds forever, with exponential backoff after failures."""
        pause_s = interval_s = self._config.interval
        while True:
            is_done = await self._run_round(part, work)
            pause_s = interval_s if is_done else max(interval_s, min(2 * pause_s, PAUSE_S_MAX))
            await asyncio.sleep(max(pause_s, IDLE_RATIO * self._listing_s[part]))

    async def _run_round(self, part: str, work: Callable[[], Awaitable[list[Problem]]]) -> bool:
        """Runs one round of a part, logs its problems, and returns whether the round ran to completion."""
        try:
            await self._check_cluster()
            problems, is_done = await work(), True
        except FAILURES as error:
            problems, is_done = [Problem(FAILED, str(error))], False
        if problems:
            backlog = len(self.mirror.backlog()) if part == "mirror" else 0
            why = "; ".join(problem.detail for problem in problems)
            self._log.update(part, Report.warning("netbox-problem", part=part, why=why, backlog=backlog))
        elif self._problems[part]:
            self._log.update(part, Report.info("netbox-recovered", part=part))
        self._problems[part] = problems
        return is_done

    async def _check_cluster(self) -> None:
        """Creates the sources, guards and mirror, and recreates them if the daemon's cluster ID changes."""
        status = await self._daemon.status()
        if not status["ready"]:  # its view of the cluster may be incomplete
            raise RefusedError(Reason.NOT_READY, status["why_not_ready"])
        cluster_id = status["cluster_id"]
        if cluster_id != self._cluster_id:
            self._cluster_id = cluster_id
            cluster = self._config.cluster or cluster_id
            parts = (self._config, self._netbox, self._daemon)
            self._suppliers = [BlockSupplier(source, *parts, cluster) for source in self._config.source]
            self._guards = [Guard(supplier, *parts) for supplier in self._suppliers]
            self.mirror = Mirror(*parts, cluster)

    async def _run_sources(self) -> list[Problem]:
        """Runs the sources in the configured order, so a pool uses a second prefix once the first is full."""
        problems: list[Problem] = []
        # Maps a pool and IP version to an error message if the last prefix that was tried for them is full.
        full: dict[tuple[str, int], str] = {}
        pools = await read_pools(self._daemon)
        for supplier in self._suppliers:
            source = supplier.source
            full.pop((source.pool, source.prefix.version), None)
            try:
                for _ in range(BLOCKS_MAX):
                    async with self._pool_lock:
                        added = await supplier.step(pools)
                    if added is None:
                        break
                    self.added += added
                    for text in added:
                        self._log(Report.info("netbox-block-added", pool=source.pool, range=text))
                    pools = await read_pools(self._daemon)
            except FullError as error:
                full[source.pool, source.prefix.version] = str(error)
            except FAILURES as error:
                problems.append(Problem(FAILED, str(error)))
                pools = await read_pools(self._daemon)  # the pool may have changed despite the error
        problems += (Problem("low", why, pools=(pool,)) for (pool, _), why in full.items())
        return [*dict.fromkeys(problems)]

    async def _run_guards(self) -> list[Problem]:
        """Surveys each source's blocks, reserves other clients' addresses, and repairs the protection."""
        problems: list[Problem] = []
        notes: list[Problem] = []
        self.reserved, self._listing_s["guard"] = [], 0.0
        pools = {pool["name"]: pool for pool in await self._daemon.pool_documents()}
        for guard in (guard for guard in self._guards if guard.source.pool in pools):
            name, started = guard.source.pool, time.monotonic()
            survey = await guard.survey(pools[name], self._assigned())
            if conflicts := await guard.find_conflicts(survey):
                first = f"{conflicts[0].address} is taken: {conflicts[0].detail}"
                why = f"{len(conflicts)} of the addresses of pool {name} may be in use twice. {first}"
                problems.append(Problem("taken", why, pools=(name,), addresses=addresses_of(conflicts)))
            unknown = guard.unknown_blocks(survey)
            notes += [Problem(it.kind, f"{it.address}: {it.detail}", pools=(name,)) for it in unknown]
            self._listing_s["guard"] += time.monotonic() - started
            try:
                if survey.unreserved:
                    async with self._pool_lock:
                        for text in await guard.reserve(survey):
                            self.reserved.append(text)
                            self._log(Report.info("netbox-reserved", pool=name, range=text))
            except DaemonError as error:
                why = f"pool {name} cannot reserve addresses that NetBox has for others: {error}"
                problems.append(Problem("unreserved", why, pools=(name,)))
            try:
                notes += [Problem("unprotected", why, pools=(name,)) for why in await guard.protect(survey)]
            except ManagerError as error:
                problems.append(Problem(FAILED, str(error)))
        logged, self._notes = set(self.advice), notes
        for why in sorted(set(self.advice) - logged):
            self._log(Report.warning("netbox-unprotected", why=why))
        return problems

    def _assigned(self) -> list[Discrepancy]:
        """Returns the mirror's records that cannot be deleted because they are assigned to an interface."""
        return [difference for difference in self.mirror.blocked() if difference.kind == "assigned"]

    async def _run_mirror(self) -> list[Problem]:
        mirror = self.mirror
        started = time.monotonic()
        await mirror.read_cluster()  # first, so that the backlog is known while NetBox is down
        self._listing_s["mirror"] = 0.0 if mirror.hold_reason else time.monotonic() - started
        await mirror.read_netbox()
        before = dict(mirror.written)
        await mirror.write()
        if mirror.written != before:
            counts = {name: count - before[name] for name, count in mirror.written.items()}
            self._log(Report.info("netbox-written", **counts))
        problems = self._unknown_pools()
        if mirror.hold_reason and mirror.backlog():
            problems.append(Problem("held", f"no record is deleted, because {mirror.hold_reason}"))
        return [*problems, *summarise_blocked(mirror.blocked())]

    def _unknown_pools(self) -> list[Problem]:
        names = self.mirror.unknown_pools
        return [Problem("no-pool", f"there is no pool {name} to mirror", pools=(name,)) for name in names]
