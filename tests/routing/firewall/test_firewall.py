"""Firewall rules in a real kernel, with the programs of this machine."""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import socket
import struct
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from simulations.testbeds.waiting import wait_until
from weaveipam.core.protocol.finding_kinds import KINDS
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.check.findings import findings_of
from weaveipam.routing.firewall.masquerade import masquerade_chain
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs, remove_rules
from weaveipam.routing.kernel.iptables import VARIANTS, Iptables, of_host
from weaveipam.routing.model import Port
from weaveipam.system.log import PlainLog

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(
        not all(shutil.which(f"iptables-{variant}") for variant in VARIANTS),
        reason="there are no programs of both variants of iptables",
    ),
]

PODS = [ip_network("10.32.0.0/16"), ip_network("10.40.0.0/24"), ip_network("fd00:32::/64")]


@pytest.mark.parametrize("variant", VARIANTS)
def test_rules_are_kept_in_the_variant_of_the_host(host: str, variant: str) -> None:
    """Deleted rules are restored exactly once, and rules of other programs stay."""
    out = io.StringIO()

    def change() -> None:
        Iptables(variant).restore(4, "*mangle\n:KUBE-KUBELET-CANARY - [0:0]\nCOMMIT\n")
        assert of_host().variant == variant
        firewall = Firewall(masquerade=True, forward_accept=True, log=PlainLog("json", Level.INFO, out))
        firewall.reconcile(FirewallInputs(PODS))
        whole = saved(variant)
        firewall.reconcile(FirewallInputs(PODS))
        assert saved(variant) == whole
        assert whole.count("-A WEAVEIPAM-MASQ -s") == 3
        Iptables(variant).run(4, ["-t", "nat", "-F", "POSTROUTING"])
        Iptables(variant).run(6, ["-F", "WEAVEIPAM-FORWARD"])
        assert saved(variant) != whole
        firewall.reconcile(FirewallInputs(PODS))
        assert saved(variant) == whole
        Firewall(masquerade=True, forward_accept=True, log=PlainLog("json", Level.INFO, out)).reconcile(
            FirewallInputs(PODS)
        )
        assert saved(variant) == whole
        assert remove_rules() == ["WEAVEIPAM-MASQ", "WEAVEIPAM-FROM-NODE", "WEAVEIPAM-FORWARD"] * 2
        assert "WEAVEIPAM" not in saved(variant)
        assert remove_rules() == []

    within(host, change)
    assert {json.loads(line)["event"] for line in out.getvalue().splitlines()} == {"firewall-changed"}


@pytest.mark.parametrize(
    ("error", "critical"),
    [
        ("Extension mark revision 0 not supported, missing kernel module?", ["outside", "gossip", "SSH"]),
        ("Another app is currently holding the xtables lock. Stopped waiting after 5s.", []),
    ],
)
def test_rejected_rules_are_critical(
    host: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: str, critical: list[str]
) -> None:
    """Each effect of missing modules is reported until they are installed, but a busy iptables only warns."""
    restore = tmp_path / "iptables-nft-restore"
    restore.write_text(f"#!/bin/sh\necho '{error}' >&2; exit 4\n")
    restore.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    log = PlainLog("json", Level.INFO, io.StringIO())
    firewall = Firewall(masquerade=True, forward_accept=True, log=log)
    inputs = FirewallInputs(PODS[:1], closed=[Port("tcp", 6783)], services={ip_address("192.0.2.200"): []})

    within(host, lambda: firewall.reconcile(inputs))

    findings = findings_of(log.problems())
    assert {True} == {error in it.detail for it in findings}
    details = [it.detail for it in findings if KINDS[it.kind].severity == "critical"]
    for effect, detail in zip(critical, details, strict=True):
        assert effect in detail
        assert "kernel-modules-extra" in detail
    restore.unlink()
    within(host, lambda: firewall.reconcile(inputs))
    assert [] == findings_of(log.problems())


