"""Reads what kube-proxy's rules reveal about it, in every proxy mode."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_network
from typing import TypeAlias

from weaveipam.core.protocol.fitness import EBPF_DEVICES
from weaveipam.routing.kernel.iptables import IptablesError, in_use, legacy_tables
from weaveipam.routing.kernel.iptables_rules import iptables_chain, list_table
from weaveipam.routing.kernel.links import name_of
from weaveipam.routing.kernel.netlink import integer, string
from weaveipam.routing.kernel.nft_netlink import generation
from weaveipam.routing.kernel.nftables_rules import mapped_chains, nftables_chain
from weaveipam.routing.kernel.rules import IN_INDEX, IN_NAME, SOURCE, Match, Rule
from weaveipam.routing.model import Prefix

Detector: TypeAlias = Prefix | str
"""How kube-proxy recognizes pods: by a CIDR, or by an interface name. A name that ends in `+` is a prefix."""
TABLE = "kube-proxy"


def has_rules(version: int) -> bool | None:
    """Returns whether incoming packets reach rules of kube-proxy, in any mode, or None if that is unknown."""
    try:
        if generation() is not None:
            jumps = nftables_chain(version, "nat", "PREROUTING")
            if _calls_proxy(jumps) or nftables_chain(version, TABLE, "services"):
                return True
        if "nat" not in legacy_tables(version):
            return False
        tables = [list_table(it, version, "nat", "PREROUTING") for it in in_use() if it.variant != "nft"]
    except (IptablesError, OSError):
        return None
    return _calls_proxy(tables[0].rules("PREROUTING")) if tables and tables[0].policies else None


def has_ebpf_device() -> bool:
    """Returns whether the host runs a pod network that can bypass kube-proxy."""
    return not EBPF_DEVICES.isdisjoint(name for _, name in socket.if_nameindex())


def _calls_proxy(rules: Iterable[Rule]) -> bool:
    return any(rule.target == "KUBE-SERVICES" for rule in rules)


def read_detector(version: int) -> Detector | None:
    """Returns how kube-proxy recognizes the pods of an IP version, or None if no rule shows that."""
    with suppress(OSError):
        for rule in _masquerading_rules(version):
            for match in rule.matches:
                if match.is_negated and match.ranges and (detector := _detector_in(match, version)):
                    return detector
    return None


def _masquerading_rules(version: int) -> Iterator[Rule]:
    """
    Yields the rules that can have the detector.

    IPVS mode and newer releases of nftables mode have one such rule. The others repeat it for each Service.
    """
    for rule in iptables_chain(version, "nat", "KUBE-SERVICES"):
        is_service = rule.target.startswith(("KUBE-SVC-", "KUBE-SVL-"))
        rules = iptables_chain(version, "nat", rule.target) if is_service else [rule]
        yield from (it for it in rules if it.target == "KUBE-MARK-MASQ")
        if is_service:
            break
    yield from nftables_chain(version, TABLE, "services")
    if chain := next(
        (it for it in mapped_chains(version, TABLE, "service-ips") if it.startswith("service-")), ""
    ):
        yield from nftables_chain(version, TABLE, chain)


def _detector_in(match: Match, version: int) -> Detector | None:
    value, mask = match.ranges[0][0], match.fields[0].mask
    if match.reads(SOURCE[version]):
        # nftables encodes a prefix of whole bytes as a shorter value, without a mask.
        length = int.from_bytes(mask).bit_count() if mask else 8 * len(value)
        return ip_network((value.ljust(SOURCE[version].size, b"\0"), length))
    if match.reads(IN_NAME):
        return string(value) if value.endswith(b"\0") else f"{string(value)}+"
    return name_of(integer(value)) if match.reads(IN_INDEX) else None
