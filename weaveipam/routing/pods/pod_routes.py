"""
Restores the routes to this host's pods, and their gateway addresses, if another program deletes them.

For example, a network manager may flush the veth device that connects a pod to the host. Each route and
gateway address on such a device is a *part* of the pod's link (see `pod_links`). This module remembers the
parts that it observes in the kernel, and adds them again if they disappear while their device still exists.

The CNI plugins tear down a pod by deleting its device, so nothing is restored for a deleted pod. And because
only observed parts are restored, a pod cannot trick the host into adding a route. The observed parts are
saved in a file, so they survive a restart of this process without help from the daemon.
"""

from __future__ import annotations

import errno
import json
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import Route
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.pods.forwarding import enable_proxy_arp
from weaveipam.routing.pods.pod_links import LinkPart, pod_device, read_parts, routes_of
from weaveipam.system.log import PlainLog

NAME = "pod-routes.json"
"""The name of the file of observed parts, in the directory of the daemon's socket."""
PAUSE_S = 1.0
"""The minimum seconds between repairs, because the other program may immediately delete the routes again."""
RECURRENCE_WINDOW_S = 3600.0
"""Two repairs within this many seconds are reported as a finding."""
FINDING_TTL_S = 600.0
"""Seconds for which the finding about repeated repairs stays visible."""
REPORT_DELAY_S = 2.0
"""Seconds before a pod without a route is reported, because pods briefly lack one as they start or stop."""


class PodRoutes:
    """The routes and gateway addresses of this host's pods. All times are seconds on the monotonic clock."""

    def __init__(self, socket: str, log: PlainLog, on_departure: Callable[[set[Address]], object]) -> None:
        """
        Starts without reading the kernel.

        Args:
            socket: The path of the daemon's socket, next to which the observed parts are saved.
            log: Receives the repairs.
            on_departure: Called with the addresses of pods that have ended, even while this process was down.
        """
        self._on_departure = on_departure
        self.due_at = 0.0
        """When `reconcile` is next due, or infinity while nothing has changed."""
        self._path = Path(socket).with_name(NAME)
        self._log = log
        self._prefixes: Collection[Prefix] = ()
        self._notified_routes: list[LinkPart] = []
        """The routes from kernel notifications since the last `reconcile`."""
        self._observed: dict[LinkPart, str] | None = None
        """The observed parts, each with the name of its device. None until the file has been read."""
        self._departed: set[LinkPart] = set()
        """The routes of the pods that were last reported, whose notifications may still arrive."""
        self._repaired_at = self._recurred_at = -math.inf
        self._problems: Mapping[Problem, float] = {}
        """When each current problem with a pod's route began, keyed by its message."""

    def set_prefixes(self, prefixes: Collection[Prefix]) -> None:
        """Sets the prefixes of the routed pools. Routes to other addresses are not ours, and are ignored."""
        if prefixes != self._prefixes:
            self._prefixes = prefixes
            self.note(())

    def note(self, routes: Sequence[Route]) -> None:
        """
        Schedules `reconcile` after a change in the kernel.

        `routes` are the routes that were added or deleted. They are recorded now, because
        they may be gone by the time `reconcile` reads the kernel.
        """
        self._notified_routes += routes_of(routes)
        self.due_at = max(0.0, self._repaired_at + PAUSE_S)

    def reconcile(self, netlink: Netlink, now: float) -> None:
        """Records the routes and gateway addresses of new pods, and restores any that are missing."""
        before = _load(self._path) if self._observed is None else self._observed
        known = self._observed or {}
        try:
            present = read_parts(netlink)
            self._observed = self._merge_parts(before, [*self._notified_routes, *present])
            # A pod that was deleted just after the reading is no longer observed, so report it now.
            remaining = (part for part in present if part not in before or pod_device(part.device))
            self._report_departures(before, {*self._observed, *remaining})
            self._notified_routes, self.due_at = [], math.inf
            if self._observed != before:
                _store(self._path, self._observed)
            for part in self._observed.keys() - known.keys():
                if part.is_route:
                    enable_proxy_arp(self._observed[part])
            problems = [
                *self._restore(netlink, self._observed, set(present), now),
                *_never_routed(self._observed),
            ]
        except OSError:  # the main reconciliation already reports kernel errors
            self.due_at = now + PAUSE_S
            return
        self._problems = {problem: self._problems.get(problem, now) for problem in problems}

    def findings(self, now: float) -> list[Problem]:
        """Returns the problems that an operator needs to know about. Safe to call from any thread."""
        lasting = [problem for problem, since in self._problems.items() if now >= since + REPORT_DELAY_S]
        problems: list[Problem] = [
            LoggedProblem(
                it.kind, it.summary, it.subject, steps=it.steps, addresses=it.addresses, level=Level.ERROR
            )
            for it in lasting
        ]
        if now < self._recurred_at + FINDING_TTL_S:
            summary = "another program keeps deleting routes to pods on this host."
            steps = (
                "They are restored, but packets are lost meanwhile.",
                "Make it leave the devices veth* alone.",
                (
                    "For NetworkManager, add unmanaged-devices+=interface-name:veth* to the section "
                    "[keyfile] of its configuration"
                ),
            )
            problems.append(Problem("pod-routes-deleted", summary, steps=steps))
        return problems

    def _report_departures(self, before: Collection[LinkPart], remaining: Collection[LinkPart]) -> None:
        # A short-lived pod is known only from its notifications.
        seen = {*before, *filter(self._is_in_pool, self._notified_routes)}
        departed = {part for part in seen if part.is_route and part not in remaining}
        if unreported := departed - self._departed:
            self._departed = departed
            self._on_departure({part.address for part in unreported})

    def _is_in_pool(self, part: LinkPart) -> bool:
        return any(part.address in prefix for prefix in self._prefixes)

    def _merge_parts(self, before: Mapping[LinkPart, str], parts: Sequence[LinkPart]) -> dict[LinkPart, str]:
        """
        Merges `parts` into `before`, and returns those whose device still exists, with the device's name.

        If there are several routes to one address, the last one determines which pod has the address.
        """
        ours = [part for part in parts if part in before or self._is_in_pool(part)]
        names = {device: pod_device(device) for device in {part.device for part in (*before, *ours)}}
        # The kernel can reuse an index. If the device's name has changed, it belongs to another pod.
        kept = [part for part, name in before.items() if names[part.device] == name]
        latest = {part.address if part.is_route else part: part for part in (*kept, *ours)}
        return {part: name for part in latest.values() if (name := names[part.device])}

    def _restore(
        self, netlink: Netlink, observed: Mapping[LinkPart, str], present: Collection[LinkPart], now: float
    ) -> list[Problem]:
        """Adds the missing parts, gateways first. Returns a problem for each route that was rejected."""
        missing = sorted((part for part in observed if part not in present), key=lambda part: part.is_route)
        errors = dict(zip(missing, netlink.change([part.request() for part in missing]), strict=True))
        if restored := [part for part, error in errors.items() if error is None]:
            devices = listed(sorted({observed[part] for part in restored}))
            addresses = listed(list(dict.fromkeys(str(part.address) for part in restored)))
            self._log(Report.info("pod-routes-restored", devices=devices, addresses=addresses))
            if now < self._repaired_at + RECURRENCE_WINDOW_S:
                self._recurred_at = now
            self._repaired_at = now
        return [
            _unrestored(part, observed[part], error)
            for part, error in errors.items()
            if error is not None and part.is_route and error.errno not in {errno.EEXIST, errno.ENODEV}
        ]


