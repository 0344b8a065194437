"""An heir adopts many allocations in slices, and serves pods in between."""

from __future__ import annotations

from dataclasses import replace

import pytest

from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.values import Assigned

Addresses = dict[str, tuple[Assigned, ...]]
MACHINES = 30


@pytest.fixture
def made(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c, which adopt four allocations at a time."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"))
    for name, host in made.hosts.items():
        host.settings = replace(host.settings, allocation=replace(host.settings.allocation, names_per_page=4))
        made.start(name)
    made.run(5)
    return made


@pytest.fixture
def machines(made: Cluster) -> Addresses:
    """The addresses of the durable keys of c, which is down. There are free addresses between them."""
    had = {
        f"vm{n}": made.allocate("c", "", Allocate(f"vm{n}", durable=True)).client_addresses
        for n in range(MACHINES)
    }
    for key in list(had)[::3]:
        made.answer("c", Release(key=key))
        del had[key]
    made.run(2)
    made.crash("c")
    made.run(10)
    return had


def remove_until(made: Cluster, adopted: int) -> None:
    """Remove c, and stop when its heir a has adopted some of the allocations."""

    def is_reached() -> bool:
        return stored(made, "Adopting") == 1 and stored(made, "Leased") >= adopted

    made.submit("b", RemovePeers(("c",)))
    made.run(20, is_reached)
    assert is_reached()


def stored(made: Cluster, kind: str) -> int:
    """The number of records of a kind on the disk of a."""
    return sum(key.kind == kind for key in made.hosts["a"].disk)


def held(made: Cluster) -> Addresses:
    """The addresses of each key at a."""
    return {each.key: each.client_addresses for each in made.answer("a", GetAllocations()).allocations}


@pytest.mark.slow
@pytest.mark.parametrize("adopted", [0, 4, 12, 20])
def test_a_restarted_heir_finishes(made: Cluster, machines: Addresses, adopted: int) -> None:
    """A restarted heir ends up with all allocations, and with every other inherited address available."""
    remove_until(made, adopted)
    made.lose_power("a")
    made.start("a")
    made.run(20)

    assert held(made) == machines
    assert stored(made, "Adopting") == 0
    assert not made.answer("a", GetCheck()).problems


@pytest.mark.slow
def test_only_pods_are_served_during_an_adoption(made: Cluster, machines: Addresses) -> None:
    """During an adoption, pods get no inherited address, and requests for inherited keys wait in order."""
    remove_until(made, 4)
    key, (address,) = list(machines.items())[-1]
    exact = Allocate("cni/exact", wants=(Want(address.family, within=(address.range,)),))
    requests = (Allocate("cni/pod"), exact, Allocate(key), Release(key=key), GetAllocations())
    pod, clash, repeat, release, listing = (made.submit("a", request) for request in requests)

    assert isinstance(made.responses[pod], Allocated)
    assert not {repeat, release, listing} & made.responses.keys()
    made.run(20)
    assert isinstance(made.responses[clash], Refusal)
    assert made.responses[repeat].allocation.client_addresses == (address,)
    assert isinstance(made.responses[release], Released)
    assert {each.key for each in made.responses[listing].allocations} == {*machines, "cni/pod"} - {key}
