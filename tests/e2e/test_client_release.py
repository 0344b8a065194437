"""The Python client releases and looks up through any daemon."""

from __future__ import annotations

import asyncio

import pytest

from simulations.testbeds.hosts.cluster import Cluster
from weaveipam import Client, IncompleteError
from weaveipam.integrations.docker.main import DriverClient

pytestmark = pytest.mark.slow


def test_exactly_the_given_allocation_is_released(trio: Cluster) -> None:
    """Releasing an allocation frees neither the same key on another daemon nor the key's newer address."""
    a, b, _ = (Client(daemon.socket) for daemon in trio.daemons.values())
    old, other = a.allocate("web"), b.allocate("web")

    freed = b.release(old, wait=20)
    assert freed is not None
    assert (old.addresses, "a") == (freed.addresses, freed.node)

    new = a.allocate("web")
    a.claim("next", old.addresses[0].address)
    assert (None, None) == (a.release(old), b.release(old, wait=20))
    assert [new.addresses, other.addresses] == [
        held.addresses for held in a.lookup("web", wait=20).allocations
    ]
    assert a.lookup("next").allocations


def test_a_cluster_wide_key_is_released_at_any_daemon(trio: Cluster) -> None:
    """Any daemon releases a cluster-wide key, but not an ordinary key of another daemon."""
    a, b, _ = (Client(daemon.socket) for daemon in trio.daemons.values())
    a.allocate("shared", cluster_key=True, wait=30)
    a.allocate("plain")

    assert [True, False, False] == [bool(b.release(key, wait=20)) for key in ("shared", "shared", "plain")]
    assert ["plain"] == [held.key for held in a.allocations(wait=20)]


def test_a_holder_that_is_off_is_an_error(trio: Cluster) -> None:
    """
    A release fails while the allocation's holder is down.

    A daemon that is alone still releases its own allocations, even twice.
    """
    a, b, _ = (Client(daemon.socket) for daemon in trio.daemons.values())
    own, away = a.allocate("own", cluster_key=True, wait=30), b.allocate("away")
    for name in "bc":
        trio.daemons[name].kill()

    with pytest.raises(IncompleteError):
        a.release(away, wait=0.2)
    for subject in ("away", away.addresses[0].address):
        with pytest.raises(IncompleteError):
            a.lookup(subject, partial=False, wait=0.2)
    assert a.lookup("away", partial=True, wait=0.2).unanswered
    assert a.lookup("own", wait=0.2).allocations
    assert (own, None, None) == (a.release(own), a.release(own), a.release("never", wait=0.2))


def test_the_driver_for_docker_releases_without_other_members(trio: Cluster) -> None:
    """The Docker driver looks for no key on other hosts, so dead hosts do not delay a repeated release."""
    Client(trio.daemons["b"].socket).allocate("shared", cluster_key=True, wait=30)

    async def release() -> object:
        async with DriverClient(trio.daemons["a"].socket) as client:
            return await asyncio.wait_for(client.release("shared", wait=600), 30)

    assert asyncio.run(release()) is None
    for name in "bc":
        trio.daemons[name].kill()
    assert asyncio.run(release()) is None
