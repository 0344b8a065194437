"""Listens to changes that the kernel reports, and selects those that may have removed a route."""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection

from pyroute2.netlink.rtnl import (
    RTM_DELADDR,
    RTM_DELLINK,
    RTM_DELROUTE,
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTM_NEWROUTE,
    RTMGRP_IPV4_IFADDR,
    RTMGRP_IPV4_ROUTE,
    RTMGRP_IPV6_IFADDR,
    RTMGRP_IPV6_ROUTE,
    RTMGRP_LINK,
)

from weaveipam.routing.netlink import HOST_LENGTHS, parsed
from weaveipam.routing.underlay import is_of_service

_GROUPS = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_IFADDR | RTMGRP_IPV6_ROUTE
_INDEX = struct.Struct("=4xi")
"""Index of the device, in messages about links and addresses."""
_ANSWER_BYTES_MAX = 1 << 16


class Events(socket.socket):
    """Changes that the kernel reports in the present network namespace. Readable when there are some."""

    def __init__(self, protocol: int, own_port: int) -> None:
        """
        Starts to listen.

        Args:
            protocol: The protocol number of our routes.
            own_port: `Netlink.port`, whose changes are ignored.

        Raises:
            OSError: the kernel refuses.
        """
        self._protocol = protocol
        self._own_port = own_port
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW)
        self.setblocking(False)
        self.bind((0, _GROUPS))

    def take(self, devices: Collection[int]) -> str:
        """
        Reads all changes since the last call. Returns why routes may be missing, or an empty string.

        Args:
            devices: The devices that our routes need.
        """
        reasons = ""
        while True:
            try:
                data = self.recv(_ANSWER_BYTES_MAX)
            except BlockingIOError:
                return reasons
            except OSError:  # the buffer was too small for all changes, so any may be missing
                reasons = "the kernel reported too many changes to follow"
                continue
            for kind, _, _, port, entry in parsed(data):
                if port != self._own_port:
                    reasons = reasons or self._reason(kind, entry, devices)

    def _reason(self, kind: int, entry: bytes, devices: Collection[int]) -> str:
        if kind in {RTM_NEWROUTE, RTM_DELROUTE}:
            # Pods start and end with routes of their own, which do not matter here.
            return "a route was changed by another program" if entry[5] == self._protocol else ""
        index = _INDEX.unpack_from(entry)[0]
        if kind in {RTM_NEWLINK, RTM_DELLINK}:
            return "a network device has changed" if index in devices else ""
        if kind in {RTM_NEWADDR, RTM_DELADDR} and not is_of_service(entry):
            has_neighbours = entry[1] < HOST_LENGTHS.get(entry[0], 0)
            return "an address of this host has changed" if has_neighbours or index in devices else ""
        return ""
