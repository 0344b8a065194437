"""Digests of configurations."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family
from ring.ring import Peer, Run, Token
from support.cluster import pool
from weaveipam.core.protocol.config_digest import PoolDigestSum, config_digest
from weaveipam.core.protocol.decisions import ClusterConfig, Removal
from weaveipam.core.protocol.values import HeldBlock, RingId, RingRuns

A, B = Peer("a", 1), Peer("b", 1)
P, Q = pool("p", "10.0.0.0/24"), pool("q", "10.1.0.0/24")
CONFIG = ClusterConfig(5, (A,), (P,))


@pytest.mark.parametrize(
    "other",
    [
        replace(CONFIG, electors=(B,)),
        replace(CONFIG, pools=(P, Q)),
        replace(CONFIG, pools=(replace(P, disabled=True),)),
        replace(CONFIG, removed=(Removal(5, B),)),
        replace(CONFIG, closed=(B,)),
        replace(CONFIG, networks=("red",)),
        replace(
            CONFIG, statements=(RingRuns(RingId("default", Family.V4), (Run(0, 4, Token(5, 0), A, A),)),)
        ),
    ],
)
def test_another_result_has_another_digest(other: ClusterConfig) -> None:
    """A different configuration has a different digest, regardless of the pools that were hashed before."""
    digest = config_digest(other, PoolDigestSum())

    assert digest != config_digest(CONFIG, PoolDigestSum())
    assert digest == config_digest(other, PoolDigestSum().of((Q,)).of(CONFIG.pools))


def test_the_digest_stays_the_same_in_all_releases() -> None:
    """The digest is the same in all releases, because it omits fields that earlier releases drop."""
    block = HeldBlock("a", P.ranges[0].family, P.ranges[0].range)
    marked = replace(CONFIG, pools=(replace(P, keeps_families=True, held_blocks=(block,)),))

    assert {12467018334408676763} == {config_digest(config, PoolDigestSum()) for config in (CONFIG, marked)}
