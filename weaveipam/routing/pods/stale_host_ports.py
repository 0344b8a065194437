"""
Decides which host port rules lead to a running pod of ours, which are stale, and which hide a pod's port.

Stale rules return with a saved iptables file, and remain after a pod that has ended without a DEL. They hide
the rules of the port's next pod, and lead to the next holder of the address.

The rules are compared with the present pods, so it does not matter who installed them. A pod of
`weaveipam-veth` has a note with its mappings. A pod of `ptp` has none, so the daemon's allocations decide
where its rules may lead.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import combinations, product
from typing import TypeAlias

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import CniContainer, container_of
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import PortMapping
from weaveipam.routing.pods.pod_links import read_parts
from weaveipam.routing.pods.portmap_chains import PodChain

INSTALLED_NETWORK = "weaveipam"
"""The name of the CNI network that we install, which is ours even while it has no pods."""

Wanted: TypeAlias = Mapping[CniContainer, Collection[PortMapping] | None]
"""The mappings that each of our containers should have, or None if the container is gone."""


def wanted_mappings(chains: Sequence[PodChain], noted: Wanted, client: RoutesClient) -> Wanted:
    """
    Extends `noted` with the containers of our networks that have a chain, but no note.

    Read the chains first, so that a pod that starts meanwhile cannot lose its rules. While the daemon does
    not respond, the result is `noted`. Raises OSError if the routes cannot be read.
    """
    if unnoted := [chain for chain in chains if chain.container not in noted]:
        with suppress(DaemonError):
            return {**noted, **_allocated_mappings(unnoted, {it.network for it in noted}, client)}
    return noted


def _allocated_mappings(chains: Sequence[PodChain], noted_networks: set[str], client: RoutesClient) -> Wanted:
    held = {
        (container, entry.address)
        for allocation in client.allocations(local=True)
        if (container := container_of(allocation.key))
        for entry in allocation.addresses
    }
    holders = {container for container, _ in held}
    networks = {INSTALLED_NETWORK, *noted_networks, *(holder.network for holder in holders)}
    installed: dict[CniContainer, set[PortMapping]] = {}
    for chain in chains:
        if chain.container.network in networks:
            installed.setdefault(chain.container, set()).update(chain.mappings)
    if not installed:
        return {}
    with Netlink() as netlink:
        routed = {part.address for part in read_parts(netlink) if part.is_route}
    # A pod can outlive its allocation, or have it under another kind of key.
    unknown_pods = routed - {address for _, address in held}
    ids = {holder.id for holder in holders}
    wanted: dict[CniContainer, Collection[PortMapping] | None] = {}
    for container, mappings in installed.items():
        valid = {it for it in mappings if (container, it.target) in held or it.target in unknown_pods}
        if valid or container in holders:
            wanted[container] = valid
        elif container.id not in ids:  # otherwise it runs, with an address that is not ours
            wanted[container] = None
    return wanted


def hidden_ports(chains: Sequence[PodChain], wanted: Wanted) -> Iterator[Problem]:
    """Yields a finding whenever a chain of another network comes first, and takes a port of our pod."""
    networks = {INSTALLED_NETWORK, *(container.network for container in wanted)}
    for first, later in combinations(chains, 2):
        if first.container.network in networks or not (ours := wanted.get(later.container)):
            continue
        if (first.iptables, first.version) != (later.iptables, later.version):
            continue
        pairs = product(first.mappings, later.mappings.intersection(ours))
        if hidden := [(other, own) for other, own in pairs if _hides(other, own)]:
            yield _describe(first, *min(hidden, key=lambda pair: (pair[0].port, str(pair))))


def _hides(other: PortMapping, own: PortMapping) -> bool:
    shares_host = other.host is None or own.host in {None, other.host}
    is_same_target = (other.target, other.target_port) == (own.target, own.target_port)
    return other.port == own.port and shares_host and not is_same_target


def _describe(chain: PodChain, other: PortMapping, own: PortMapping) -> Problem:
    summary = (
        f"host port {own.port.number}/{own.port.protocol} does not reach the pod with {own.target}, because "
        f"the chain {chain.name} of the network {chain.container.network!r} sends it to {other.target}"
    )
    command = f"{chain.iptables.program(chain.version)} -t nat -F {chain.name}"
    return Problem(
        "host-port-hidden",
        summary,
        chain.name,
        steps=(
            "If that network's container still runs, give one of the two another host port.",
            f"Otherwise, delete the chain's rules with `{command}`.",
            "Also remove the chain from any saved iptables rules.",
        ),
        addresses=(str(own.target),),
    )
