"""`local` addresses in a real kernel, while another program changes the interface."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from simulations.testbeds.hosts.place import within
from support.holding import V4, V6, ip, local
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.kernel.netlink import Netlink, Request
from weaveipam.routing.services.interface_addresses import InterfaceAddresses
from weaveipam.routing.services.interfaces import Interfaces

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_addresses_survive_deletions_during_their_repair(host: str) -> None:
    """A network manager deletes addresses one by one, and none of them counts as lost in between."""
    doomed: list[str] = []

    class RacingNetlink(Netlink):
        def change(self, requests: Sequence[Request | bytes]) -> list[OSError | None]:
            errors = super().change(requests)
            if doomed:
                ip(host, f"address flush dev eth0 to {doomed.pop()}")
            return errors

    with within(host, RacingNetlink) as netlink:
        interfaces = Interfaces(RoutesConfig(), netlink)
        addresses = InterfaceAddresses(netlink, interfaces, "kube-lb0")
        addresses.read(0, reads_addresses=True)
        device = interfaces.indices["eth0"]
        addresses.apply({addresses.local_target(it, device): it for it in (local(V4), local(V6))}, (), 0)
        doomed += [V4, V4, V6]

        for now in range(4):
            addresses.read(now, reads_addresses=True)
            assert {V4, V6} == {*addresses.local.values()}

    assert all(any(ip(host, f"address show to {address}")) for address in (V4, V6))
