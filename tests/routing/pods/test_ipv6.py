"""The reasons why a host has no IPv6 for pods."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import set_sysctl
from weaveipam.routing.pods.ipv6 import why_no_ipv6

pytestmark = pytest.mark.root


def test_each_cause_is_named(host: str) -> None:
    """Each reason for missing IPv6 is named, and re-enabling IPv6 for new devices is enough to fix a host."""

    def why(mtu: int) -> str:
        return within(host, lambda: why_no_ipv6(mtu, has_tunnel=False)) or ""

    assert not why(1280)
    assert "the MTU of pods is 1279" in why(1279)
    set_sysctl(host, "net.ipv6.conf.all.disable_ipv6", "1")
    assert "sysctl -w net.ipv6.conf.all.disable_ipv6=0" in why(1450)
    set_sysctl(host, "net.ipv6.conf.default.disable_ipv6", "0")
    assert not why(1450)
