"""
Installs and repairs weaveipam's iptables chains. `chains` and `masquerade` build their rules.

Each of our chains is called from a built-in iptables chain, its *parent*. A separate nftables table would not
work, because an ACCEPT there does not stop the policy of a built-in chain from dropping the packet. The
iptables binaries exist in two *variants*, `nft` and `legacy`, which do not see each other's rules.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from ipaddress import ip_address
from types import MappingProxyType
from typing import NamedTuple

from weaveipam.config.cluster_facts import INSTALL_MODULES
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.firewall.chains import (
    FROM_NODE,
    HOST_PORTS,
    MASQUERADE,
    MOVED,
    OTHER_NODES,
    PARENTS,
    SERVICE_TREES,
    SERVICES,
    THIS_NODE,
    Chain,
    Pods,
    host_ports_chain,
    moved_chain,
    node_chains,
    services_chain,
    unserved_chain,
)
from weaveipam.routing.firewall.masquerade import forward_chain, from_node_chain, masquerade_chain
from weaveipam.routing.firewall.rule_tree import Tree, parse_tree, root_of, tree_changes
from weaveipam.routing.firewall.stale_flows import reset_flows_from_node, reset_flows_from_pods
from weaveipam.routing.kernel.iptables import (
    PROGRAMS,
    Iptables,
    IptablesBusyError,
    IptablesError,
    has_ipv6,
    in_use,
    of_host,
)
from weaveipam.routing.kernel.nft_netlink import generation
from weaveipam.routing.model import Address, Port, Prefix, ServicePorts
from weaveipam.system.log import PlainLog

TREES_S = 30.0
"""Seconds between listings of the rules of all Services while the inputs keep changing."""
_TRIAL = f"{MOVED}-TRIAL"
"""The chain of `try_forwarding`. It is named like a part of the tree, so a leftover is removed with that."""
_EXAMPLES: Mapping[int, Address] = {4: ip_address("192.0.2.1"), 6: ip_address("2001:db8::1")}


class FirewallInputs(NamedTuple):
    """The inputs from which the firewall rules are built."""

    prefixes: Collection[Prefix] = ()
    """The routed pod prefixes. Empty if they are not known yet."""
    pods: Pods = Pods()
    closed: Collection[Port] = ()
    """The ports on the nodes that pods must not reach."""
    services: ServicePorts | None = None
    """The open ports of each Service address, or None if they are not known yet."""
    masquerade: Mapping[Prefix, bool] = MappingProxyType({})
    """Whether to masquerade each prefix, for the pools that override the node's `masquerade` setting."""
    node: Address | None = None
    """This node's address, or None if it is not known."""
    moved: Mapping[Address, Address] = MappingProxyType({})
    """For each Service address that has moved, the node to which its unknown connections are forwarded."""
    own: Collection[Address] = ()
    """The host's own addresses."""
    unserved: Collection[Address] = ()
    """The addresses whose packets must be dropped unless kube-proxy has translated them."""


