"""
Reports the objects that the controllers cannot serve, as the finding `object-unserved`.

The leader sends them to the daemon on its host, where `weaveipam check --all` and Prometheus find them. The
daemons therefore need no permission to read these objects. With `--only-claims`, that daemon has no peers,
so only the leader's pod shows the report. The report also carries the findings about WeaveReservations.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaveipam.config.pool_origin import pool_name_of_nad
from weaveipam.controller.manager import Controller, Manager, Unserved
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.core.protocol.findings import CONCERNED_MAX, FINDINGS_MAX, OBJECT_UNSERVED, Problem, one_line
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.service_status import SERVICES

INTERVAL_S = 5.0
UNSERVED_S = 30.0
"""
Seconds for which an object must be unserved before it is reported.

The delay is needed because objects that are applied together briefly wait for each other.
"""
_NAMES_CHARACTERS_MAX, _MESSAGE_CHARACTERS_MAX = 250, 650


def register(manager: Manager) -> None:
    """Registers the controller that reports unserved objects on behalf of all other controllers."""

    async def setup(controller: Controller) -> None:
        controller.every(INTERVAL_S, UnservedReporter(manager).run, at_start=True)

    manager.add("unserved objects", setup)


class UnservedReporter:
    """Collects the unserved objects of all running controllers, and reports them to the daemon."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._since: dict[tuple[str, str], float] = {}
        """When each object was first found to be unserved, by kind and name."""
        self._has_reported = False
        self._may_be_stale = True
        """Whether the daemon may still have the report of an earlier leader."""

    async def run(self) -> None:
        """Sends the current report, unless both it and the daemon's are empty. May raise DaemonError."""
        now, unserved = self._manager.clock.now(), sorted(self._collect())
        self._since = {
            (item.kind, item.name): self._since.get((item.kind, item.name), now) for item in unserved
        }
        lasting = [item for item in unserved if now - self._since[item.kind, item.name] >= UNSERVED_S]
        by_name = self._manager.reservation_problems
        reservations = [by_name[name] for name in sorted(by_name)[:FINDINGS_MAX]]
        if not (lasting or reservations or self._has_reported or (self._may_be_stale and not unserved)):
            return
        count = len({(item.kind, item.name) for item in lasting})
        await self._manager.daemon.report_unserved(describe(lasting), count, reservations)
        self._has_reported, self._may_be_stale = bool(lasting or reservations), False

    def _collect(self) -> Iterator[Unserved]:
        now = self._manager.clock.now()
        failing = {name for name, until in self._manager.failing_until.items() if now < until}
        for name in failing:
            yield Unserved("Controller", name, "it keeps failing. See the log of weaveipam-controller")
        for name, controller in self._manager.controllers.items():
            if name in failing:
                continue
            if not controller.started.is_set():
                why = "it cannot start, so it serves no objects. See the log of weaveipam-controller"
                yield Unserved("Controller", name, why)
                continue
            for find in controller.unserved:
                yield from find()


def describe(objects: Sequence[Unserved]) -> list[Problem]:
    """Returns one finding for each group of objects with the same kind and message, largest first."""
    names_by_problem: dict[tuple[str, str], list[str]] = {}
    for item in objects:
        names_by_problem.setdefault((item.kind, item.message), []).append(item.name)
    groups = sorted(names_by_problem.items(), key=lambda group: len(group[1]), reverse=True)
    problems = []
    for (kind, message), names in groups[:FINDINGS_MAX]:
        subject = one_line(f"{kind}{'s' if names[1:] else ''} {listed(names)}", _NAMES_CHARACTERS_MAX)
        verb = "are" if names[1:] else "is"
        summary = f"{subject} {verb} not ready: {one_line(message, _MESSAGE_CHARACTERS_MAX)}."
        problems.append(_finding(summary, subject, [(kind, name) for name in names]))
    if rest := [(kind, name) for (kind, _), names in groups[FINDINGS_MAX:] for name in names]:
        subject = one_line(listed([*map(" ".join, rest)]), _MESSAGE_CHARACTERS_MAX)
        summary = f"More objects are not ready: {subject}. Run kubectl describe to see the reasons."
        problems.append(_finding(summary, "", rest))
    return problems


def _finding(summary: str, subject: str, objects: Sequence[tuple[str, str]]) -> Problem:
    """Returns the finding about some objects, each given by its kind and name."""
    pools = [name for kind, name in objects if kind == POOLS.name]
    pools += [pool_name_of_nad(*name.partition("/")[::2]) for kind, name in objects if kind == NADS.name]
    services = tuple(name for kind, name in objects if kind == SERVICES.name)[:CONCERNED_MAX]
    return Problem(OBJECT_UNSERVED, summary, subject, pools=tuple(pools[:CONCERNED_MAX]), services=services)
