"""Detects an interface with Service addresses that Cilium's kube-proxy replacement ignores."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.node_profile import Link
from weaveipam.core.protocol.reports import LoggedProblem
from weaveipam.routing.kernel.proxy_rules import has_rules
from weaveipam.routing.model import Address
from weaveipam.routing.services.messages import Places


def cilium_findings(held: Mapping[Address, Places], links: Mapping[str, Link]) -> Iterator[Problem]:
    """Yields a finding for each interface with a `layer2` address, but without an own address or a route."""
    bare = {name for name, link in links.items() if not (link.addresses or link.routes or link.is_default)}
    found = {it.device: key for key, places in held.items() for it in places if it.mode == "layer2"}
    if "cilium_host" not in dict(socket.if_nameindex()).values():
        return
    for device in sorted(bare.intersection(found)):
        if has_rules(found[device].version) is False:
            summary = (
                f"it is announced on {device}, which has neither an address nor a route, so Cilium does not "
                "attach to it unless its setting `devices` lists it."
            )
            steps = (
                "Clients there get responses to ARP and ping, but not from the Service.",
                (
                    "On all nodes, route the pool's subnet to the interface of its clients: ip route add "
                    f"SUBNET dev {device}"
                ),
            )
            yield LoggedProblem(
                "service-route-missing", summary, steps=steps, fields={"address": str(found[device])}
            )
