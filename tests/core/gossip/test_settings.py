"""Settings of gossip."""

from __future__ import annotations

import pytest

from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.errors import ConfigError


@pytest.mark.parametrize("name", ["lan", "wan", "test"])
def test_presets_exist(name: str) -> None:
    """The presets that the documentation names exist."""
    assert GossipSettings.preset(name).fan_out == 4


def test_an_unknown_preset_is_refused() -> None:
    """An unknown preset is rejected with an error that lists the presets."""
    with pytest.raises(ConfigError, match="expected lan, wan or test"):
        GossipSettings.preset("lann")


def test_the_test_preset_is_quick() -> None:
    """On one host a few members detect a failure within some 1.5 seconds."""
    test = GossipSettings.preset("test")

    assert test.suspicion_s(3, 0) == pytest.approx(1.02)
    assert test.probe_interval_s <= 0.2


@pytest.mark.parametrize(
    ("members", "packets"), [(1, 4), (2, 4), (9, 4), (10, 8), (98, 8), (99, 8), (999, 12)]
)
def test_retransmissions_grow_with_the_logarithm(members: int, packets: int) -> None:
    """Ten times the members cost one multiplier more of packets for each rumour."""
    assert GossipSettings().retransmissions(members) == packets


@pytest.mark.parametrize(("members", "seconds"), [(1, 6.0), (1000, 6.0), (10000, 8.0)])
def test_suspicions_grow_with_the_logarithm(members: int, seconds: float) -> None:
    """Above a thousand members, ten times as many members give a suspect two more rounds."""
    assert GossipSettings().suspicion_s(members, 3) == pytest.approx(seconds)


@pytest.mark.parametrize(("members", "confirmations"), [(1, 0), (2, 0), (4, 0), (5, 3), (5000, 3)])
def test_small_clusters_need_no_confirmations(members: int, confirmations: int) -> None:
    """A suspicion waits for confirmations from three members, except in small clusters."""
    settings = GossipSettings()

    assert settings.confirmations(members) == confirmations
    assert settings.suspicion_s(members, confirmations) == settings.suspicion_s(members, 9)


@pytest.mark.parametrize("preset", ["lan", "wan", "test"])
def test_confirmations_shorten_a_suspicion(preset: str) -> None:
    """Each confirmation shortens a suspicion, from the longest timeout to the shortest."""
    times = [GossipSettings.preset(preset).suspicion_s(100, confirmed) for confirmed in range(5)]

    assert times[:4] == sorted(set(times), reverse=True)
    assert times[3] == times[4]
