"""
Detects that the host may just have resumed from a snapshot with memory (see `core/node/reverts.py`).

A hypervisor changes a virtual machine's generation ID when it reverts the machine. The kernel then reseeds
its random number generator, and Linux 6.8 and later also send a uevent. On other hosts, the first sign is
usually that the guest tools or NTP step the wall clock.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable

NETLINK_KOBJECT_UEVENT = 15
KERNEL_GROUP = 1
"""The multicast group of the kernel's own uevents, which needs no privileges."""
NEW_GENERATION = b"NEW_VMGENID=1"
UEVENT_BYTES_MAX = 4096
JUMP_S = 0.5
"""The smallest step of the wall clock that counts. NTP slews both clocks alike, so slewing never counts."""


def open_uevents() -> socket.socket | None:
    """Returns a socket that receives the kernel's uevents, or None if the host does not provide them."""
    try:
        uevents = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_KOBJECT_UEVENT)
    except OSError:
        return None
    try:
        uevents.bind((0, KERNEL_GROUP))
    except OSError:
        uevents.close()
        return None
    return uevents


class ResumeWatch:
    """Watches the `uevents` socket, which it closes in `close`, and the wall clock."""

    def __init__(self, uevents: socket.socket | None, wall: Callable[[], float] = time.time) -> None:
        self._uevents = uevents
        self._wall = wall
        self._offset_s = wall() - time.monotonic()

    def poll(self) -> str | None:
        """Describes a sign that has appeared since the last call, or returns None. It never blocks."""
        before_s, self._offset_s = self._offset_s, self._wall() - time.monotonic()
        if self._has_new_generation():
            return "the virtual machine has a new generation ID"
        if abs(self._offset_s - before_s) >= JUMP_S:
            return f"the wall clock jumped by {self._offset_s - before_s:.1f} s"
        return None

    def close(self) -> None:
        """Closes the socket."""
        if self._uevents is not None:
            self._uevents.close()

    def _has_new_generation(self) -> bool:
        """Reads all queued uevents, and returns whether one of them announces a new generation ID."""
        is_new = False
        while self._uevents is not None:
            try:
                uevent = self._uevents.recv(UEVENT_BYTES_MAX, socket.MSG_DONTWAIT)
            except OSError:  # the queue is empty, or has overflowed, in which case the next call continues
                break
            is_new = is_new or NEW_GENERATION in uevent.split(b"\0")
        return is_new