def test_a_busy_iptables_does_not_mean_that_a_chain_is_gone(
    host: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unwanted chain is removed later if another program held the lock at the first attempt."""
    log, inputs = PlainLog("json", Level.INFO, io.StringIO()), FirewallInputs(PODS[:1])
    within(host, lambda: Firewall(masquerade=True, forward_accept=False, log=log).reconcile(inputs))
    busy = tmp_path / "iptables-nft"
    busy.write_text("#!/bin/sh\necho 'Another app is currently holding the xtables lock.' >&2; exit 4\n")
    busy.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    firewall = Firewall(masquerade=False, forward_accept=False, log=log)

    within(host, lambda: firewall.reconcile(inputs))
    assert "WEAVEIPAM-MASQ" in within(host, lambda: saved("nft"))
    busy.unlink()
    within(host, lambda: firewall.reconcile(inputs))
    assert "WEAVEIPAM" not in within(host, lambda: saved("nft"))


def test_a_move_without_its_rule_is_no_finding(host: str) -> None:
    """
    A handover rule that cannot be set is not a finding, because some kernels reject the rule.

    Here iptables rejects it, because the families differ.
    """
    log = PlainLog("json", Level.INFO, io.StringIO())
    firewall = Firewall(masquerade=False, forward_accept=False, log=log)
    address = ip_address("192.0.2.200")

    def change() -> None:
        firewall.reconcile(FirewallInputs(services={}, moved={address: ip_address("fd30::2")}))
        assert ["connections-not-passed"] == [report.event for report in log.standing()]
        assert [] == findings_of(log.problems())
        firewall.reconcile(FirewallInputs(services={}, moved={address: ip_address("172.30.0.2")}))
        assert "WEAVEIPAM-MOVED" in of_host().save(4)
        firewall.reconcile(FirewallInputs(services={}))
        assert "WEAVEIPAM-MOVED" not in of_host().save(4)

    within(host, change)


@pytest.mark.parametrize("start", ["172.30.0.", "fd30::"])
def test_two_nodes_do_not_pass_a_packet_for_ever(segments: Segments, host: str, start: str) -> None:
    """
    A packet does not loop forever between two nodes that each take the other for the previous node.

    The packet is a reset for a connection that neither knows.
    """
    nodes = {host: ip_address(f"{start}2"), segments.add("other", 0, 2): ip_address(f"{start}1")}
    address = nodes[host]

    def pass_on(node: str) -> None:
        firewall = Firewall(
            masquerade=False, forward_accept=False, log=PlainLog("json", Level.INFO, io.StringIO())
        )
        within(node, lambda: firewall.reconcile(FirewallInputs(services={}, moved={address: nodes[node]})))

    def send() -> None:
        family = socket.AF_INET6 if ":" in start else socket.AF_INET
        with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP) as sender:
            sender.sendto(struct.pack("!HHIIBBHHH", 1234, 80, 0, 0, 5 << 4, 4, 0, 0, 0), (str(address), 0))

    def count(target: str) -> int:
        saved = (within(it, lambda: of_host().save(address.version, ["-c", "-t", "mangle"])) for it in nodes)
        return sum(
            map(int, re.findall(rf"\[(\d+):\d+\] -A WEAVEIPAM-MOVED-ALL .*-j {target}", "".join(saved)))
        )

    for node in nodes:
        pass_on(node)
    within(host, send)

    wait_until(lambda: (count("TEE"), count("DROP")) == (63, 64))


def test_rules_go_with_what_asked_for_them(host: str) -> None:
    """After a restart without masquerading or without IPv6 pods, the unneeded rules are removed."""
    log = PlainLog("json", Level.INFO, io.StringIO())

    def change() -> None:
        Firewall(masquerade=True, forward_accept=True, log=log).reconcile(FirewallInputs(PODS))
        firewall = Firewall(masquerade=False, forward_accept=True, log=log)
        firewall.reconcile(FirewallInputs([]))
        assert "WEAVEIPAM-MASQ" in saved("nft"), "no pool is known yet"
        firewall.reconcile(FirewallInputs(PODS))
        assert "WEAVEIPAM-MASQ" not in saved("nft")
        assert "fd00:32::/64" in saved("nft")
        firewall.reconcile(FirewallInputs(PODS[:1]))
        assert "fd00:32::/64" not in saved("nft")
        firewall.reconcile(FirewallInputs(PODS))
        assert "fd00:32::/64" in saved("nft")

    within(host, change)


def test_rules_of_others_may_say_anything(host: str) -> None:
    """Comments in any encoding do no harm, with either variant of iptables."""
    comment = "caf\udce9"
    arguments = ["-A", "INPUT", "-m", "comment", "--comment", comment, "-j", "ACCEPT"]

    def change() -> None:
        assert Iptables("legacy").run(4, arguments) is not None
        assert Iptables("nft").run(4, arguments) is not None
        Firewall(
            masquerade=True, forward_accept=True, log=PlainLog("json", Level.INFO, io.StringIO())
        ).reconcile(FirewallInputs(PODS))
        assert remove_rules()

    within(host, change)


def test_a_host_without_the_legacy_variant_stays_so(host: str) -> None:
    """
    Legacy iptables is not read on a host that does not use it.

    Reading its rules would load kernel modules, and other programs would think that it is used.
    """
    tables = Path("/proc/thread-self/net/ip_tables_names")

    assert within(host, lambda: (remove_rules(), tables.read_text())) == ([], "")


def saved(variant: str) -> str:
    """All rules of both families, without counters and comments."""
    lines = [line for version in (4, 6) for line in Iptables(variant).save(version).splitlines()]
    return "\n".join(sorted(line.partition(" [")[0] for line in lines if not line.startswith("#")))


def test_pools_and_destinations_can_be_left_out_of_masquerading() -> None:
    """The masquerading setting of an inner pool takes precedence over that of the pool around it."""
    pods = {ip_network("10.32.0.0/16"): True, ip_network("10.32.5.0/24"): False}

    chain = masquerade_chain(pods, [ip_network("192.168.0.0/16"), ip_network("fd00::/8")])

    assert chain is not None
    assert chain.rules[-4:] == (
        "-d 192.168.0.0/16 -j RETURN",
        "-d 224.0.0.0/4 -j RETURN",
        "-s 10.32.5.0/24 -j RETURN",
        "-s 10.32.0.0/16 -j MASQUERADE --random-fully",
    )
    assert masquerade_chain(dict.fromkeys(pods, False), []) is None


def test_the_setting_of_a_pool_overrides_that_of_the_node(host: str) -> None:
    """Only a pool that enables masquerading is masqueraded, and the chain is removed with that setting."""
    firewall = Firewall(
        masquerade=False, forward_accept=True, log=PlainLog("json", Level.INFO, io.StringIO())
    )

    def change() -> None:
        firewall.reconcile(FirewallInputs(PODS, masquerade={PODS[1]: True}))
        (rule,) = (line for line in saved("nft").splitlines() if "MASQUERADE" in line and " -s " in line)
        assert "-s 10.40.0.0/24" in rule
        firewall.reconcile(FirewallInputs(PODS))
        assert "WEAVEIPAM-MASQ" not in saved("nft")

    within(host, change)
