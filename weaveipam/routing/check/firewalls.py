"""Finds the chains in which this host's firewalls drop test packets."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from weaveipam.routing.check.allow_rules import Drop
from weaveipam.routing.check.verdicts import Packet, Tracer
from weaveipam.routing.kernel.iptables import PROGRAMS, IptablesError, in_use
from weaveipam.routing.kernel.iptables_rules import IptablesTable, list_table
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_netlink import CHAINS, TABLES, Connection
from weaveipam.routing.kernel.nft_schema import HOOKS, INET, VERDICTS
from weaveipam.routing.kernel.nftables_rules import NftTable

_FAMILY_NAMES = {INET: "inet", FAMILIES[4]: "ip", FAMILIES[6]: "ip6"}
_TABLE_F_DORMANT = 1
_SKIPPED = frozenset({"nat", "mangle", "raw", "kube-proxy"})
"""Tables that are not firewalls, and that may be large or change often."""
_ATTEMPTS = 3
"""How many times to try reading the nftables rules. A read fails if the rules change while it runs."""


class Nftables:
    """This host's nftables firewalls, with a cache of their base chains."""

    def __init__(self) -> None:
        self._tables: Mapping[tuple[int, str], object] = {}
        """The handle and object count of each table when `_bases` was read, to detect changes."""
        self._bases: list[tuple[int, str, str]] = []
        """The family, table and name of each base chain, which the kernel calls from a filter hook."""

    def drops(self, packets: Sequence[Packet], *, force_reload: bool) -> dict[Packet, tuple[str, str]]:
        """
        Returns the table, such as `inet firewalld`, and the chain that drop or reject each packet.

        Args:
            packets: The test packets. Those that may pass are omitted from the result.
            force_reload: Whether to list all chains even if the tables seem unchanged. That is expensive,
                because the kernel cannot list the chains of a single table, and kube-proxy can have 100,000.

        Raises:
            OSError: the kernel has no nftables, or the rules changed while they were being read.
        """
        result: dict[Packet, tuple[str, str]] = {}
        with Connection() as connection:
            self._refresh_bases(connection, force_reload=force_reload)
            for family, name, base in self._bases:
                table = NftTable(connection, family, name)
                tracer = Tracer(table.rules)
                chain = table.get(CHAINS, name=base)
                policy_drops = chain["policy"] == VERDICTS["drop"]
                for packet in packets:
                    if HOOKS[packet.hook] != chain["hook"]["hooknum"]:
                        continue
                    is_seen = family in {INET, FAMILIES[packet.source.version]}
                    if is_seen and (
                        culprit := tracer.dropping_chain(packet, base, policy_drops=policy_drops)
                    ):
                        result.setdefault(packet, (f"{_FAMILY_NAMES[family]} {name}", culprit))
        return result

    def _refresh_bases(self, connection: Connection, *, force_reload: bool) -> None:
        """Lists the base chains again if a table has changed, or if `force_reload` is set."""
        tables = {
            (family, table["table"]): (table["handle"], table["use"])
            for family in _FAMILY_NAMES
            for table in connection.dump(TABLES, family)
            if table["table"] not in _SKIPPED and not table["flags"] & _TABLE_F_DORMANT
        }
        if force_reload or tables != self._tables:
            self._bases = [
                (family, chain["table"], chain["name"])
                for family in sorted({family for family, _ in tables})
                for chain in connection.dump(CHAINS, family)
                if chain["type"] == "filter" and (family, chain["table"]) in tables
            ]
            self._tables = tables


def read_drops(nftables: Nftables, packets: Collection[Packet], *, force_reload: bool) -> dict[Packet, Drop]:
    """
    Returns where this host's firewalls drop each packet, as far as their rules can be read.

    Packets that may pass are omitted. See `Nftables.drops` for `force_reload`.
    """
    drops: dict[Packet, Drop] = {}
    for _ in range(_ATTEMPTS):
        with suppress(OSError):
            for packet, (name, chain) in nftables.drops(list(packets), force_reload=force_reload).items():
                drops[packet] = Drop(name, chain, "firewalld" if name.endswith(" firewalld") else "")
            break
    variants = in_use()
    for iptables in variants:
        for version in {packet.source.version for packet in packets}:
            program = PROGRAMS[version] + (f"-{iptables.variant}" if len(variants) > 1 else "")
            with suppress(IptablesError):  # `iptables-save` would also read kube-proxy's large `nat` table
                table = list_table(iptables, version, "filter")
                drops.update(
                    iptables_drops(table, program, (it for it in packets if it.source.version == version))
                )
    return drops


def iptables_drops(
    table: IptablesTable, program: str, packets: Iterable[Packet]
) -> Iterator[tuple[Packet, Drop]]:
    """Yields the packets that the `filter` table of `program` drops."""
    tracer = Tracer(lambda chain: table.rules(chain) if chain in table.policies else None)
    for packet in packets:
        base = packet.hook.upper()
        if chain := tracer.dropping_chain(packet, base, policy_drops=table.policies.get(base) == "DROP"):
            passes_rules = not tracer.dropping_chain(packet._replace(insiders=None), base, policy_drops=False)
            yield packet, Drop(program, chain, _manager(table.policies, chain), passes_rules)


def _manager(chains: Container[str], chain: str) -> str:
    """Returns the tool that manages the rules of a dropping chain: `firewalld`, `ufw` or an empty string."""
    if "INPUT_ZONES" in chains:
        return "firewalld"
    # ufw drops packets in its own chains, or through the policy of INPUT or OUTPUT. It adds no dropping rules
    # to the FORWARD chain itself.
    has_ufw = "ufw-user-input" in chains or "ufw6-user-input" in chains
    return "ufw" if has_ufw and (chain.startswith("ufw") or chain in {"INPUT", "OUTPUT"}) else ""
