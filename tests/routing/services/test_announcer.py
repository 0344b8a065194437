"""The announcer in virtual time, with the real election and gossip."""

from __future__ import annotations

from random import Random

import pytest

from support.announcer_faults import Faults, Kind, run_seed
from support.failover import Segment
from support.mutation import Mutation
from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import HANDOVER_S
from weaveipam.daemon.kubernetes.services.ranking import Verdicts
from weaveipam.routing.services.gratuitous_arp import GratuitousArp
from weaveipam.routing.services.holdings import LIFETIME_S, Holdings
from weaveipam.routing.services.messages import Hold, Mode, Probe, ReadHost, SendReport, SetRules
from weaveipam.routing.services.node_probe import NodeProbes
from weaveipam.routing.services.planner import Planner

pytestmark = [pytest.mark.slow, pytest.mark.computes]

DEFECTS = {
    "stale MAC address in probes": (
        Mutation(NodeProbes._run_round, "sender = ...", "sender = vars(watch).setdefault('sender', ...)"),
        10,
        "has moved without a cause",
    ),
    "new MAC address not announced": (
        Mutation(GratuitousArp.repeat_on, "it.device in devices", "False"),
        14,
        "the clients of",
    ),
    "foreign change not repaired": (
        Mutation(Planner.repairs, "present | wanted", "present"),
        9,
        "has moved without a cause",
    ),
    "addresses not inherited": (
        Mutation(Holdings.inherit, "min(facts.lease_s, LIFETIME_S)", "0"),
        8,
        "the last holder has dropped",
    ),
    "address before its port filter": (
        Mutation(Planner.plan, "address in blocked", "False"),
        35,
        "exposes the ports",
    ),
    "working address given up": (
        Mutation(Fault.breaks, "address in self.addresses", "True"),
        41,
        "has moved without a cause",
    ),
    "unfit node takes new addresses": (
        Mutation(Verdicts.__init__, "steady.difference(faults)", "steady"),
        8,
        "an unfit node took it",
    ),
}
"""Each defect with a seed that finds it, and the violation. A new kind of fault changes what the seeds do."""
SEEDS = sorted({seed for _, seed, _ in DEFECTS.values()})
"""The seeds that are known to find a defect. The others run at night."""


@pytest.mark.parametrize("number", SEEDS)  # with the name `seed`, all but two would be nightly
def test_random_faults(number: int) -> None:
    """An address moves only for a cause, and ends with exactly one holder, which its clients know."""
    assert not (violation := run_seed(number)), violation


@pytest.mark.nightly
@pytest.mark.parametrize("first", range(1, 1001, 20))
def test_more_random_faults(first: int) -> None:
    """The same holds for a thousand seeds."""
    assert [] == [*filter(None, map(run_seed, range(first, first + 20)))]


@pytest.mark.parametrize(("defect", "seed", "violation"), DEFECTS.values(), ids=DEFECTS)
def test_random_faults_find_a_planted_defect(defect: Mutation, seed: int, violation: str) -> None:
    """Each defect causes the expected violation in a seed that passes `test_random_faults`."""
    with defect.applied():
        assert violation in run_seed(seed)


@pytest.mark.parametrize("slow", [SendReport, SetRules, ReadHost, Hold])
def test_a_slow_request_delays_no_probe(slow: type) -> None:
    """A node probes the others at the usual rate while its daemon, firewall or kernel does not respond."""
    segment = Segment("abc", mode="local")
    host = segment.hosts["a"]
    host.delays[slow] = 100
    segment.add_service("new", "a")
    segment.run(10)
    host.counts.clear()
    host.change_device(mtu=9000)

    segment.run(20)

    assert host.counts[Probe] >= 2 * 20


def test_a_slow_firewall_delays_only_new_addresses() -> None:
    """Addresses are renewed while a new one waits for its port filter."""
    segment = Segment("abc", mode="local")
    segment.hosts["a"].delays[SetRules] = 2 * LIFETIME_S
    segment.add_service("new", "a")

    segment.run(2 * LIFETIME_S - 1)
    assert [] == segment.changes
    segment.run(2)
    assert "a" == segment.holders("new")


def test_constant_foreign_changes_move_nothing() -> None:
    """An address stays and is renewed, although another program deletes it during each read and repair."""
    segment = Segment("abc", mode="local")
    segment.hosts["a"].delays = {ReadHost: 0.15, Hold: 0.15}

    for _ in range(15 * LIFETIME_S):
        segment.hosts["a"].flush()
        segment.hosts["a"].change_device()
        segment.run(0.1)
    segment.run(1)

    assert [] == segment.changes
    segment.assert_calm()


@pytest.mark.parametrize("mode", ["layer2", "local"])
@pytest.mark.parametrize("kind", [Faults.reapplied_address, Faults.restarted_link])
def test_a_brief_reconfiguration_moves_nothing(kind: Kind, mode: Mode) -> None:
    """The node stays the incumbent, although a new election would prefer the node with the endpoint."""
    segment = Segment("abc", mode=mode)
    segment.endpoints["a"] = "b"

    for seconds in kind(Faults(segment, "a", Random(0))):
        segment.run(seconds)
    segment.run(20)

    assert [] == segment.changes
    segment.assert_calm()


def test_addresses_expire_without_the_daemon() -> None:
    """Only a response of the daemon renews the lease, so another node can take over."""
    segment = Segment("abc")
    segment.stop_daemon("a")

    segment.run(LIFETIME_S + 5)

    assert ["drops", "takes"] == [change[2] for change in segment.changes]


def test_a_node_that_responds_in_process_hands_over_before_it_exits() -> None:
    """The next node has the address, and knows where its connections are, before the first node exits."""
    segment = Segment("ab")
    announcer = segment.hosts["a"].announcer
    assert announcer

    announcer.note_exit(segment.cluster.now)
    segment.run(HANDOVER_S)

    assert [("b", "takes"), ("a", "drops")] == [change[1:3] for change in segment.changes]
    assert "10.0.0.1" == segment.entry("b", "a")["previous"]


def test_a_returning_gateway_learns_of_a_move() -> None:
    """An address that has moved while no node could reach the gateway is announced to it afterwards."""
    segment = Segment("abc")
    segment.drain("a", "b")
    segment.cut("abc", 100)

    segment.run(5)

    segment.assert_calm()
