"""A pool gets the mode `layer2` only if every member supports it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from simulations.simulator.releases import PREVIOUS_SCHEMA
from support.cluster import Cluster, MakeCluster, pool
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.codec import WIRE, Wire
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged

OLDER = Wire(PREVIOUS_SCHEMA)
LOCAL, LAYER2 = (
    parse_pool({"name": "lan", "ranges": "192.0.2.0/28", "services": mode}) for mode in ("local", "layer2")
)
OTHER = parse_pool({"name": "dmz", "ranges": "192.0.2.16/28", "services": "layer2"})
ENABLE = ChangePool("lan", LOCAL, LAYER2)


@pytest.fixture
def made(cluster: MakeCluster) -> Cluster:
    """Three daemons of this release, with a `local` pool."""
    made = cluster()
    made.form("abc", LOCAL)
    made.run(5)
    return made


def install(made: Cluster, names: str, wire: Wire) -> None:
    """Restarts daemons with a release, one after the other."""
    for name in names:
        made.crash(name)
        made.hosts[name].settings = replace(made.hosts[name].settings, wire=wire)
        made.start(name)
        made.run(5)


def rejection(made: Cluster, change: ChangePool, at: str = "a") -> str:
    """Requests a change, and returns why it was rejected, or an empty string if it was made."""
    response = made.answer(at, change)
    assert isinstance(response, Refusal | PoolChanged)
    return response.detail if isinstance(response, Refusal) else ""


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        ENABLE,
        ChangePool("dmz", None, OTHER),
        ChangePool("p", None, pool("p", "10.1.0.0/24"), beside=(OTHER,)),
    ],
)
def test_older_members_are_listed(made: Cluster, change: ChangePool) -> None:
    """Every way to get a `layer2` pool is rejected until the last member is upgraded."""
    install(made, "bc", OLDER)
    assert "Upgrade b, c." in rejection(made, change)
    install(made, "b", WIRE)
    assert "Upgrade c." in rejection(made, change)
    install(made, "c", WIRE)
    assert not rejection(made, change)


@pytest.mark.slow
@pytest.mark.parametrize("wire", [OLDER, WIRE])
def test_a_member_that_is_down_counts_with_its_last_release(made: Cluster, wire: Wire) -> None:
    """A member that is down blocks the mode only if it was outdated, even after the others have restarted."""
    install(made, "c", wire)
    made.crash("c")
    install(made, "ab", WIRE)
    made.run(30)

    assert bool(rejection(made, ENABLE)) is (wire is OLDER)


@pytest.mark.slow
def test_a_member_of_unknown_release(made: Cluster) -> None:
    """A member that a daemon has never heard from blocks only the cluster's first `layer2` pool."""
    made.crash("c")
    made.run(30)
    made.add("d", join="a")
    made.run(10)

    assert "Start or remove c," in rejection(made, ENABLE, "d")
    assert not rejection(made, ENABLE)
    assert not rejection(made, ChangePool("dmz", None, OTHER), "d")


@pytest.mark.slow
def test_members_are_asked(cluster: MakeCluster) -> None:
    """A daemon that has just joined accepts the mode, although it has not heard from most members yet."""
    made = cluster()
    made.form("abcdefghijkl", LOCAL)
    made.run(5)
    made.add("z", join="a")
    made.run(0.1)

    assert not rejection(made, ENABLE, "z")


def test_a_rollback_blocks_no_other_change(made: Cluster) -> None:
    """Beside an older member, a `layer2` pool can still be changed, also to `local`."""
    assert not rejection(made, ENABLE)
    install(made, "c", OLDER)
    disabled = replace(LAYER2, disabled=True)

    assert not rejection(made, ChangePool("lan", LAYER2, disabled))
    assert not rejection(made, ChangePool("lan", disabled, LOCAL))
