"""Reports of other clusters."""

from __future__ import annotations

import pytest

from ring.ring import Peer
from weaveipam.core.forming.other_clusters import CLUSTERS_MAX, EXPIRY_S, REPORT_INTERVAL_S, OtherClusters
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.values import Endpoint

OURS, THEIRS = b"ourselvs", b"thathere"
SOURCE = Endpoint("far", 7)


def header(cluster_id: bytes = THEIRS, name: str = "x") -> Header:
    """The header of a packet of another daemon."""
    return Header(cluster_id, Peer(name, 1), Endpoint(name, 1))


@pytest.mark.parametrize(("theirs", "ours"), [(UNFORMED, OURS), (OURS, OURS), (THEIRS, UNFORMED)])
def test_only_other_clusters_are_reported(theirs: bytes, ours: bytes) -> None:
    """A packet is reported only if its sender and its receiver belong to different clusters."""
    strangers = OtherClusters()

    assert [] == strangers.heard(header(theirs), SOURCE, ours, 0.0)
    assert () == strangers.conflicts(0.0)


def test_reports_are_limited() -> None:
    """The first packet of another cluster is reported, then one per interval, with a count of the rest."""
    strangers = OtherClusters()
    (first,) = strangers.heard(header(), SOURCE, OURS, 0.0)
    assert [] == strangers.heard(header(), SOURCE, OURS, REPORT_INTERVAL_S - 1)
    (second,) = strangers.heard(header(), SOURCE, OURS, REPORT_INTERVAL_S)
    told = dict(first.fields)

    assert (OURS.hex(), THEIRS.hex()) == (told["ours"], told["theirs"])
    assert "start them with --init observe" in str(told["detail"])
    assert (1, 2) == (told["packets"], dict(second.fields)["packets"])


def test_a_cluster_is_shown_while_it_is_heard() -> None:
    """Another cluster is shown while its packets arrive, in a message that names both clusters."""
    strangers = OtherClusters()
    strangers.heard(header(), SOURCE, OURS, 0.0)
    strangers.heard(header(name="y"), SOURCE, OURS, 10.0)
    (shown,) = strangers.conflicts(EXPIRY_S + 5)

    assert OURS.hex() in shown
    assert THEIRS.hex() in shown
    assert () == strangers.conflicts(EXPIRY_S + 10)


def test_the_number_of_shown_clusters_is_limited() -> None:
    """The number of other clusters that are shown is limited, because anybody can invent clusters."""
    strangers = OtherClusters()
    for number in range(3 * CLUSTERS_MAX):
        strangers.heard(header(bytes((number + 1,)) * 8), SOURCE, OURS, 0.0)

    assert CLUSTERS_MAX == len(strangers.conflicts(0.0))
