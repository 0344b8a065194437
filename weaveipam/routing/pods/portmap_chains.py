"""Reads the host port rules that the host has, for the containers of all networks, and deletes them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from weaveipam.core.protocol.keys import CniContainer
from weaveipam.routing.kernel.iptables import (
    PROGRAMS,
    Iptables,
    IptablesBusyError,
    IptablesError,
    in_use,
    legacy_tables,
)
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_netlink import Connection
from weaveipam.routing.kernel.nftables_rules import NftTable
from weaveipam.routing.model import Port, PortMapping
from weaveipam.routing.pods.portmap_rules import DISPATCH, HOOKS, POD_CHAINS, PodPorts

_NFTABLES_TABLE = "cni_hostport"
"""The table of `portmap`'s nftables backend, whose rules have the container's ID as their comment."""
_JUMP = re.compile(rf" -j ({POD_CHAINS}\w+)$")
_COMMENT = re.compile(r'dnat name: \\"([^"]+)\\" id: \\"([^"]+)\\""')
_DNAT = re.compile(
    r"(?:-d (?P<host>[0-9a-f.:]+)/\d+ )?-p (?P<protocol>\w+) .*--dport (?P<port>\d+) "
    r".*--to-destination \[?(?P<target>[0-9a-f.:]+?)\]?:(?P<target_port>\d+)$"
)


class PodChain(NamedTuple):
    """The chain with one container's host ports, in one variant of iptables and one IP version."""

    iptables: Iptables
    version: int
    name: str
    container: CniContainer
    """The container in the comment of the jumps. Its fields are empty if the comment is missing."""
    jumps: Sequence[str]
    """The rules that jump to the chain, as `iptables -S` prints them."""
    rules: Mapping[str, PortMapping | None]
    """The chain's rules as `iptables -S` prints them, each with its mapping if it is a DNAT rule."""
    is_reachable: bool
    """Whether the built-in chains jump to `DISPATCH`."""

    @property
    def mappings(self) -> set[PortMapping]:
        """Where the chain's ports lead."""
        return {mapping for mapping in self.rules.values() if mapping}

    def delete(self) -> bool:
        """Deletes the chain and its jumps. The result and the errors are those of `delete_mappings`."""
        return self._delete([*self.jumps, *self.rules], f"-X {self.name}")

    def delete_mappings(self, stale: Collection[PortMapping]) -> bool:
        """
        Deletes some mappings. Returns False if a CNI call has changed the chain since it was read.

        Raises:
            IptablesError: the rules cannot be deleted.
        """
        former = {it.target for it in stale} - {it.target for it in self.mappings.difference(stale)}
        hairpins = [f" -s {ip_network(address)} " for address in former]
        return self._delete(
            [rule for rule, it in self.rules.items() if it in stale or any(text in rule for text in hairpins)]
        )

    def _delete(self, rules: Sequence[str], *commands: str) -> bool:
        # Unlike a flush, this transaction fails if the container has restarted and has new rules.
        deletions = [rule.replace("-A", "-D", 1) for rule in rules]
        try:
            self.iptables.restore(self.version, "\n".join(["*nat", *deletions, *commands, "COMMIT", ""]))
        except IptablesError:
            if self in _read_chains(self.iptables, self.version):
                raise
            return False
        return True


class InstalledPorts(NamedTuple):
    """The host port rules of both backends of `portmap`."""

    chains: Sequence[PodChain]
    """The iptables chains, in the order in which packets meet them."""
    in_nftables: Collection[tuple[int, str]]
    """The IP version and ID of each container that has rules of the nftables backend."""

    def has(self, pod: PodPorts) -> bool:
        """Returns whether all mappings of a pod are installed."""
        version = pod.address.version
        jumps = {tuple(rule.arguments) for rule in pod.rules if rule.chain == DISPATCH}
        return (version, pod.container) in self.in_nftables or any(
            chain.is_reachable and len(chain.jumps) >= len(jumps) and chain.mappings.issuperset(pod.mappings)
            for chain in self.chains
            if chain.name == pod.chain
        )


def read_installed() -> InstalledPorts:
    """Reads the host's rules. Raises IptablesBusyError if iptables times out."""
    chains: list[PodChain] = []
    in_nftables: set[tuple[int, str]] = set()
    for version in PROGRAMS:
        for iptables in in_use():
            chains += _read_chains(iptables, version)
        with suppress(OSError), Connection() as connection:
            rules = NftTable(connection, FAMILIES[version], _NFTABLES_TABLE).all_rules()
            in_nftables.update((version, rule.comment) for _, rule in rules)
    return InstalledPorts(chains, in_nftables)


def _read_chains(iptables: Iptables, version: int) -> Iterator[PodChain]:
    if iptables.variant == "legacy" and "nat" not in legacy_tables(version):
        return  # listing the table would create it
    jumps: dict[str, list[str]] = {}
    for rule in _list(iptables, version, DISPATCH):
        if jump := _JUMP.search(rule):
            jumps.setdefault(jump[1], []).append(rule)
    if not jumps:
        return
    is_reachable = all(any(DISPATCH in rule for rule in _list(iptables, version, hook)) for hook in HOOKS)
    for name, texts in jumps.items():
        comment = _COMMENT.search(texts[0])
        container = CniContainer(comment[1], comment[2]) if comment else CniContainer("", "")
        rules = {rule: _parse_mapping(rule) for rule in _list(iptables, version, name)}
        yield PodChain(iptables, version, name, container, texts, rules, is_reachable)


def _list(iptables: Iptables, version: int, chain: str) -> list[str]:
    """Returns the rules of a chain, or nothing if the chain or iptables does not exist."""
    try:
        listing = iptables.run(version, ["-t", "nat", "-S", chain]) or ""
    except IptablesBusyError:
        raise
    except IptablesError:
        return []
    return [line for line in listing.splitlines() if line.startswith("-A ")]


def _parse_mapping(rule: str) -> PortMapping | None:
    if not (match := _DNAT.search(rule)):
        return None
    host = ip_address(match["host"]) if match["host"] else None
    port = Port(match["protocol"], int(match["port"]))
    return PortMapping(host, port, ip_address(match["target"]), int(match["target_port"]))