class Firewall:
    """The reconciler for our iptables chains."""

    def __init__(
        self,
        *,
        masquerade: bool,
        forward_accept: bool,
        log: PlainLog,
        masquerade_except: Collection[Prefix] = (),
        random_fully: bool = True,
    ) -> None:
        """Takes a log for changes and failures. The other arguments are `RoutesConfig` settings."""
        self._masquerade = masquerade
        self._masquerade_except = masquerade_except
        self._random_fully = random_fully
        self._forward_accept = forward_accept
        self._log = log
        self._installed: dict[tuple[int, str], tuple[Chain, str | None]] = {}
        """Each chain by IP version and name, with its iptables listing from just after it was installed."""
        self._last_inputs: FirewallInputs | None = None
        self._trees_checked_at = -math.inf
        self._iptables: Iptables | None = None
        self._known_absent: set[tuple[int, str]] = set()
        """The IP version and name of each unwanted chain that is known to be absent."""
        self._last_applied: tuple[FirewallInputs, int | None] | None = None
        """
        The last inputs that were fully checked, and the nftables generation just before they were applied.

        The kernel increments the generation with every rule change, so nothing needs checking while both
        values stay the same. None if the next call must check every chain: after a failure, or if the host
        does not use the `nft` variant.
        """

    def reconcile(self, inputs: FirewallInputs) -> None:
        """
        Reconciles the chains with `inputs`, and changes only what is missing or different.

        Rules that an earlier process left behind stay until it is known whether they are needed.
        """
        current = inputs, generation()
        # Running iptables for every chain would account for a third of an idle node's CPU time.
        if current == self._last_applied:
            return
        checks_trees = inputs == self._last_inputs or time.monotonic() >= self._trees_checked_at + TREES_S
        self._last_inputs = inputs
        if checks_trees:
            self._trees_checked_at = time.monotonic()
        # The chains for which the inputs are known. Only these may be removed as unwanted.
        decidable = {
            name
            for name in PARENTS
            if (inputs.services is not None if name in {*SERVICE_TREES, HOST_PORTS} else inputs.prefixes)
        }
        failures: dict[str, Problem | Report] = {}
        is_clean = True
        for version in PROGRAMS:
            chains = self._desired_chains(version, inputs)
            for chain in chains:
                try:
                    self._ensure_chain(chain, inputs, checks_tree=checks_trees)
                except (OSError, IptablesError) as error:
                    failures.setdefault(*_describe_failure(chain, inputs, error))
            is_clean &= self._remove_unwanted(version, decidable.difference(chain.name for chain in chains))
        self._log.update_all("firewall", failures)
        has_generation = self._iptables == Iptables("nft") and current[1] is not None
        is_complete = checks_trees and is_clean and not failures
        self._last_applied = current if has_generation and is_complete else None

    def _masqueraded(self, version: int, inputs: FirewallInputs) -> dict[Prefix, bool]:
        """Returns whether to masquerade each routed prefix of an IP version."""
        prefixes = (prefix for prefix in inputs.prefixes if prefix.version == version)
        return {prefix: inputs.masquerade.get(prefix, self._masquerade) for prefix in prefixes}

    def _desired_chains(self, version: int, inputs: FirewallInputs) -> list[Chain]:
        masqueraded = self._masqueraded(version, inputs)
        prefixes = [*masqueraded]
        chains = [masquerade_chain(masqueraded, self._masquerade_except, random_fully=self._random_fully)]
        # A host that needs none of the other rules might not have iptables installed.
        if prefixes and (any(chains) or self._forward_accept or inputs.closed):
            chains.append(from_node_chain(prefixes, inputs.node))
        if prefixes and self._forward_accept:
            chains.append(forward_chain(masqueraded, self._masquerade_except))
        # Pods have link-local IPv6 addresses even if no pool has an IPv6 range.
        if inputs.closed and (prefixes or (inputs.prefixes and has_ipv6())):
            chains += node_chains(version, inputs.pods, inputs.closed)
        chains.append(services_chain(version, inputs.services or {}))
        chains.append(host_ports_chain(version, inputs.services or {}, inputs.own))
        chains.append(moved_chain(version, inputs.moved))
        chains.append(unserved_chain(version, inputs.unserved))
        return [chain for chain in chains if chain is not None]

    def _ensure_chain(self, chain: Chain, inputs: FirewallInputs, *, checks_tree: bool) -> None:
        """Applies the changes to a chain since it was last installed, or installs it if it is not intact."""
        # If anything fails, the chain's state is unknown, so the next call starts from a listing.
        before, listing = self._installed.pop(chain[:2], (None, None))
        if self._iptables is None or listing is None or listing != _list_chain(self._iptables, chain):
            # The host may have switched to the other iptables variant since this process started.
            self._iptables, before = of_host(), None
        known = None if before is None or checks_tree else before.tree
        has_changed = bool(chain.tree) and _update_tree(self._iptables, chain, known)
        if before is None or before.rules != chain.rules:
            _install_chain(self._iptables, chain)
            has_changed, listing = True, _list_chain(self._iptables, chain)
        self._installed[chain[:2]] = chain, listing
        if has_changed:
            variant = self._iptables.variant
            self._log(
                Report.info("firewall-changed", chain=chain.name, family=chain.version, variant=variant)
            )
            self._reset_flows(chain, inputs)

    def _reset_flows(self, chain: Chain, inputs: FirewallInputs) -> None:
        """Lets a NAT chain that was just installed translate the flows that are stuck without it."""
        masqueraded = self._masqueraded(chain.version, inputs)
        try:
            if chain.name == MASQUERADE:
                reset_flows_from_pods(masqueraded, self._masquerade_except)
            elif chain.name == FROM_NODE:
                reset_flows_from_node(masqueraded, inputs.node)
        except OSError as error:
            why = f"{error}. The kernel needs the module nf_conntrack_netlink"
            self._log(Report.warning("flows-not-reset", chain=chain.name, why=why))

    def _remove_unwanted(self, version: int, names: Collection[str]) -> bool:
        """
        Removes unwanted chains, and returns False if iptables was busy, so that the next call must retry.

        Otherwise each chain is looked for only once, because no other program creates them.
        """
        absent = {(version, name) for name in names}
        for name in sorted(names):
            try:
                if (version, name) not in self._known_absent and _remove_chain(version, name):
                    why = "no pool or option asks for it"
                    self._log(Report.info("firewall-removed", chain=name, family=version, why=why))
            except (OSError, IptablesBusyError):
                absent.remove((version, name))
            except IptablesError:
                continue  # a host without iptables has no rules to remove
        self._known_absent = absent.union(entry for entry in self._known_absent if entry[0] != version)
        return len(absent) == len(names)


