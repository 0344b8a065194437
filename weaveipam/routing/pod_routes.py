"""
Restores the routes to this host's own pods, and their gateways, if another program deletes them.

Only what was seen in the kernel is restored, and only while its device exists. The plugins end a pod by
deleting the device, so a pod that is being deleted gets nothing back. A pod cannot ask for a route either.

What was seen is also in a file, for the next process. The daemon is not needed.
"""

from __future__ import annotations

import errno
import json
import math
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from weaveipam.core.protocol.reports import Report
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.model import Prefix
from weaveipam.routing.netlink import Netlink
from weaveipam.routing.pod_links import Part, pod_device, read_parts, routes_of
from weaveipam.system.log import PlainLog

NAME = "pod-routes.json"
"""Name of the file, in the directory of the daemon's socket."""
PAUSE_S = 1.0
"""Least seconds after a repair until the next one, because the other program may delete again at once."""
RECURS_S = 3600.0
"""A repair within so many seconds after another one is a finding."""
SHOWN_S = 600.0
"""Seconds for which that finding lasts."""
LASTING_S = 2.0
"""Seconds after which a pod without a route is a finding. Pods that start or end lack one for a moment."""


class PodRoutes:
    """The routes to the pods of this host. Times are monotonic, in seconds."""

    def __init__(self, socket: str, log: PlainLog) -> None:
        """`socket` is the path of the daemon's socket."""
        self.due_at = 0.0
        """When to call `keep`; infinite while nothing has changed."""
        self._path = Path(socket).with_name(NAME)
        self._log = log
        self._prefixes: Collection[Prefix] = ()
        self._noticed: list[Part] = []
        self._seen: dict[Part, str] | None = None
        """Each with the name of its device. None until the file is read."""
        self._repaired_at = self._recurred_at = -math.inf
        self._cut_off: Mapping[str, float] = {}
        """Why pods have no route, and since when."""

    def follow(self, prefixes: Collection[Prefix]) -> None:
        """Takes the addresses of the routed pools. The routes to other addresses are not ours."""
        if prefixes != self._prefixes:
            self._prefixes = prefixes
            self.note(())

    def note(self, routes: Sequence[bytes]) -> None:
        """Makes `keep` due. `routes` were added or deleted: they may be gone before it reads the kernel."""
        self._noticed += routes_of(routes)
        self.due_at = max(0.0, self._repaired_at + PAUSE_S)

    def keep(self, netlink: Netlink, now: float) -> None:
        """Notes the routes and gateways of new pods, and restores the missing ones."""
        before = _load(self._path) if self._seen is None else self._seen
        try:
            present = read_parts(netlink)
            self._seen = self._learned(before, [*self._noticed, *present])
            self._noticed, self.due_at = [], math.inf
            if self._seen != before:
                _store(self._path, self._seen)
            whys = [*self._restore(netlink, self._seen, set(present), now), *_never_routed(self._seen)]
        except OSError:  # the comparison of the other routes reports a kernel that refuses
            self.due_at = now + PAUSE_S
            return
        self._cut_off = {why: self._cut_off.get(why, now) for why in whys}

    def findings(self, now: float) -> list[Report]:
        """What an operator must know. Can be called from any thread."""
        lasting = [why for why, since in self._cut_off.items() if now >= since + LASTING_S]
        reports = [Report.error("pod-cut-off", why=why) for why in lasting]
        if now < self._recurred_at + SHOWN_S:
            why = (
                "another program deletes routes to pods on this host again and again. They are restored, but "
                "packets are lost meanwhile. Make it leave the devices veth* alone. For NetworkManager, add "
                "unmanaged-devices+=interface-name:veth* to the section [keyfile] of its configuration"
            )
            reports.append(Report.warning("pod-routes-deleted", why=why))
        return reports

    def _learned(self, before: Mapping[Part, str], parts: Sequence[Part]) -> dict[Part, str]:
        """The parts of the devices that still exist. The last route to an address says which pod has it."""
        ours = [
            part
            for part in parts
            if part in before or any(part.address in prefix for prefix in self._prefixes)
        ]
        names = {device: pod_device(device) for device in {part.device for part in (*before, *ours)}}
        kept = [part for part, name in before.items() if names[part.device] == name]
        latest = {part.address if part.is_route else part: part for part in (*kept, *ours)}
        return {part: name for part in latest.values() if (name := names[part.device])}

    def _restore(
        self, netlink: Netlink, seen: Mapping[Part, str], present: Collection[Part], now: float
    ) -> list[str]:
        """Adds the missing parts, gateways first. Returns why the kernel has refused some."""
        missing = sorted((part for part in seen if part not in present), key=lambda part: part.is_route)
        errors = dict(zip(missing, netlink.change([part.request() for part in missing]), strict=True))
        if done := [part for part, error in errors.items() if error is None]:
            devices = listed(sorted({seen[part] for part in done}))
            addresses = listed(list(dict.fromkeys(str(part.address) for part in done)))
            self._log(Report.info("pod-routes-restored", devices=devices, addresses=addresses))
            if now < self._repaired_at + RECURS_S:
                self._recurred_at = now
            self._repaired_at = now
        return [
            f"cannot restore the route to the pod with {part.address} on {seen[part]}: {error.strerror}. "
            + (f"Run: ip link set {seen[part]} up" if error.errno == errno.ENETDOWN else "Restart the pod")
            for part, error in errors.items()
            if error is not None and part.is_route and error.errno not in {errno.EEXIST, errno.ENODEV}
        ]


def _never_routed(seen: Mapping[Part, str]) -> list[str]:
    """About each device that has a gateway, and no known route of that family."""
    routed = {(part.device, part.address.version) for part in seen if part.is_route}
    return [
        f"the pod behind {name} has no IPv{part.address.version} route, and its address is not known. "
        f"Restart the pod. If it has ended, run: ip link delete {name}"
        for part, name in seen.items()
        if (part.device, part.address.version) not in routed
    ]


def _load(path: Path) -> dict[Part, str]:
    """The content of the file; empty if there is none, or it is damaged."""
    try:
        rows = json.loads(path.read_bytes())
        return {
            Part(int(device), ip_address(address), bool(is_route)): name
            for device, name, address, is_route in rows
        }
    except (OSError, ValueError, TypeError):
        return {}


def _store(path: Path, seen: Mapping[Part, str]) -> None:
    """Writes the file if it can. It is not synced, because the pods end with the host."""
    rows = [(part.device, name, str(part.address), part.is_route) for part, name in seen.items()]
    draft = path.with_suffix(".draft")
    with suppress(OSError):
        draft.write_text(json.dumps(rows))
        draft.replace(path)
