"""Which ranges are meant for one node."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.config.config import HOST_LABEL as CONFIGURED_LABEL
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.home_ranges import HOST_LABEL, REQUESTED_MAX, HomeRanges, only_host
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings

ME = Peer("me", 1)
V4 = RingId("default", Family.V4)
SETTINGS = replace(AllocationSettings(), node_labels=((HOST_LABEL, "me"), ("zone", "x")))
BLUE = Pool("blue", "default", (PoolRange(Family.V4, Range(0, 1024), 22, excluded=(Range(0, 1),)),))


def home_ranges_of(*pools: Pool) -> HomeRanges:
    """The home ranges of node `me` in a cluster with some pools."""
    local = LocalState(ME, SETTINGS)
    local.join_cluster(ClusterGenesis(bytes(16), (ME,), pools))
    return HomeRanges(local)


def naming(*ranges: Range, family: Family | None = Family.V4) -> Allocate:
    """A request that names ranges."""
    return Allocate("k", wants=(Want(family, within=ranges),))


def test_the_label_is_that_of_the_configuration() -> None:
    """Home ranges use the host label that the configuration gives every daemon."""
    assert HOST_LABEL == CONFIGURED_LABEL


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ("kubernetes.io/hostname=me", "me"),
        ("kubernetes.io/hostname in (me),zone=y", "me"),
        ("kubernetes.io/hostname in (me,you),kubernetes.io/hostname in (you,she)", "you"),
        ("kubernetes.io/hostname in (me,you)", None),
        ("kubernetes.io/hostname!=me", None),
        ("zone=x", None),
        ("", None),
        ("what no release can read (", None),
    ],
)
def test_only_one_host(selector: str, expected: str | None) -> None:
    """A selector is for one host if no other host name matches."""
    assert only_host(selector) == expected


def test_pools_of_hosts() -> None:
    """A pool that selects only this host is a home range. One that selects another host is not."""
    mine = Pool(
        "mine", "default", (PoolRange(Family.V4, Range(2048, 2304), 24),), node_selector=f"{HOST_LABEL}=me"
    )
    theirs = Pool(
        "theirs", "default", (PoolRange(Family.V4, Range(4096, 4352), 24),), node_selector=f"{HOST_LABEL}=you"
    )
    home_ranges = home_ranges_of(BLUE, mine, theirs)

    assert (Range(2048, 2304),) == home_ranges.of(PoolSlice("mine", V4))
    assert home_ranges.of(PoolSlice("blue", V4)) == home_ranges.of(PoolSlice("theirs", V4)) == ()
    assert ["theirs"] == [name for name in ("blue", "mine", "theirs") if home_ranges.is_for_other_node(name)]


def test_ranges_that_requests_name() -> None:
    """A named part of a pool is a home range. A whole pool or a single address is not."""
    home_ranges = home_ranges_of(BLUE)
    for request in (Allocate("k"), naming(Range(5, 6)), naming(Range(0, 1024)), naming(Range(4096, 4100))):
        home_ranges.note_request(request)
    assert home_ranges.of(PoolSlice("blue", V4)) == ()

    assert home_ranges.note_request(naming(Range(0, 64)))
    assert not home_ranges.note_request(naming(Range(0, 64)))
    assert home_ranges.note_request(naming(Range(64, 128), family=None))
    assert (Range(1, 128),) == home_ranges.of(PoolSlice("blue", V4))


def test_named_ranges_survive_a_change_of_pools() -> None:
    """Ranges that requests have named still apply after a change of pools."""
    local = LocalState(ME, SETTINGS)
    local.join_cluster(ClusterGenesis(bytes(16), (ME,), (BLUE,)))
    home_ranges = HomeRanges(local)
    home_ranges.note_request(naming(Range(0, 64)))
    local.set_pools((replace(BLUE, name="green"),), (), 0.0)

    assert (Range(1, 64),) == home_ranges.of(PoolSlice("green", V4))


def test_named_ranges_are_bounded() -> None:
    """The number of named ranges is limited, and the oldest are dropped first."""
    home_ranges = home_ranges_of(BLUE)
    for index in range(REQUESTED_MAX + 1):
        home_ranges.note_request(naming(Range(2 * index, 2 * index + 2)))

    assert (Range(2, 2 * REQUESTED_MAX + 2),) == home_ranges.of(PoolSlice("blue", V4))
