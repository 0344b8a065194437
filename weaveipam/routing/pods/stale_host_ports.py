"""
Deletes the host port rules of our pods that no longer exist.

Such rules return with a saved iptables file, and remain after a pod that has ended without a DEL. They hide
the rules of the port's next pod, and lead to the next holder of the address.

The rules are compared with the present pods, so it does not matter who installed them. A pod of
`weaveipam-veth` has a note. A pod of `ptp` has none, so the daemon's allocations decide whether it exists.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.keys import CniContainer, container_of
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.firewall.stale_flows import reset_flows_to_targets
from weaveipam.routing.kernel.iptables import (
    PROGRAMS,
    Iptables,
    IptablesError,
    in_use,
    legacy_tables,
    rules_generation,
)
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address, Port
from weaveipam.routing.pods.pod_links import read_parts
from weaveipam.routing.pods.portmap_rules import DISPATCH, POD_CHAINS
from weaveipam.system.log import PlainLog

INSTALLED_NETWORK = "weaveipam"
"""The name of the CNI network that we install, which is ours even while it has no pods."""

_JUMP = re.compile(
    rf'dnat name: \\"(?P<network>[^"]+)\\" id: \\"(?P<id>[^"]+)\\"".* -j (?P<chain>{POD_CHAINS}\w+)$'
)
_DNAT = re.compile(
    r"-p (?P<protocol>\w+) .*--dport (?P<port>\d+) .*--to-destination \[?(?P<address>[0-9a-f.:]+?)\]?:\d+$",
    re.MULTILINE,
)


class PodChain(NamedTuple):
    """The chain with one container's host ports, in one variant of iptables and one IP version."""

    iptables: Iptables
    version: int
    name: str
    container: CniContainer
    jumps: tuple[str, ...]
    """The rules that jump to the chain, as `iptables -S` prints them."""

    def read_targets(self) -> set[tuple[Port, Address]]:
        """Returns each host port with the address to which it leads, or nothing if the chain is gone."""
        listing = self.iptables.run(self.version, ["-t", "nat", "-S", self.name]) or ""
        return {
            (Port(rule["protocol"], int(rule["port"])), ip_address(rule["address"]))
            for rule in _DNAT.finditer(listing)
        }

    def delete(self) -> None:
        """Deletes the chain and its jumps. Raises IptablesError if they remain."""
        deletions = [jump.replace("-A", "-D", 1) for jump in self.jumps]
        lines = ["*nat", *deletions, f"-F {self.name}", f"-X {self.name}", "COMMIT", ""]
        try:
            self.iptables.restore(self.version, "\n".join(lines))
        except IptablesError:
            if self.read_targets():  # otherwise the pod's DEL was faster
                raise


class StaleHostPorts:
    """Finds and deletes stale chains. Call `read_chains` before reading the pods, and then `delete_stale`."""

    def __init__(self, socket: str, log: PlainLog) -> None:
        """Takes the path of the daemon's socket."""
        self._client = RoutesClient(socket)
        self._log = log
        self._chains: list[PodChain] = []
        self._generation: int | None = None
        """The generation of the rules when `_chains` was read."""

    def read_chains(self) -> None:
        """Lists the chains of all networks. A pod that starts after this call cannot lose its chain."""
        generation = rules_generation()
        if generation is not None and generation == self._generation:
            return
        self._chains, self._generation = [], None
        with suppress(IptablesError):  # `Firewall` reports that iptables does not work
            self._chains, self._generation = [*_read_chains()], generation

    def delete_stale(self, noted: Mapping[CniContainer, bool]) -> None:
        """
        Deletes our networks' chains whose containers are gone, and the flows that those chains translated.

        Args:
            noted: The containers that have a note, each with whether its interface still exists.

        Raises:
            IptablesError, OSError: the rules or routes cannot be read, or a chain cannot be deleted.
        """
        stale = [chain for chain in self._chains if noted.get(chain.container) is False]
        if unnoted := [chain for chain in self._chains if chain.container not in noted]:
            with suppress(DaemonError):  # the chains stay until the daemon responds
                stale += self._without_pod(unnoted, {container.network for container in noted})
        for chain in stale:
            targets = chain.read_targets()
            chain.delete()
            self._log(Report.info("host-ports-removed", chain=chain.name, container=chain.container.id))
            with suppress(OSError):  # `Firewall` reports a kernel that cannot do this
                reset_flows_to_targets(chain.version, targets)

    def _without_pod(self, chains: list[PodChain], noted_networks: set[str]) -> list[PodChain]:
        """Returns those of the chains that belong to our networks, and have no pod."""
        holders = {
            entry.address: container
            for allocation in self._client.allocations(local=True)
            if (container := container_of(allocation.key))
            for entry in allocation.addresses
        }
        networks = {INSTALLED_NETWORK, *noted_networks, *(holder.network for holder in holders.values())}
        ids = {holder.id for holder in holders.values()}
        suspects = [it for it in chains if it.container.network in networks and it.container.id not in ids]
        if not suspects:
            return []
        with Netlink() as netlink:
            # A pod can outlive its allocation, or have it under another kind of key.
            unknown_pods = {part.address for part in read_parts(netlink) if part.is_route} - holders.keys()
        return [
            chain
            for chain in suspects
            if (addresses := {address for _, address in chain.read_targets()})
            and addresses.isdisjoint(unknown_pods)
        ]


def _read_chains() -> Iterator[PodChain]:
    for iptables in in_use():
        for version in PROGRAMS:
            if iptables.variant == "legacy" and "nat" not in legacy_tables(version):
                continue  # listing the table would create it
            jumps: dict[tuple[str, CniContainer], list[str]] = {}
            for rule in (iptables.run(version, ["-t", "nat", "-S", DISPATCH]) or "").splitlines():
                if jump := _JUMP.search(rule):
                    container = CniContainer(jump["network"], jump["id"])
                    jumps.setdefault((jump["chain"], container), []).append(rule)
            for (name, container), rules in jumps.items():
                yield PodChain(iptables, version, name, container, tuple(rules))
