"""
Applies the daemon's rules for NetworkPolicies, and restores them after another program has removed them.

Two threads do that, so that the rules are also restored while the daemon is down or hangs.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.findings import POLICY_RULES_MISSING
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.policies.table import PolicyTable
from weaveipam.system.log import PlainLog

WAIT_S = 60.0
"""Seconds for which the daemon may hold a request open if nothing has changed."""
GLANCE_S, COMPARE_S = 1.0, 10.0
"""Seconds between two looks at whether the table exists, and the fewest between two comparisons of it."""
_COMPARE_FACTOR = 200
"""How many times as long as a comparison has taken the next one is postponed, which bounds their CPU time."""
_RETRY_S, _KERNEL_RETRY_S = 0.25, 1.0


class PolicyFollower:
    """Keeps the kernel's policy table equal to the daemon's rules."""

    def __init__(self, client: RoutesClient, log: PlainLog) -> None:
        self._client = client
        self._log = log
        self._table = PolicyTable()
        self._lock = threading.Lock()
        self._has_table = threading.Event()
        self.is_enforcing = False
        """Whether the enforcer is enabled, and the kernel has accepted the last rules, if there are any."""

    def start(self) -> None:
        """Starts the threads, which run until the process exits."""
        threading.Thread(target=self._follow, name="policies", daemon=True).start()
        threading.Thread(target=self._guard, name="policy-table", daemon=True).start()

    def read_drops(self) -> dict[str, int]:
        """Returns what `PolicyTable.read_drops` does. Safe to call from any thread."""
        with self._lock:
            return self._table.read_drops()

    def repair(self, *, is_thorough: bool) -> None:
        """Does what `PolicyTable.repair` does, and reports the result. Safe to call from any thread."""

        def repair() -> None:
            if self._table.repair(is_thorough=is_thorough):
                self._log(Report.info("policy-rules-restored"))

        if self._has_table.is_set():
            self._attempt(repair)

    def _follow(self) -> None:
        installed = None
        while True:
            try:
                update = self._client.policy_rules(installed, WAIT_S)
            except DaemonError:  # the watch of the routing view logs that
                time.sleep(_RETRY_S)
                continue
            if self._attempt(lambda: self._table.apply(update)):  # noqa: B023 - it is called immediately
                installed = update["version"] or None
                if update["mode"] != "changes":
                    self.is_enforcing = update["mode"] != "disabled"
            else:
                installed, self.is_enforcing = None, False
                time.sleep(_KERNEL_RETRY_S)
            del update  # it can be large
            (self._has_table.set if self._table.is_wanted else self._has_table.clear)()

    def _guard(self) -> None:
        compare_at = 0.0
        while self._has_table.wait():
            time.sleep(GLANCE_S)
            began_at = time.monotonic()
            self.repair(is_thorough=began_at >= compare_at)
            if began_at >= compare_at:
                compare_at = began_at + max(COMPARE_S, _COMPARE_FACTOR * (time.monotonic() - began_at))

    def _attempt(self, change: Callable[[], None]) -> bool:
        """Changes the table, and returns whether the kernel has accepted that."""
        with self._lock:
            problem = None
            try:
                change()
            except OSError as error:
                self._table.close()
                summary = f"the kernel rejected the rules for NetworkPolicies: {error.strerror or error}."
                steps = (
                    "Isolated pods cannot start on this node.",
                    "Its kernel needs the modules nf_tables, nft_ct and nft_fib_inet",
                )
                problem = LoggedProblem(POLICY_RULES_MISSING, summary, steps=steps, level=Level.ERROR)
            self._log.update("policies", problem)
            return problem is None
