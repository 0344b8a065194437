"""
Deletes the conntrack entries of pods that have ended, so that the next holder of an address starts clean.

An entry keeps its translation for as long as packets arrive. A stream to a pod's host port, or from a server
that the pod has called, would therefore reach the next pod with that address, even on another node.

The CNI plugin does not do this, because finding the entries takes as long as reading the whole table.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.firewall.stale_flows import PortChanges, reset_flows_of_pods
from weaveipam.routing.model import Address
from weaveipam.system.log import PlainLog

PAUSE_FACTOR = 5
"""After each search, the thread pauses for this many times its duration, so that searches are batched."""
PAUSE_MAX_S = 5.0


class DepartedPods:
    """The addresses whose entries still have to be deleted. `wake` is called when there are new ones."""

    def __init__(self, log: PlainLog, wake: Callable[[], object]) -> None:
        self._log = log
        self._wake = wake
        self._lock = threading.Lock()
        self._addresses: set[Address] = set()
        self._ports = PortChanges()
        """The changes of host ports whose entries still have to be deleted."""

    def add(self, addresses: Collection[Address]) -> None:
        """Queues the addresses of pods that have ended. Safe to call from any thread."""
        with self._lock:
            self._addresses.update(addresses)
        self._wake()

    def clean_up(self, update_rules: Callable[[], PortChanges]) -> None:
        """
        Calls `update_rules`, and deletes the entries of the queued addresses and of the changed host ports.

        The rules come first, because the next packet to a leftover host port would recreate its entry. If
        the entries cannot be deleted, the next call tries again.
        """
        with self._lock:
            addresses, self._addresses = self._addresses, set()
        started_at, report = time.monotonic(), None
        opened, closed = update_rules()
        self._ports = PortChanges(self._ports.opened | opened, self._ports.closed | closed)
        if not (addresses or any(self._ports)):
            return
        try:
            reset_flows_of_pods(addresses, self._ports)
            self._ports = PortChanges()
        except OSError as error:
            with self._lock:
                self._addresses |= addresses
            why = f"{error}. The kernel needs the module nf_conntrack_netlink"
            report = Report.warning("flows-not-reset", why=why)
        self._log.update("departed pods", report)
        if addresses:
            time.sleep(min(PAUSE_FACTOR * (time.monotonic() - started_at), PAUSE_MAX_S))