def _unrestored(route: LinkPart, device: str, error: OSError) -> Problem:
    cause = f"cannot restore the route to the pod with {route.address} on {device}: {error.strerror}"
    advice = f"Run: ip link set {device} up" if error.errno == errno.ENETDOWN else "Restart the pod"
    address = str(route.address)
    return Problem("pod-cut-off", cause, address, steps=(advice,), addresses=(address,))


def _never_routed(observed: Mapping[LinkPart, str]) -> list[Problem]:
    """Returns a problem for each device that has a gateway address but no known route of that IP version."""
    routed = {(part.device, part.address.version) for part in observed if part.is_route}
    return [
        Problem(
            "pod-cut-off",
            f"the pod behind {name} has no IPv{part.address.version} route, and its address is not known.",
            steps=("Restart the pod.", f"If it has terminated, run: ip link delete {name}"),
        )
        for part, name in observed.items()
        if (part.device, part.address.version) not in routed
    ]


def _load(path: Path) -> dict[LinkPart, str]:
    """Returns the saved parts with their device names, or nothing if the file is missing or damaged."""
    try:
        rows = json.loads(path.read_bytes())
        return {
            LinkPart(int(device), ip_address(address), bool(is_route)): name
            for device, name, address, is_route in rows
        }
    except (OSError, ValueError, TypeError):
        return {}


def _store(path: Path, observed: Mapping[LinkPart, str]) -> None:
    """Saves the parts, and ignores errors. There is no fsync, because pods do not survive a host crash."""
    rows = [(part.device, name, str(part.address), part.is_route) for part, name in observed.items()]
    draft = path.with_suffix(".draft")
    with suppress(OSError):
        draft.write_text(json.dumps(rows))
        draft.replace(path)