def _describe_failure(chain: Chain, inputs: FirewallInputs, error: Exception) -> tuple[str, Problem | Report]:
    """Returns the effect of a chain that cannot be installed, and what to log once for that effect."""
    cause = f"The error for IPv{chain.version} was: {error}"
    if chain.name == MOVED:  # this causes no outage, and some kernels lack the module
        effect = "the kernel needs the modules xt_TEE and xt_hl"
        return effect, Report.warning("connections-not-passed", why=f"{effect}. {cause}")
    problem = _classify_failure(chain, inputs, error)
    return problem.detail, replace(problem, steps=(*problem.steps, cause))


def _classify_failure(chain: Chain, inputs: FirewallInputs, error: Exception) -> Problem:
    if isinstance(error, OSError | IptablesBusyError):
        return Problem("firewall-incomplete", "the iptables rules cannot be updated at the moment")
    has_pool = any(prefix.version == chain.version for prefix in inputs.prefixes)
    kind, effect = "firewall-incomplete", "the firewall is incomplete"
    if chain.name == MASQUERADE:
        kind, effect = "masquerade-missing", "pods on this node reach nothing outside the cluster"
    elif chain.name == SERVICES:
        kind, effect = "port-filter-missing", "the host's ports, such as SSH, are open on Service addresses"
    elif chain.name in {THIS_NODE, OTHER_NODES} and has_pool:
        kind, effect = "port-filter-missing", "pods on this node can reach the gossip and tunnel ports"
    return Problem(kind, f"{effect}, because iptables rules cannot be installed", steps=INSTALL_MODULES)


def try_forwarding(version: int) -> None:
    """
    Adds the rules of `moved_chain` to a chain that no packet enters, and removes that chain again.

    `iptables-restore --test` would not ask the kernel in the legacy variant.

    Raises:
        IptablesError: iptables is missing or busy, or the kernel rejects the rules.
    """
    chain = moved_chain(version, {_EXAMPLES[version]: _EXAMPLES[version]})
    assert chain is not None
    root = root_of(MOVED)
    rules = (f"-A {_TRIAL} {rule.replace(root, 'RETURN')}" for rule in (*chain.rules, *chain.tree[root]))
    empty = f"*{PARENTS[MOVED][0]}", f":{_TRIAL} - [0:0]"
    iptables = of_host()
    iptables.restore(version, "\n".join([*empty, *rules, "COMMIT", ""]))
    iptables.restore(version, "\n".join([*empty, f"-X {_TRIAL}", "COMMIT", ""]))


def remove_rules() -> list[str]:
    """Removes all our chains from both iptables variants, and returns the names of those that existed."""
    return [name for version in PROGRAMS for name in PARENTS if _remove_chain(version, name)]


