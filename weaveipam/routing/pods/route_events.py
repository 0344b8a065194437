"""Subscribes to the kernel's netlink notifications, and selects those that affect our routes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from pyroute2.netlink.rtnl import (
    RTM_DELADDR,
    RTM_DELLINK,
    RTM_DELROUTE,
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTM_NEWROUTE,
    RTMGRP_IPV4_ROUTE,
    RTMGRP_IPV6_ROUTE,
)

from weaveipam.routing.kernel.addresses import address_header, decode_address
from weaveipam.routing.kernel.links import decode_link
from weaveipam.routing.kernel.netlink import Subscription
from weaveipam.routing.kernel.routes import Route, decode_route, route_header
from weaveipam.routing.pods.pod_links import may_be_gateway, may_be_route


class RouteEvents(Subscription):
    """
    A subscription to changes that may remove our routes.

    Args:
        protocol: The protocol number of our routes.
        own_port: The port of our own `Netlink` socket, whose changes are ignored.
        note_pods: Called when a change may affect a local pod, with the added or deleted pod routes.
    """

    def __init__(
        self, protocol: int, own_port: int, note_pods: Callable[[Sequence[Route]], None] = lambda _: None
    ) -> None:
        self._note_pods = note_pods
        self._protocol = protocol
        self._own_port = own_port
        super().__init__(RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE)

    def consume(self, devices: Collection[int]) -> str:
        """
        Consumes the pending notifications.

        Returns why our routes over `devices` may need repair, or "" if no notification suggests that.
        """
        reason = ""
        for change in self.drain():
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
        if kind in {RTM_NEWROUTE, RTM_DELROUTE} and may_be_route(route_header(entry)):
            self._note_pods([decode_route(entry)])
        # The kernel sends no notification for the IPv4 routes that a device loses when it goes down or loses
        # its last address.
        elif kind in {RTM_NEWLINK, RTM_DELLINK} or (
            kind == RTM_DELADDR and may_be_gateway(address_header(entry))
        ):
            self._note_pods(())

    def _reason(self, kind: int, entry: bytes, devices: Collection[int]) -> str:
        """Returns why a notification requires a reconciliation, or an empty string if it does not."""
        if kind in {RTM_NEWROUTE, RTM_DELROUTE}:
            # Ignore routes with other protocols, such as those that come and go with each pod.
            is_ours = route_header(entry).protocol == self._protocol
            return "a route was changed by another program" if is_ours else ""
        if kind in {RTM_NEWLINK, RTM_DELLINK}:
            return "a network device has changed" if decode_link(entry).number in devices else ""
        if kind in {RTM_NEWADDR, RTM_DELADDR} and not (address := decode_address(entry)).is_service:
            is_relevant = address.header.has_neighbours or address.header.device in devices
            return "an address of this host has changed" if is_relevant else ""
        return ""
