"""
Emulates slow links and VLAN trunks in user space, for kernels without netem or 802.1Q.

Each link, or *cable*, is a pair of TAP devices, and one thread copies the frames between them. Linux
documents TAP devices in Documentation/networking/tuntap.rst.
"""

from __future__ import annotations

import fcntl
import os
import select
import struct
import threading
import time
from contextlib import suppress
from heapq import heappop, heappush
from itertools import count

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import within

_TUNSETIFF = 0x400454CA
_IFF_TAP, _IFF_NO_PI = 0x0002, 0x1000
_INTERFACE_REQUEST = struct.Struct("16sH22x")
"""The `struct ifreq` that TUNSETIFF expects, with the interface name and flags."""

_VLAN_ETHERTYPE = 0x8100
_TAG_OFFSET = 12
"""A VLAN tag follows the two MAC addresses."""

_FRAME_BYTES_MAX = 9216
_READ_BATCH_MAX = 64
"""The maximum number of frames to read from one device before serving the others."""

_WAITING_MAX = 1000
"""The maximum number of frames in flight in one direction. Further frames are dropped, as in netem."""


class _Direction:
    """The state of one direction of a cable."""

    def __init__(self, target: int) -> None:
        self.target = target
        """The file descriptor to which frames are written."""
        self.delay_s = 0.0
        self.bytes_per_s = 0.0
        self.free_at = 0.0
        """The time at which the last queued frame will have been transmitted."""
        self.waiting_count = 0
        """The number of frames in flight."""
        self.removed_tag = self.added_tag = b""
        """The VLAN tags with which frames must arrive, and with which they leave."""


class Wires(Closable):
    """
    A set of cables, and the thread that forwards their frames until this object is closed.

    >>> from simulations.testbeds.hosts.namespaces import Lab
    >>> with Wires() as wires, Lab(wires.cable) as lab:  # doctest: +SKIP
    ...     lab.add_host("a", "172.30.0.11/24")
    ...     wires.slow("to-a", delay_s=0.05, bytes_per_s=0)
    """

    def __init__(self) -> None:
        self._directions: dict[int, _Direction] = {}
        """The directions of all cables, keyed by the file descriptor from which their frames are read."""
        self._cables: dict[str, tuple[int, int]] = {}
        self._in_flight: list[tuple[float, int, _Direction, bytes]] = []
        """A heap of delayed frames, as (delivery time, tie-breaker, direction, frame) tuples."""
        self._numbers = count()
        self._poll = select.epoll()
        self._wakeup = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._poll.register(self._wakeup, select.EPOLLIN)
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="wires", daemon=True)
        self._thread.start()

    def cable(self, namespace: str, name: str, peer_namespace: str, peer: str) -> None:
        """
        Connects two namespaces with a cable that has no delay yet. Implements `namespaces.Cable`.

        `close` removes both interfaces.

        Raises:
            OSError: the kernel does not support TAP devices.
        """
        ends = _open_tap(namespace, name), _open_tap(peer_namespace, peer)
        self._cables[name] = ends
        for source, target in (ends, ends[::-1]):
            self._directions[source] = _Direction(target)
            self._poll.register(source, select.EPOLLIN)

    def slow(self, name: str, *, delay_s: float, bytes_per_s: float) -> None:
        """Sets the delay and bandwidth of each direction of a cable. A bandwidth of 0 means unlimited."""
        for source in self._cables[name]:
            direction = self._directions[source]
            direction.delay_s, direction.bytes_per_s = delay_s, bytes_per_s

    def tag(self, name: str, vlan: int) -> None:
        """Makes a cable carry one VLAN, which is tagged at the interface `name` and untagged at its peer."""
        tagged, untagged = (self._directions[source] for source in self._cables[name])
        tagged.removed_tag = untagged.added_tag = struct.pack("!HH", _VLAN_ETHERTYPE, vlan)

    def close(self) -> None:
        """Stops the thread and removes all cables. Safe to call more than once."""
        if self._poll.closed:
            return
        self._closing = True
        os.eventfd_write(self._wakeup, 1)
        self._thread.join()
        self._poll.close()
        for descriptor in [self._wakeup, *self._directions]:
            os.close(descriptor)

    def _run(self) -> None:
        while not self._closing:
            wait_s = max(0.0, self._in_flight[0][0] - time.monotonic()) if self._in_flight else None
            for source, _ in self._poll.poll(wait_s):
                if source != self._wakeup:
                    self._read(source)
            self._deliver()

    def _read(self, source: int) -> None:
        direction = self._directions[source]
        for _ in range(_READ_BATCH_MAX):
            try:
                frame = os.read(source, _FRAME_BYTES_MAX)
            except BlockingIOError:
                return
            except OSError:  # the device was removed with its namespace
                self._poll.unregister(source)
                return
            if frame.startswith(direction.removed_tag, _TAG_OFFSET):
                rest = frame[_TAG_OFFSET + len(direction.removed_tag) :]
                self._enqueue(direction, frame[:_TAG_OFFSET] + direction.added_tag + rest)

    def _enqueue(self, direction: _Direction, frame: bytes) -> None:
        if not direction.delay_s and not direction.bytes_per_s and not direction.waiting_count:
            _write(direction.target, frame)
        elif direction.waiting_count < _WAITING_MAX:
            left_at = max(time.monotonic(), direction.free_at)
            if direction.bytes_per_s:
                direction.free_at = left_at = left_at + len(frame) / direction.bytes_per_s
            direction.waiting_count += 1
            heappush(self._in_flight, (left_at + direction.delay_s, next(self._numbers), direction, frame))

    def _deliver(self) -> None:
        now = time.monotonic()
        while self._in_flight and self._in_flight[0][0] <= now:
            _, _, direction, frame = heappop(self._in_flight)
            direction.waiting_count -= 1
            _write(direction.target, frame)


def _write(target: int, frame: bytes) -> None:
    with suppress(OSError):  # the frame is lost if the interface is down or its queue is full
        os.write(target, frame)


def _open_tap(namespace: str, name: str) -> int:
    def open_device() -> int:
        tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            request = _INTERFACE_REQUEST.pack(name.encode(), _IFF_TAP | _IFF_NO_PI)
            fcntl.ioctl(tap, _TUNSETIFF, request)
        except BaseException:
            os.close(tap)
            raise
        return tap

    return within(namespace, open_device)
