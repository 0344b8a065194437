"""
Leaves addresses to other nodes while some daemon ignores verdicts. This module performs no I/O.

COMPAT(0.7.0, running): that release respects only failures for single addresses, and declines them only for a
failed kube-proxy. Once another node holds an address, that node is the incumbent, and the failure ends.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address

from weaveipam.core.protocol.fitness import PROXY_DOWN, RULES_LOST
from weaveipam.core.protocol.node_profile import CONFLICTS_MAX, Address, NodeProfile
from weaveipam.daemon.kubernetes.services.model import NodeChoice
from weaveipam.kube.service_status import ROUTED_MODES


def decline(choices: Iterable[NodeChoice], own: NodeProfile) -> dict[Address, str]:
    """
    Returns the failures that this node adds to its profile `own`.

    `choices` come from `ElectionResults.substitutable`. All daemons must know which layer 2 addresses are
    declined, so those that do not fit into the profile wait until the first ones have moved.
    """
    faults = [fault for fault in own.faults or () if fault.kind in {PROXY_DOWN, RULES_LOST}]
    if all(fault.kind != PROXY_DOWN for fault in faults):
        return {}
    layer2, remote = [], []
    for choice in choices:
        address = ip_address(choice.address)
        covering = (fault for fault in faults if fault.covers("", address.version, choice.mode))
        is_broken = any(fault.breaks(choice.address, has_endpoint=True) for fault in covering)
        if address in own.failures:
            continue
        if choice.mode in ROUTED_MODES and is_broken:
            remote.append(address)
        elif choice.mode not in ROUTED_MODES and (is_broken or address not in own.local.held):
            layer2.append(address)
    room = max(CONFLICTS_MAX - len(own.failures), 0)
    return dict.fromkeys((*layer2[:room], *remote), "its kube-proxy has failed")
