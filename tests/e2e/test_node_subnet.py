"""A node whose network configuration names its own subnet needs no other daemon."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from ring.address import parse_range
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import PluginError, addresses_of

pytestmark = pytest.mark.slow


def test_a_node_serves_its_own_subnet_alone(build_cluster: Callable[..., Cluster]) -> None:
    """After five ADDs the node collects its subnet. Then it allocates all of it without the former owner."""
    cluster = build_cluster("a", "b", "c", pool="10.244.0.0/16")
    cluster.wait_agreed()
    runtime = cluster.runtimes["a"]
    ipam = {"type": "weaveipam", "socket": str(cluster.daemons["a"].cni_socket), "subnet": "10.244.200.0/24"}
    given = [addresses_of(runtime.call("ADD", f"c{n}", ipam=ipam)) for n in range(5)]
    _, usable = parse_range("10.244.200.2-10.244.200.254")

    def owners() -> set[str]:
        return {run["owner"] for run in cluster.rings()[0] if parse_range(run["range"])[1].meet(usable)}

    cluster.daemons["a"].wait(lambda: owners() == {"a"}, "the owner of its subnet")
    cluster.daemons["c"].kill()
    given += [addresses_of(runtime.call("ADD", f"c{n}", ipam=ipam)) for n in range(5, 253)]

    assert len(set(given)) == 253
    assert all(address.startswith("10.244.200.") for (address,) in given)
    with pytest.raises(PluginError, match=r"(?i)exhausted|no free address|is full"):
        runtime.call("ADD", "one-more", ipam=ipam)
