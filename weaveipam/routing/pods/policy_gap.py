"""
Blocks an IP family for the pods that a NetworkPolicy selects, if the enforcer does not filter that family.

kube-router filters only the families in which its Node has an address, whereas pods can have IPv6 on any
node. The gap is detected from kube-router's rules, so that it is also found in K3s's copy of kube-router.

The rules have a lease, because no process would unblock an address after a rollback or an uninstall.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address

from ring.address import Family
from weaveipam.client.errors import DaemonError
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.kernel.iptables_rules import iptables_chain
from weaveipam.routing.kernel.nft_expressions import has_version, is_in, verdict
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import HAS_LEASE, Definition, NftChain, OwnTable
from weaveipam.routing.kernel.rules import DESTINATION, SOURCE
from weaveipam.routing.model import Address, Prefix
from weaveipam.system.log import PlainLog

TABLE = "weaveipam-policy-gap"
LEASE_S = 300.0
POLL_S = 1.0
"""Seconds between two requests for the isolated pods while there is a gap."""
DETECT_S = 10.0
"""Seconds between two looks at kube-router's rules."""
_BLOCKED = "blocked"


def has_kube_router(version: int) -> bool:
    """Returns whether kube-router filters the forwarded packets of an IP version."""
    return any(rule.target == "KUBE-ROUTER-FORWARD" for rule in iptables_chain(version, "filter", "FORWARD"))


class PolicyGap:
    """
    The reconciler for the blocked addresses.

    Args:
        list_isolated: Asks the daemon for the addresses of each local pod that a policy selects.
        log: Receives the findings.
    """

    def __init__(self, list_isolated: Callable[[], Mapping[str, Sequence[str]]], log: PlainLog) -> None:
        self._list_isolated = list_isolated
        self._log = log
        self._table = OwnTable(INET, TABLE)
        self.version: int | None = None
        """The IP version that pods use and the enforcer misses, or None if there is no gap."""
        self._detect_at = self._renew_at = -math.inf
        self._routed: Collection[int] = ()
        self._blocked = {ip_address(key) for _, key in self._table.read()[0]}
        """The blocked addresses. They stay so while the daemon cannot list the pods."""

    def reconcile(self, prefixes: Sequence[Prefix], now: float) -> None:
        """Updates the rules and the finding. `prefixes` are the routed ones."""
        routed = {prefix.version for prefix in prefixes}
        if now >= self._detect_at or routed != self._routed:
            self._detect_at, self._routed, self.version = now + DETECT_S, routed, _missed_version(routed)
        try:
            if self.version is None:
                self._block(set(), now)
                self._log.update("policy gap", None)
            else:
                self._follow_pods(self.version, now)
        except OSError as error:
            why = (
                f"cannot block the pods that the enforcer misses: {error.strerror}. The kernel needs nftables"
            )
            self._log.update("policy gap", Problem("firewall-incomplete", why))

    def _follow_pods(self, version: int, now: float) -> None:
        pods = None
        with suppress(DaemonError):
            pods = {
                address: name
                for name, texts in self._list_isolated().items()
                for address in map(ip_address, texts)
                if address.version == version
            }
        self._block({it for it in self._blocked if it.version == version} if pods is None else {*pods}, now)
        if pods is not None:
            self._log.update("policy gap", _finding(version, sorted(pods.values())) if pods else None)

    def _block(self, addresses: set[Address], now: float) -> None:
        if not addresses:
            self._table.remove()
        else:
            definition = _definition(next(iter(addresses)).version)
            if addresses != self._blocked or now >= self._renew_at or not self._table.has(definition):
                self._table.install(definition, LEASE_S, ((_BLOCKED, it.packed) for it in addresses))
                self._renew_at = now + LEASE_S / 2
        self._blocked = addresses


def _missed_version(routed: Collection[int]) -> int | None:
    """Returns the routed IP version that kube-router does not filter, if it filters the other one."""
    for version, other in ((Family.V6, Family.V4), (Family.V4, Family.V6)):
        if version in routed and not has_kube_router(version) and has_kube_router(other):
            return int(version)
    return None


def _definition(version: int) -> Definition:
    leaves, arrives = (
        has_version(version) + is_in(field[version], _BLOCKED) + HAS_LEASE + verdict("drop")
        for field in (SOURCE, DESTINATION)
    )
    chains = [NftChain("forward", [leaves, arrives], "forward"), NftChain("input", [leaves], "input")]
    return Definition(chains, {_BLOCKED: version})


def _finding(version: int, pods: Sequence[str]) -> Problem:
    summary = (
        f"kube-router does not filter IPv{version} on this node, so IPv{version} is blocked for the pods "
        f"that a NetworkPolicy selects: {listed(pods)}"
    )
    return Problem("policy-family-blocked", summary).with_advice(
        f"Add an IPv{version} address of the node to its kubelet's `--node-ip`, and then restart the node's "
        "pod of weaveipam-network-policy. K3s's own enforcer needs both families in `cluster-cidr`."
    )
