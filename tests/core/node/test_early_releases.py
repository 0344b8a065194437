"""A daemon that has lost its disk does not confirm a release before it knows its allocations."""

from __future__ import annotations

import pytest

from support.cluster import MakeCluster, MakePool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, Release, Released


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "salvaged", "release"),
    [
        ("vm", (), Release("vm")),
        ("cni/pod", ("Leased",), Release("cni/pod")),
        ("cni/pod", ("Leased",), Collect("cni/", ())),
    ],
    ids=["empty-disk", "salvaged", "salvaged-collect"],
)
def test_a_release_is_rejected_until_the_daemon_has_joined(
    cluster: MakeCluster, make_pool: MakePool, key: str, salvaged: tuple[str, ...], release: Release | Collect
) -> None:
    """
    A release is rejected until the daemon has joined.

    Otherwise the key would come back from the electors' records, or from the damaged store.
    """
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"))
    made.add("d", join="a")
    made.run(5)
    made.allocate("d", key, Allocate(key, durable=not salvaged))
    made.run(5)
    made.crash("d")
    disk = made.hosts["d"].disk
    for lost in [record for record in disk if record.kind not in salvaged]:
        del disk[lost]
    made.cut = {"d"}
    made.start("d")

    early = made.answer("d", release)
    made.cut = set()
    made.run(20)
    late = made.answer("d", release)

    assert isinstance(early, Refusal)
    assert Reason.NOT_READY is early.reason
    assert isinstance(late, Released)
    assert [key] == [allocation.key for allocation in late.allocations]
