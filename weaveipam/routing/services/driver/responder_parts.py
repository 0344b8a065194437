"""The interchangeable parts of the `layer2` responder. Their methods raise OSError if a change fails."""

from __future__ import annotations

import errno
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path
from typing import TypeAlias

import weaveipam
from weaveipam.routing.kernel.nft_schema import NETDEV
from weaveipam.routing.kernel.own_table import Element, OwnTable
from weaveipam.routing.model import Address
from weaveipam.routing.services.driver import responder_rules as rules
from weaveipam.routing.services.driver.responder_rules import Layout, Listener

Devices: TypeAlias = Mapping[Address, Collection[int]]
"""The indexes of the devices that respond for each address."""

TRIAL_TABLE = "weaveipam-trial"
_TRIAL = Layout(
    frozenset({Listener(1, 4, "lo", "02:00:00:00:00:01")}), frozenset({"lo"}), (IPv4Address("127.0.0.1"),)
)
"""A layout with every kind of expression."""
_TIMEOUT_S = 10.0


class TablePart:
    """One of the two nftables tables."""

    def __init__(self, family: int) -> None:
        self._table = OwnTable(family, rules.TABLE)
        self._family = family
        self._build = rules.responses if self._family == NETDEV else rules.filters

    def is_supported(self) -> bool:
        return OwnTable(self._family, TRIAL_TABLE).is_supported(self._build(_TRIAL))

    def install(self, layout: Layout, devices: Devices, lease_s: float) -> None:
        self._table.install(self._build(layout), lease_s, self._elements(devices))

    def update(self, before: Devices, after: Devices, lease_s: float) -> None:
        old, new = self._elements(before), self._elements(after)
        self._table.update(new - old, old - new, lease_s)

    def has(self, layout: Layout) -> bool:
        return self._table.has(self._build(layout))

    def remove(self) -> None:
        self._table.remove()

    def _elements(self, devices: Devices) -> set[Element]:
        pairs = (
            (address, it if self._family == NETDEV else 0) for address in devices for it in devices[address]
        )
        return {(rules.set_name(address.version, device), address.packed) for address, device in pairs}


class ProcessPart:
    """Replaces the `netdev` table with `responder_process`, which runs while this host holds addresses."""

    def __init__(self) -> None:
        self._child: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._names: dict[int, str] = {}

    def install(self, layout: Layout, devices: Devices, lease_s: float) -> None:
        if not self.has(layout):
            self.remove()
            self._start()
        self._names = {listener.device: listener.name for listener in layout.listeners}
        hardware = {it.name: it.hardware for it in layout.listeners}
        self._send(devices, lease_s, hardware=hardware, macvlans=sorted(layout.macvlans))

    def update(self, _before: Devices, after: Devices, lease_s: float) -> None:
        if after or lease_s:
            self._send(after, lease_s)

    def has(self, _layout: Layout) -> bool:
        return self._child is not None and self._child[0].poll() is None

    def remove(self) -> None:
        if self._child:
            (process, connection), self._child = self._child, None
            process.kill()
            process.wait()
            connection.close()

    def _start(self) -> None:
        command = [sys.executable, "-SPm", f"{__package__}.responder_process"]
        environment = os.environ | {"PYTHONPATH": str(Path(weaveipam.__file__).parents[1])}
        connection, theirs = socket.socketpair()
        connection.settimeout(_TIMEOUT_S)
        with theirs:
            process = subprocess.Popen(command, stdin=theirs.fileno(), env=environment)  # noqa: S603 - our own module
        self._child = process, connection

    def _send(self, devices: Devices, lease_s: float, **change: object) -> None:
        change["devices"] = {
            key.packed.hex(): [self._names.get(it) for it in devices[key]] for key in devices
        }
        if lease_s:
            change["expires_at"] = time.monotonic() + lease_s
        if self._child:
            with suppress(OSError):
                self._child[1].sendall(json.dumps(change).encode() + b"\n")
                if self._child[1].recv(1):
                    return
        self.remove()
        raise OSError(errno.ECHILD, "the process that responds to ARP and NDP has failed. It needs NET_RAW")
