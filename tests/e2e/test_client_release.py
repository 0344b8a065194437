"""The Python client releases and looks up through any daemon."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import HttpError
from weaveipam import Client, IncompleteError, InUseError, NotReadyError, RefusedError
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
    Client(trio.daemons["b"].socket).allocate("docker/shared", cluster_key=True, wait=30)

    async def release() -> object:
        async with DriverClient(trio.daemons["a"].socket) as client:
            return await asyncio.wait_for(client.release("docker/shared", wait=600), 30)

    assert asyncio.run(release()) is None
    for name in "bc":
        trio.daemons[name].kill()
    assert asyncio.run(release()) is None


def idle_name(client: Client, name: str) -> str:
    """Creates an idle sticky name, and returns its key."""
    client.release(client.allocate("guest", name=name, sticky=True, wait=30))
    return f"name/{name}"


def test_every_interface_releases_on_the_holder(trio: Cluster) -> None:
    """HTTP, Python and the CLI release a cluster-wide key and an idle name that another daemon holds."""
    a, b, _ = trio.daemons.values()
    holder = Client(a.socket)
    ways: dict[str, Callable[[str], object]] = {
        "http": lambda key: b.ask("DELETE", f"/v1/allocations/{key}")["released"],
        "python": Client(b.socket).release,
        "cli": lambda key: key in forks.run("--socket", b.socket, "release", "--key", key).stdout,
    }
    for way, release in ways.items():
        for key in (holder.allocate(way, cluster_key=True, wait=30).key, idle_name(holder, way)):
            assert [True, False] == [bool(release(key)), bool(release(key))], key
    assert [] == list(holder.allocations(wait=20))


def test_a_release_without_effect_fails(trio: Cluster) -> None:
    """A release fails at a specified node that is not the holder, and for a name that is in use."""
    a, b, _ = (Client(daemon.socket) for daemon in trio.daemons.values())
    for key in (a.allocate("shared", cluster_key=True, wait=30).key, idle_name(a, "vm")):
        with pytest.raises(RefusedError, match=f"not-owner: a has key {key}"):
            b.release(key, node="c", wait=20)

    a.allocate("guest", name="vm", sticky=True, wait=30)
    for client in (a, b):
        with pytest.raises(InUseError, match="key guest at a is using name vm"):
            client.release("name/vm", wait=20)


def test_a_known_key_is_not_released_without_its_holder(trio: Cluster) -> None:
    """While its holder is down, the release of a cluster-wide key or a name fails, unlike that of others."""
    a, b, c = trio.daemons.values()
    holder = Client(a.socket)
    for client in (holder, Client(b.socket)):
        client.allocate("returned", cluster_key=True, durable=False, wait=30)
    name = idle_name(holder, "vm")
    c.kill()
    holder.allocate("stored", cluster_key=True, durable=True, wait=30)  # b is part of the only quorum
    a.kill()

    for key in ("returned", "stored", name):
        with pytest.raises(HttpError, match="may still be allocated") as caught:
            b.ask("DELETE", f"/v1/allocations/{key}")
        assert 503 == caught.value.status
        with pytest.raises(NotReadyError):
            Client(b.socket).release(key, wait=0.2)
    assert 1 == forks.run("--socket", b.socket, "release", "--key", name).returncode
    assert [] == b.ask("DELETE", "/v1/allocations/ordinary")["released"]
