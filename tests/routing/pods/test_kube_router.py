"""
The rules of a kube-router that has stopped are deleted, and those of a running one stay, in a real kernel.

The rules are laid out like kube-router's. `tests/e2e/kubernetes/test_kube_router.py` runs the real one.
"""

from __future__ import annotations

import io
import shutil
import socket
import subprocess
from functools import partial
from itertools import pairwise

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.iptables import PROGRAMS, VARIANTS, Iptables
from weaveipam.routing.pods.kube_router import EXITED_S, HEALTH_PORT, SILENT_S, KubeRouterCleanup
from weaveipam.system.log import PlainLog

_PROGRAMS = ("ipset", "nft", *(f"iptables-{variant}" for variant in VARIANTS))
pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not all(map(shutil.which, _PROGRAMS)), reason=f"needs {', '.join(_PROGRAMS)}"),
]

OTHERS = """*filter
:KUBE-FORWARD - [0:0]
:KUBE-ROUTER-SERVICES - [0:0]
-A FORWARD -j KUBE-FORWARD
-A INPUT -j KUBE-ROUTER-SERVICES
COMMIT
"""
"""Chains with similar names, of kube-proxy and of kube-router's service proxy."""
RULES = """*filter
:KUBE-ROUTER-FORWARD - [0:0]
:KUBE-NWPLCY-DEFAULT - [0:0]
:KUBE-POD-FW-AAAAAAAAAAAAAAAA - [0:0]
-I FORWARD -m comment --comment "kube-router netpol - TEMCG2JMHZYE7H7T" -j KUBE-ROUTER-FORWARD
-A FORWARD -m comment --comment "KUBE-ROUTER rule to explicitly ACCEPT traffic that comply to network \
policies" -m mark --mark 0x20000/0x20000 -j ACCEPT
-A KUBE-ROUTER-FORWARD -j KUBE-POD-FW-AAAAAAAAAAAAAAAA
-A KUBE-POD-FW-AAAAAAAAAAAAAAAA -m set --match-set {ipset} src -j KUBE-NWPLCY-DEFAULT
COMMIT
"""
IPSETS = {4: "KUBE-SRC-BBBBBBBBBBBBBBBB", 6: "inet6:KUBE-SRC-BBBBBBBBBBBBBBBB"}


class Node:
    """A network namespace with the rules of other programs, and a cleanup whose time the test sets."""

    def __init__(self, namespace: str, variant: str = "nft", *, is_migrating: bool = False) -> None:
        self.namespace, self.iptables = namespace, Iptables(variant)
        self.log = PlainLog("json", Level.INFO, io.StringIO())
        self.cleanup = KubeRouterCleanup(self.log, is_migrating=is_migrating)
        self.run("ipset create KUBE-CLUSTER-IP hash:ip")
        for version in PROGRAMS:
            within(namespace, partial(self.iptables.restore, version, OTHERS))

    def run(self, script: str) -> str:
        """The output of a script."""
        return within(self.namespace, lambda: subprocess.check_output(["sh", "-ec", script], text=True))

    def add_kube_router(self) -> None:
        """Adds kube-router's chains and ipsets in both families."""
        self.run(f"ipset create {IPSETS[4]} hash:ip; ipset create {IPSETS[6]} hash:ip family inet6")
        self.run("ipset create kube-router-local-pods hash:ip")
        for version, ipset in IPSETS.items():
            within(self.namespace, partial(self.iptables.restore, version, RULES.format(ipset=ipset)))

    def listen(self) -> socket.socket:
        """Opens kube-router's health port."""
        return within(self.namespace, lambda: socket.create_server(("127.0.0.1", HEALTH_PORT)))

    def rules_after(self, *times: float, is_replaced: bool = True) -> str:
        """Reconciles at these times, and returns the rules, the ipsets and the nftables tables."""
        for now in times:
            within(self.namespace, partial(self.cleanup.reconcile, now, is_replaced=is_replaced))
        assert [] == list(self.log.standing())
        listings = (f"{self.iptables.program(version)} -S" for version in PROGRAMS)
        return self.run(f"{'; '.join(listings)}; ipset list -name; nft list tables")


@pytest.mark.parametrize("variant", VARIANTS)
def test_rules_are_deleted_soon_after_the_health_port_closes(host: str, variant: str) -> None:
    """Everything of kube-router's firewall goes, and nothing else, but not while kube-router listens."""
    node = Node(host, variant)
    clean = node.rules_after()
    node.add_kube_router()
    node.run("nft add table ip6 kube-router-filter-ipv6; nft add chain ip6 kube-router-filter-ipv6 FORWARD")
    installed = node.rules_after()

    with node.listen():
        assert installed == node.rules_after(0, SILENT_S, 1000)
    assert installed == node.rules_after(1001)
    assert clean == node.rules_after(1001 + EXITED_S)


def test_rules_stay_until_our_enforcer_has_replaced_them(host: str) -> None:
    """The rules of a kube-router that has exited are the only protection of a node without ours."""
    node = Node(host)
    clean = node.rules_after()
    node.add_kube_router()
    with node.listen():
        installed = node.rules_after(0)

    assert installed == node.rules_after(1, 10, 1000, 2000, is_replaced=False)
    assert installed == node.rules_after(2001, 2040)
    assert clean == node.rules_after(2001 + SILENT_S)


def test_without_a_health_port_rules_stay_while_they_are_renamed(host: str) -> None:
    """The kube-router in K3s keeps its rules as long as it syncs every five minutes."""
    node = Node(host)
    clean = node.rules_after()
    node.add_kube_router()

    for number, (old, new) in enumerate(pairwise("ABCD")):
        for program in map(node.iptables.program, PROGRAMS):
            node.run(f"{program} -E KUBE-POD-FW-{old * 16} KUBE-POD-FW-{new * 16}")
        assert node.rules_after() == node.rules_after(*range(300 * number, 300 * (number + 1), 30))
    assert clean == node.rules_after(600 + SILENT_S)


def test_silence_proves_nothing_without_renamed_chains(host: str) -> None:
    """On a node without pods and policies, a running kube-router changes no name."""
    node = Node(host)
    node.run(f"{node.iptables.program(4)} -N KUBE-ROUTER-FORWARD")

    assert node.rules_after() == node.rules_after(0, 10 * SILENT_S)


def test_rules_outlast_an_outage_of_k3s_during_a_migration(host: str) -> None:
    """Our enforcer does not protect the old network's pods, so silence removes nothing."""
    node = Node(host, is_migrating=True)
    node.add_kube_router()

    assert node.rules_after() == node.rules_after(0, 10 * SILENT_S)
