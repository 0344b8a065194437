"""Daemons whose packets have another wire version are reported, and never advised for removal."""

from __future__ import annotations

from typing import Any

import pytest

from ring.ring import Peer
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.gossip.versions import INCOMPATIBLE_S, REPORT_INTERVAL_S, REPORTS_MAX
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.values import Endpoint


def receive(cluster: Cluster, sender: Peer, version: int) -> Any:
    """Gives daemon `a` a packet of another release, and returns the effects."""
    header = Header(bytes(8), sender, Endpoint(sender.name, 1), version)
    packet = bytes((version,)) + codec.encode_packet(header, ())[1:]
    return cluster.hosts["a"].node.receive(packet, header.endpoint, cluster.now)


@pytest.mark.parametrize(("version", "release"), [(4, "an earlier release"), (6, "a later release")])
@pytest.mark.parametrize("returns", [True, False])
def test_another_release_is_no_reason_for_a_removal(
    cluster: MakeCluster, make_pool: MakePool, version: int, release: str, *, returns: bool
) -> None:
    """`check` blames the release and advises no removal, until the member is compatible or stays silent."""

    def problems() -> str:
        return " ".join(problem.detail for problem in made.answer("a", GetCheck()).problems)

    made = cluster()
    for name in "abc":
        made.add(name, seeds="a,b,c", join="a,b,c", pools=(make_pool("p", "10.0.0.0/24"),))
    made.run(3)
    other = made.status("b").peer
    made.crash("b")
    made.run(30)

    (report,) = receive(made, other, version)

    assert report.event == "wire-version"
    assert f"{release} on b" in problems()
    assert "peer remove" not in problems()
    if returns:
        made.start("b")
        made.run(3)
        made.crash("b")
    made.run(30 if returns else INCOMPATIBLE_S + 1)
    assert release not in problems()
    assert "peer remove b" in problems()


def test_packets_of_other_versions_only_cause_a_few_reports(cluster: MakeCluster) -> None:
    """Each sender is reported once per interval, and a flood of names cannot fill the log."""
    made = cluster()
    made.add("a", seeds="a")
    made.run(1)
    before = made.status("a")

    effects = [effect for number in range(200) for effect in receive(made, Peer(f"x{number // 2}", 1), 9)]

    assert [type(effect) for effect in effects] == [Report] * REPORTS_MAX
    assert made.status("a") == before
    made.run(REPORT_INTERVAL_S)
    assert receive(made, Peer("x0", 1), 9)