def _remove_chain(version: int, name: str) -> bool:
    """Removes one of our chains from both iptables variants. Returns whether either variant had it."""
    table, parent = PARENTS[name]
    if name == HOST_PORTS:
        variants = [variant for variant in in_use() if inlined_rules(variant, version, name)]
        for iptables in variants:
            install_inlined(iptables, Chain(version, name, ()))
            iptables.run(version, ["-t", table, "-X", parent])  # fails if another program uses the parent
        return bool(variants)
    variants = [
        variant for variant in in_use() if variant.run(version, ["-t", table, "-n", "-L", name]) is not None
    ]
    for iptables in variants:
        while iptables.run(version, ["-t", table, "-D", parent, "-j", name]) is not None:
            pass
        iptables.restore(version, f"*{table}\n:{name} - [0:0]\n-X {name}\nCOMMIT\n")
    if name in SERVICE_TREES:
        for iptables in in_use():
            _update_tree(iptables, Chain(version, name, ()), None)
    return bool(variants)


def _list_chain(iptables: Iptables, chain: Chain) -> str | None:
    """Returns the iptables listing of a chain with its reference count, or None if it does not exist."""
    if chain.name == HOST_PORTS:
        return str(inlined_rules(iptables, chain.version, chain.name))
    return iptables.run(chain.version, ["-t", PARENTS[chain.name][0], "-n", "-L", chain.name])


def inlined_rules(iptables: Iptables, version: int, name: str) -> dict[int, str]:
    """Returns the rules of an inlined chain as iptables prints them, by their position in the parent."""
    table, parent = PARENTS[name]
    lines = (iptables.run(version, ["-t", table, "-S", parent]) or "").splitlines()
    return {position: line.removeprefix("-A ") for position, line in enumerate(lines) if name in line}


def install_inlined(iptables: Iptables, chain: Chain) -> None:
    """
    Atomically replaces the rules of an inlined chain in its parent.

    The parent is created if necessary, so that our rules are in place before `portmap` first uses it.
    """
    table, parent = PARENTS[chain.name]
    iptables.run(chain.version, ["-t", table, "-N", parent])
    present = inlined_rules(iptables, chain.version, chain.name)
    wanted = {f"{parent} {rule}" for rule in chain.rules}
    is_on_top = max(present, default=0) == len(present)
    kept = wanted.intersection(present.values() if is_on_top else ())
    old = (f"-D {rule}" for rule in present.values() if rule not in kept)
    new = (f"-I {rule}" for rule in sorted(wanted - kept))
    iptables.restore(chain.version, "\n".join([f"*{table}", *old, *new, "COMMIT", ""]))


def _update_tree(iptables: Iptables, chain: Chain, known: Tree | None) -> bool:
    """
    Atomically applies the difference to the `known` tree or, if that is None or stale, to the kernel's.

    Returns whether there was a difference.
    """
    table, present = PARENTS[chain.name][0], known
    if present is None:
        present = parse_tree(chain.name, iptables.run(chain.version, ["-t", table, "-S"]) or "")
    if not (lines := [*tree_changes(present, chain.tree)]):
        return False
    try:
        iptables.restore(chain.version, "\n".join([f"*{table}", *lines, "COMMIT", ""]))
    except IptablesError:
        if known is None:
            raise
        return _update_tree(iptables, chain, None)
    return True


def _install_chain(iptables: Iptables, chain: Chain) -> None:
    """Atomically replaces the rules of a chain, and adds the jump from its parent if that is missing."""
    if chain.name == HOST_PORTS:
        install_inlined(iptables, chain)
        return
    table, parent = PARENTS[chain.name]
    lines = [f"*{table}", f":{chain.name} - [0:0]", *(f"-A {chain.name} {rule}" for rule in chain.rules)]
    if iptables.run(chain.version, ["-t", table, "-C", parent, "-j", chain.name]) is None:
        lines.append(f"-A {parent} -j {chain.name}")
    text = "\n".join([*lines, "COMMIT", ""])
    try:
        iptables.restore(chain.version, text)
    except IptablesError:
        if "--random-fully" not in text:
            raise
        # Older hosts do not support source port randomization.
        iptables.restore(chain.version, text.replace(" --random-fully", ""))
