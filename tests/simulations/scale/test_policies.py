"""Gossip policies, one of which can leave out a member."""

from __future__ import annotations

from random import Random

from simulations.scale.dissemination import Wave
from simulations.scale.fleet import Fleet
from simulations.scale.policies import POLICIES, SelectiveGossip


def test_no_push_reaches_the_one(selective: Fleet) -> None:
    """A push immediately reaches all members except the one that the policy leaves out."""
    past = selective.hosts["node-0006"]
    for host in selective.running():
        assert isinstance(host.gossip, SelectiveGossip)
        host.gossip.skip_member(past.settings.endpoint)
    wave = Wave(selective, Random(1).choice([host for host in selective.running() if host is not past]))
    selective.run(0.005)  # enough for pushes. Later, a probe makes the members reconcile

    assert len(wave.times_s) >= 9
    assert not wave.has(past)


def test_there_is_ours_and_there_is_theirs() -> None:
    """There are policies for our gossip and for memberlist's."""
    assert {"ours", "memberlist"} <= set(POLICIES)
