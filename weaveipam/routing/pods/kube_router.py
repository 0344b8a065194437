"""
Deletes the NetworkPolicy rules that a kube-router has left behind, once our enforcer has replaced it.

kube-router never removes its rules, and they reject new clients and reused addresses when nothing updates
them. It can be the DaemonSet of 0.13.0, part of K3s, or the operator's own, and the API server does not show
whether it still runs on a node. So this module relies on two local signs:

- A standalone kube-router listens on its health port, so it has exited when that port closes.
- Every kube-router renames its chains at each sync, at least every five minutes by default. This is the only
  sign for the one in K3s, and for one that exited while this process was not running.
"""

from __future__ import annotations

import math
import re
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.iptables import PROGRAMS, Iptables, IptablesError, in_use
from weaveipam.routing.kernel.nft_netlink import CHAINS, TABLES, Connection, Kind
from weaveipam.system.log import PlainLog

HEALTH_PORT = 20244
POLL_S = 2.0
"""Seconds between two calls of `KubeRouterCleanup.reconcile`."""
EXITED_S = 4.0
"""Seconds for which the chains must stay the same after the health port has closed. A sync may still end."""
SILENT_S = 360.0
"""Seconds for which the chains must stay the same otherwise."""
_READ_S = 30.0
"""Seconds between two reads of the chains, unless the health port has just closed."""
_RECENT_S = 60.0
"""Seconds for which a closed health port explains the chains. Later, another kube-router may own them."""

_CHAIN = re.compile(r"KUBE-ROUTER-(INPUT|FORWARD|OUTPUT)|KUBE-(POD-FW|NWPLCY)-\w+")
_RENAMED_CHAIN = re.compile(r"KUBE-(POD-FW|NWPLCY)-[A-Z2-7]{16}")
_ENTRY_RULE = re.compile(rf"-j ({_CHAIN.pattern})$|rule to explicitly ACCEPT traffic that comply")
"""Matches kube-router's rules in the built-in chains."""
_NFT_TABLES = {socket.AF_INET: "kube-router-filter-ipv4", socket.AF_INET6: "kube-router-filter-ipv6"}
"""The tables of `--use-nftables-for-netpol`, by family."""
_IPSET = re.compile(r"(inet6:)?(KUBE-(SRC|DST)-\w+|kube-router-local-pods)")

# From linux/netfilter/ipset/ip_set.h. `Kind.get` sends the command that follows the given one.
_IPSET_SCHEMA = {"protocol": (1, bytes), "name": (2, str), "flags": (6, bytes)}
_LIST_IPSETS, _DESTROY_IPSET = (Kind(command - 1, _IPSET_SCHEMA, subsystem=6) for command in (7, 3))
_IPSET_PROTOCOL, _ONLY_NAMES = bytes([6]), struct.pack("I", 2)
_RELEASE_S = 1.0
"""Seconds for the kernel to release the ipsets of deleted rules, which it does in the background."""


class KubeRouterCleanup:
    """
    Watches for a kube-router that has stopped, and deletes its rules.

    Args:
        log: Receives the removal, or its failure.
        is_migrating: Whether another pod network runs too. K3s's rules protect its pods even while K3s is
            down, so only the health port counts then.
    """

    def __init__(self, log: PlainLog, *, is_migrating: bool = False) -> None:
        self._log = log
        self._is_migrating = is_migrating
        self._chains: set[str] = set()
        self._listening_at = self._changed_at = self._read_at = -math.inf

    def reconcile(self, now: float, *, is_replaced: bool) -> None:
        """Deletes the rules if they are due. `is_replaced` is whether our enforcer's rules are current."""
        if _is_listening():
            self._listening_at = self._changed_at = now
            return
        has_exited = now - self._listening_at < _RECENT_S
        if not is_replaced or not (has_exited or now >= self._read_at + _READ_S):
            return
        self._read_at = now
        try:
            chains = _read_chains()
            if chains != self._chains:
                self._chains, self._changed_at = chains, now
            if chains and self._has_stopped(now - self._changed_at, has_exited=has_exited):
                _remove_rules()
                self._log(Report.info("kube-router-rules-removed", chains=len(chains)))
        except (OSError, IptablesError) as error:
            if self._chains:
                summary = f"cannot delete the rules that kube-router has left: {error}."
                step = "Reboot the node"
                self._log.update("kube-router", Problem("firewall-incomplete", summary, steps=(step,)))
        else:
            self._log.update("kube-router", None)

    def _has_stopped(self, unchanged_s: float, *, has_exited: bool) -> bool:
        if has_exited:
            return unchanged_s >= EXITED_S
        # Without pods and policies, a sync renames nothing. The remaining chains then reject nothing either.
        would_change = any(map(_RENAMED_CHAIN.fullmatch, self._chains))
        return would_change and unchanged_s >= SILENT_S and not self._is_migrating


def _is_listening() -> bool:
    with socket.socket() as connection:
        connection.settimeout(1)
        return connection.connect_ex(("127.0.0.1", HEALTH_PORT)) == 0


def _read_chains() -> set[str]:
    """Returns the names of kube-router's chains in all families and backends."""
    names = {name for _, _, lines in _filter_tables() for name in _own_chains(lines)}
    with Connection() as connection:
        for family, table in _NFT_TABLES.items():
            names.update(chain["name"] for chain in connection.search(CHAINS, family, [table.encode()]))
    return names


def _filter_tables() -> Iterator[tuple[Iptables, int, list[str]]]:
    """Yields each iptables variant and IP version, with the lines of its `filter` table."""
    for iptables in in_use():
        for version in PROGRAMS:
            yield iptables, version, iptables.save(version, ["-t", "filter"]).splitlines()


def _own_chains(lines: list[str]) -> list[str]:
    names = (line[1:].partition(" ")[0] for line in lines if line.startswith(":"))
    return [*filter(_CHAIN.fullmatch, names)]


def _remove_rules() -> None:
    """Deletes kube-router's nftables tables, iptables chains and ipsets."""
    with Connection() as connection:
        for family, table in _NFT_TABLES.items():
            with suppress(FileNotFoundError):
                connection.get(TABLES, family, table=table)
                connection.commit([TABLES.delete(family, table=table)])
    has_ipsets = False
    for iptables, version, lines in _filter_tables():
        if chains := _own_chains(lines):
            has_ipsets = True
            built_in = (line for line in lines if line.startswith(("-A INPUT ", "-A FORWARD ", "-A OUTPUT ")))
            commands = [
                *(f"-D{line[2:]}" for line in built_in if _ENTRY_RULE.search(line)),
                *(f"{action} {name}" for action in ("-F", "-X") for name in chains),
            ]
            iptables.restore(version, "\n".join(["*filter", *commands, "COMMIT\n"]))
    if has_ipsets:
        time.sleep(_RELEASE_S)
        _destroy_ipsets()


def _destroy_ipsets() -> None:
    """Destroys kube-router's ipsets through netlink, because the image has no `ipset` binary."""
    with Connection() as connection:

        def list_names() -> list[str]:
            found = connection.dump(_LIST_IPSETS, socket.AF_INET, protocol=_IPSET_PROTOCOL, flags=_ONLY_NAMES)
            return [ipset["name"] for ipset in found]

        for name in filter(_IPSET.fullmatch, list_names()):
            connection.send(
                _DESTROY_IPSET.get(socket.AF_INET, 0, {"protocol": _IPSET_PROTOCOL, "name": name})
            )
        list_names()  # the kernel responds only with errors, which precede the next response
