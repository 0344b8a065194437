"""Subscribes to the kernel's netlink notifications, and selects those that affect our routes or links."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Collection, Iterator, Sequence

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

from weaveipam.routing.netlink import HOST_LENGTHS, Entry, split_messages
from weaveipam.routing.pod_links import may_be_gateway, may_be_route
from weaveipam.routing.underlay import DeviceAddress, decode_address, is_service_address

_LINK_GROUPS = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR
_INDEX = struct.Struct("=4xi")
"""The device index in link and address messages."""
_PROTOCOL_OFFSET = 5
"""The byte offset of the protocol number in route messages."""
_RECEIVE_BYTES_MAX = 1 << 16


class _Subscription(socket.socket):
    """
    A netlink socket that receives notifications for the current network namespace.

    It is readable while notifications are pending. The constructor raises OSError if it cannot subscribe.
    """

    def __init__(self, groups: int) -> None:
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW)
        self.setblocking(False)
        self.bind((0, groups))

    def _drain(self) -> Iterator[Entry | None]:
        """Yields the pending notifications. None means that some were lost because the buffer overflowed."""
        while True:
            try:
                yield from split_messages(self.recv(_RECEIVE_BYTES_MAX))
            except BlockingIOError:
                return
            except OSError:
                yield None


class LinkEvents(_Subscription):
    """A subscription to changes of links and addresses."""

    def __init__(self) -> None:
        super().__init__(_LINK_GROUPS)

    def consume(self, devices: Collection[int], is_held: Callable[[DeviceAddress], bool]) -> bool:
        """
        Consumes the pending notifications, and returns whether any of them may affect `devices`.

        A Service address counts only if it was removed although `is_held` is still true for it.
        """
        is_changed = False
        for change in self._drain():
            if change is None:
                is_changed = True
                continue
            kind, _, _, _, entry = change
            if kind in {RTM_NEWADDR, RTM_DELADDR} and is_service_address(entry):
                is_changed |= kind == RTM_DELADDR and is_held(decode_address(entry))
            elif _INDEX.unpack_from(entry)[0] in devices:
                is_changed = True
        return is_changed


class RouteEvents(_Subscription):
    """
    A subscription to changes that may remove our routes.

    Args:
        protocol: The protocol number of our routes.
        own_port: The port of our own `Netlink` socket, whose changes are ignored.
        note_pods: Called when a change may affect a local pod, with the raw entries of any pod routes that
            were added or deleted.
    """

    def __init__(
        self, protocol: int, own_port: int, note_pods: Callable[[Sequence[bytes]], None] = lambda _: None
    ) -> None:
        self._note_pods = note_pods
        self._protocol = protocol
        self._own_port = own_port
        super().__init__(_LINK_GROUPS | RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE)

    def consume(self, devices: Collection[int]) -> str:
        """
        Consumes the pending notifications.

        Returns why our routes over `devices` may need repair, or "" if no notification suggests that.
        """
        reason = ""
        for change in self._drain():
            match change:
                case None:
                    reason = "the kernel reported too many changes to follow"
                    self._note_pods(())
                case (kind, _, _, port, entry) if port != self._own_port:
                    reason = reason or self._reason(kind, entry, devices)
                    self._notify_pods(kind, entry)
        return reason

    def _notify_pods(self, kind: int, entry: bytes) -> None:
        """Calls the pod callback if a notification may affect the route or gateway of a local pod."""
        if kind in {RTM_NEWROUTE, RTM_DELROUTE} and may_be_route(entry):
            self._note_pods([entry])
        # The kernel sends no notification for the IPv4 routes that a device loses when it goes down or loses
        # its last address.
        elif kind in {RTM_NEWLINK, RTM_DELLINK} or (kind == RTM_DELADDR and may_be_gateway(entry)):
            self._note_pods(())

    def _reason(self, kind: int, entry: bytes, devices: Collection[int]) -> str:
        """Returns why a notification requires a reconciliation, or an empty string if it does not."""
        if kind in {RTM_NEWROUTE, RTM_DELROUTE}:
            # Ignore routes with other protocols, such as those that come and go with each pod.
            is_ours = entry[_PROTOCOL_OFFSET] == self._protocol
            return "a route was changed by another program" if is_ours else ""
        index = _INDEX.unpack_from(entry)[0]
        if kind in {RTM_NEWLINK, RTM_DELLINK}:
            return "a network device has changed" if index in devices else ""
        if kind in {RTM_NEWADDR, RTM_DELADDR} and not is_service_address(entry):
            family, prefix_length = entry[:2]
            has_neighbours = prefix_length < HOST_LENGTHS.get(family, 0)
            return "an address of this host has changed" if has_neighbours or index in devices else ""
        return ""
