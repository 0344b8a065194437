"""
Lets the iptables rules for Services expire after weaveipam has been uninstalled.

They cannot be removed immediately, because the host holds its addresses until their lease ends. The timer is
an entry of the match `recent`, which kube-proxy needs too, so this works without nftables and ipsets.
A new process replaces these chains, and so the timer, once it knows the Services.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

from weaveipam.routing.firewall.chains import ESTABLISHED, HOST_PORTS, SERVICE_TREES, Chain
from weaveipam.routing.firewall.reconciler import inlined_rules, install_inlined
from weaveipam.routing.kernel.iptables import PROGRAMS, Iptables, IptablesError, in_use

EXPIRY_S = 75
"""Seconds for which the rules still apply. This must exceed the lease of the addresses."""
_TIMER = "weaveipam-exit"
_NO_BITS = {4: IPv4Address(0), 6: IPv6Address(0)}


def has_service_rules() -> bool:
    """Returns whether the host has iptables rules for Services that do not expire."""
    return any(_service_chains())


def set_expiry(seconds: int) -> None:
    """Makes the rules stop matching after a while. Raises IptablesError on failure."""
    for iptables, version, chains in _service_chains():
        # The mask maps all packets to one entry.
        timer = f"-m recent --name {_TIMER}{version} --mask {_NO_BITS[version]}"
        is_running = f"--rcheck --seconds {seconds}"
        # Established connections skip the timer, because each `recent` match takes a kernel-wide lock.
        rules = ESTABLISHED, f"{timer} ! --rcheck {timer} --set", f"{timer} ! {is_running} -j RETURN"
        lines = (f"-I {chain} {rule}" for chain in chains for rule in reversed(rules))
        iptables.restore(version, "\n".join(["*mangle", *lines, "COMMIT", ""]))
        with suppress(OSError):  # the first new connection also starts the timer
            Path(f"/proc/thread-self/net/xt_recent/{_TIMER}{version}").write_text(f"+{_NO_BITS[version]}\n")
        # These rules are in another program's chain, so each tests the timer itself.
        present = (it.partition(" ")[2] for it in inlined_rules(iptables, version, HOST_PORTS).values())
        if inlined := tuple(rule.replace(" -j ", f" {timer} {is_running} -j ") for rule in present):
            install_inlined(iptables, Chain(version, HOST_PORTS, inlined))


def _service_chains() -> Iterator[tuple[Iptables, int, list[str]]]:
    """Yields each variant and IP version that has chains for Services without a timer, with those chains."""
    for iptables, version in itertools.product(in_use(), PROGRAMS):
        with suppress(IptablesError):  # a host without iptables has no rules
            listing = iptables.run(version, ["-t", "mangle", "-S"]) or ""
            present = (name for name in SERVICE_TREES if f"-N {name}\n" in listing)
            if chains := [name for name in present if f"-A {name} -m recent" not in listing]:
                yield iptables, version, chains
