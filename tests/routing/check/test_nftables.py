"""The verdicts about rules of nftables agree with the kernel's."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.place import within
from weaveipam.routing.check.firewalls import Nftables
from weaveipam.routing.check.verdicts import Packet
from weaveipam.routing.model import Device

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(shutil.which("nft") is None, reason="not installed: nft"),
]

HERE = {4: "127.0.0.1", 6: "::1"}
SETS = """
    set near { type ipv4_addr; flags interval; elements = { 10.0.0.0/8, 127.0.0.0/8 }; }
    set below { type ipv4_addr; flags interval; elements = { 126.0.0.0-127.0.0.0, 127.0.0.2-127.0.0.9 }; }
    chain closed { drop; }
    chain open { accept; }
    chain empty { }
"""


@pytest.fixture(scope="module")
def namespace() -> Iterator[str]:
    """A host without other devices than `lo`."""
    with closing(Lab()) as lab:
        name = lab.add_pod()
        within(name, lambda: subprocess.run(["ip", "link", "set", "lo", "up"], check=True))
        yield name


def load(rules: str, policy: str = "accept", flags: str = "") -> None:
    """Replaces all rules by a table that filters what the host sends."""
    chain = f"chain out {{ type filter hook output priority 0; policy {policy}; {rules}; }}"
    text = f"flush ruleset\ntable inet t {{ {flags} {SETS} {chain}\n}}\n"
    subprocess.run(["nft", "-f", "-"], input=text, text=True, check=True)


def packet(version: int) -> Packet:
    """A datagram of the host to itself."""
    here = ip_address(HERE[version])
    return Packet("output", here, here, "udp", 6785, outgoing=Device("lo", 1))


def kernel_drops(version: int) -> bool:
    """Whether the kernel refuses to send the datagram of `packet`."""
    with socket.socket(socket.AF_INET if version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as sender:
        sender.bind((HERE[version], packet(version).source_port))
        try:
            sender.sendto(b"x", (HERE[version], 6785))
        except PermissionError:
            return True
    return False


@pytest.mark.parametrize("policy", ["accept", "drop"])
@pytest.mark.parametrize(
    "rules",
    [
        "counter log",
        "udp dport 6785 reject",
        "tcp dport 6785 drop; udp dport != 6785 accept",
        "udp dport 6000-7000 drop",
        "udp dport < 6785 accept; udp dport > 6785 accept; udp dport <= 6785 udp dport >= 6785 drop",
        "udp sport 49731 udp dport 6785 drop",
        "udp dport != 6000-7000 drop",
        "udp dport { 53, 6785 } accept",
        "udp dport != { 53, 6785 } accept",
        "ip daddr 127.0.0.0/9 drop",
        "ip daddr @near drop",
        "ip daddr @below drop",
        "ip6 saddr { ::/96, 2002::/24 } drop",
        "ip protocol udp accept; ip6 nexthdr udp drop",
        'oifname "l*" drop',
        'oif "lo" accept',
        'oifname vmap { "eth0" : accept, "lo" : jump closed }',
        "ct state vmap { established : accept, invalid : accept, new : drop }",
        "ct status dnat accept; ct state new,untracked drop",
        "ip daddr . meta l4proto . th dport { 127.0.0.1 . udp . 6785 } drop",
        "ip daddr . udp dport { 127.0.0.0/8 . 6000-7000 } goto open; drop",
        "goto empty; drop",
        "jump empty; drop",
        "return; accept",
    ],
)
def test_the_verdict_is_that_of_the_kernel(namespace: str, rules: str, policy: str) -> None:
    """The computed verdict matches the kernel's, in both families."""

    def compare() -> None:
        load(rules, policy)
        found = Nftables().drops([packet(4), packet(6)], force_reload=False)
        assert [kernel_drops(4), kernel_drops(6)] == [packet(4) in found, packet(6) in found]

    within(namespace, compare)


@pytest.mark.parametrize(
    ("rules", "is_dropped"),
    [
        ("meta mark 1 accept; drop", False),
        ("limit rate 1/second drop", False),
        ("fib saddr . oif type local accept; drop", False),
        ("meta mark vmap { 1 : accept }; drop", False),
        ("meta mark 1 drop; meta mark 2 jump empty; drop", True),
    ],
)
def test_a_doubt_is_no_drop(namespace: str, rules: str, *, is_dropped: bool) -> None:
    """A packet counts as dropped only if it is dropped for all values of the unknown fields."""
    within(namespace, lambda: load(rules))

    assert is_dropped == bool(within(namespace, lambda: Nftables().drops([packet(4)], force_reload=False)))


def test_changes_are_seen_without_listing_all_chains(namespace: str) -> None:
    """Rule changes are seen, and the result names the chain that drops. A dormant table drops nothing."""
    nftables = Nftables()

    def after(rules: str, flags: str = "") -> list[tuple[str, str]]:
        load(rules, flags=flags)
        return list(nftables.drops([packet(4)], force_reload=False).values())

    assert [] == within(namespace, lambda: after("accept"))
    assert [("inet t", "closed")] == within(namespace, lambda: after("jump closed"))
    assert [] == within(namespace, lambda: after("jump closed", "flags dormant;"))
