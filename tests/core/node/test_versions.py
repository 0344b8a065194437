"""Daemons of successive releases form one cluster. Those of other releases report each other."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from simulations.simulator.releases import PREVIOUS
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.gossip.versions import INCOMPATIBLE_S
from weaveipam.core.protocol.codec import WIRE_VERSION, Schema, Wire
from weaveipam.core.protocol.effects import HangUp, Report
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.values import Endpoint, MemberState

SINCE = {"PingRequest": 2, "Ping.hints": 2, "Ping.stream": 2, "Ack.hints": 2}
WIRES = {version: Wire(Schema(version, since=SINCE)) for version in (1, 2, 3)}
PRODUCT = {version: Wire(Schema(version)) for version in (4, WIRE_VERSION)}
"""The wire formats of 0.6.0 and of this release."""


def start(cluster: Cluster, name: str, version: int, wires: Mapping[int, Wire] = WIRES) -> None:
    """Start a daemon of some release."""
    host = cluster.hosts[name]
    host.settings = replace(host.settings, wire=wires[version])
    cluster.start(name)


def three(
    cluster: MakeCluster,
    make_pool: MakePool,
    version: int,
    wires: Mapping[int, Wire] = WIRES,
) -> Cluster:
    """A cluster of three daemons of one release."""
    made = cluster()
    for name in ("a", "b", "c"):
        made.add(name, seeds="a,b,c", join="a,b,c", pools=(make_pool("p", "10.0.0.0/24"),))
        start(made, name, version, wires)
    made.run(3)
    assert all(made.status(name).members_alive == 3 for name in "abc")
    return made


def spoken(cluster: Cluster, source: str, target: str, seconds: float = 2.0) -> set[int]:
    """The versions of the packets that one daemon sends to another from now on."""
    cluster.sent.clear()
    cluster.run(seconds)
    sent = [send.packet for name, send in cluster.sent if name == source and send.target.host == target]
    return {packet[0] for packet in sent}


@pytest.mark.slow
def test_an_upgrade_and_a_downgrade(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Two upgraded daemons use the newer version. After a downgrade they use the older one."""
    made = three(cluster, make_pool, 1)
    for name, before, after in (("a", {1}, {1}), ("b", {1, 2}, {2})):
        made.crash(name)
        start(made, name, 2)
        assert spoken(made, "a", "b") <= before
        assert spoken(made, "a", "b") == after
        assert spoken(made, "a", "c") == {1}

    made.crash("b")
    start(made, "b", 1)
    made.run(1)
    assert spoken(made, "a", "b") == {1}
    assert set(made.states("a").values()) == {MemberState.ALIVE}
    assert not {"bad-packet", "wire-version"} & made.events()


def advice(cluster: Cluster, name: str) -> set[str]:
    """The details of the `wire-version` reports of one daemon, up to the colon."""
    reports = (report for who, report in cluster.reports if (who, report.event) == (name, "wire-version"))
    return {str(dict(report.fields)["detail"]).partition(":")[0] for report in reports}


@pytest.mark.slow
def test_a_daemon_of_0_6_is_refused(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A 0.6.0 daemon and a current one reject each other's packets, although this release reads version 4."""
    made = three(cluster, make_pool, 4, PRODUCT)
    made.crash("a")
    start(made, "a", WIRE_VERSION, PRODUCT)
    made.run(30)

    assert advice(made, "a") == {
        f"{name} runs one of 0.3.0 to 0.6.0, and needs 0.7.0 in between" for name in "bc"
    }
    assert made.states("b")["a"] is MemberState.DEAD
    assert made.status("a").members_alive == 1


@pytest.mark.slow
@pytest.mark.parametrize("is_upgraded", [True, False])
def test_a_skipped_release_is_no_reason_for_a_removal(
    cluster: MakeCluster, make_pool: MakePool, *, is_upgraded: bool
) -> None:
    """`check` blames the release and advises no removal, until the member is upgraded or stays silent."""

    def problems() -> str:
        check = made.answer("a", GetCheck())
        assert isinstance(check, Check)
        return " ".join(problem.detail for problem in check.problems)

    made = three(cluster, make_pool, 4, PRODUCT)
    made.crash("a")
    start(made, "a", WIRE_VERSION, PRODUCT)
    made.run(30)
    assert "one of 0.3.0 to 0.6.0 on b, c" in problems()
    assert "peer remove" not in problems()
    assert "firewall" not in problems()

    for name in "bc":
        made.crash(name)
        if is_upgraded:
            start(made, name, WIRE_VERSION, PRODUCT)
            made.run(3)
            made.crash(name)
    made.run(30 if is_upgraded else INCOMPATIBLE_S + 1)
    assert "0.6.0" not in problems()
    assert "peer remove b c" in problems()


def test_the_first_packets_of_0_7_are_read(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A restarted 0.7.0 daemon writes wire version 4, and none of those packets is rejected."""
    made = three(cluster, make_pool, WIRE_VERSION, PRODUCT)
    made.crash("b")
    start(made, "b", WIRE_VERSION, {WIRE_VERSION: PREVIOUS})
    made.run(3)

    assert 4 in {send.packet[0] for _, send in made.sent}
    assert not {"version-shown", "wire-version"} & (made.events("a") | made.events("c"))
    assert made.status("b").members_alive == 3


def test_a_downgrade_is_noticed(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A downgraded daemon reports that it cannot read a wire version, and then gets the older version."""
    made = three(cluster, make_pool, 2)
    made.drop = lambda name, _send: name == "b"  # its first packets after the start are lost
    made.crash("b")
    start(made, "b", 1)
    assert spoken(made, "a", "b", 0.5) == {2}

    made.drop = lambda _name, _send: False
    made.run(2)
    assert "version-shown" in made.events("b")
    assert spoken(made, "a", "b") == {1}
    assert set(made.states("a").values()) == {MemberState.ALIVE}


@pytest.mark.slow
def test_daemons_two_releases_apart_do_not_talk(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Daemons that are two releases apart count each other as dead, and report why."""
    made = three(cluster, make_pool, 1)
    made.crash("b")
    start(made, "b", 3)
    made.run(30)

    assert {name: made.states(name)["b"] for name in "ac"} == dict.fromkeys("ac", MemberState.DEAD)
    for name, others in (("a", {"b"}), ("b", {"a", "c"}), ("c", {"b"})):
        told = [
            dict(report.fields)
            for who, report in made.reports
            if (who, report.event) == (name, "wire-version")
        ]
        assert {str(fields["peer"]).partition("#")[0] for fields in told} == others
        assert len(told) <= 2 * len(others)
    assert "bad-packet" not in made.events()
    made.allocate("a", "one")
    made.allocate("c", "two")


def test_packets_of_unknown_versions_change_nothing(cluster: MakeCluster) -> None:
    """Packets of unknown versions get a reply, or are reported or dropped, and change nothing."""
    made = cluster()
    made.add("a", seeds="a")
    made.run(1)
    node = made.hosts["a"].node
    before = made.status("a")
    for version in range(2, 256):
        wire = Wire(Schema(version))
        header = Header(bytes(8), before.peer._replace(name="x"), Endpoint("x", 1), version)
        effects = node.receive(wire.current.encode_packet(header, ()), header.endpoint, made.now)
        is_answered = version < WIRE_VERSION or version == WIRE_VERSION + 1
        assert is_answered or all(isinstance(effect, Report | HangUp) for effect in effects)

    assert made.status("a") == before
