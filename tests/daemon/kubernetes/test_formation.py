"""How one daemon decides to form a cluster. `simulations.simulator.formations` has whole clusters."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.protocol.requests.status import FormationStatus, UnformedPeer
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.formation import (
    ALONE_S,
    FOUNDER_READ_S,
    MISSING_PODS_WAIT_S,
    PAUSE_S,
    RETRY_S,
    REVIEW_S,
    CountAgents,
    FormationPlanner,
    FormCluster,
    ListAgents,
    Pause,
    ReadEntry,
    Step,
    WriteEntry,
)
from weaveipam.kube.discovery import Agent, Entry

ME, OTHER = Peer("node-1", 7), Peer("node-2", 1)
HERE, THERE = Endpoint("192.0.2.1", 6783), Endpoint("192.0.2.2", 6783)
BOTH = (Agent("node-2", THERE), Agent("node-1", HERE))
CLUSTER = "0123456789abcdef"


class Place:
    """A daemon with simulated API server responses."""

    def __init__(self, entry: Entry | None, agents: tuple[Agent, ...] = BOTH, wanted: int | None = 2) -> None:
        self.formation = FormationPlanner(Random(1))
        self.node = FormationStatus(100.0, ME, HERE, "", 0, ())
        self.entry = entry
        self.agents = agents
        self.wanted = wanted

    def next(self, after_s: float = 0.0) -> Step:
        """Returns the next step after this time that is not a request."""
        self.node = replace(self.node, now=self.node.now + after_s)
        while True:
            match step := self.formation.next_step(self.node):
                case ReadEntry():
                    self.formation.entry_read(self.entry)
                case ListAgents():
                    self.formation.agents_listed(self.agents)
                case CountAgents():
                    self.formation.agents_counted(self.wanted)
                case _:
                    return step

    def answer(self, at: float) -> None:
        """Makes the other daemon reply that it is in no cluster."""
        self.node = replace(self.node, unformed_peers=(UnformedPeer(OTHER, THERE, at),))

    def write(self, after_s: float = 0.0) -> Entry:
        """Returns the object that the next step writes, and stores it."""
        step = self.next(after_s)
        assert isinstance(step, WriteEntry)
        self.entry = replace(step.entry, version=step.entry.version + "'")
        self.formation.entry_written(self.entry)
        return step.entry


def test_the_first_forms_once_all_have_answered() -> None:
    """The first daemon writes its identity, forms the cluster, and then writes the cluster's ID."""
    place = Place(Entry("1"))
    assert isinstance(place.next(), Pause)
    assert {THERE} == set(place.formation.endpoints(place.node))
    assert BOTH[:1] == place.formation.awaited
    place.answer(place.node.now + 0.1)

    assert Entry("1", str(ME)) == place.write(0.2)
    assert FormCluster() == place.next()
    place.node = replace(place.node, cluster_id=CLUSTER)
    assert Entry("1'", str(ME), CLUSTER) == place.write()
    assert isinstance(place.next(), Pause)


@pytest.mark.parametrize("entry", [Entry("1"), Entry("1", str(ME))], ids=["empty", "founder"])
def test_the_first_listens_for_members_outside_kubernetes(entry: Entry) -> None:
    """A daemon neither nominates itself nor forms a cluster while an existing one may still contact it."""
    place = Place(entry)
    place.answer(place.node.now + 1000)
    place.node = replace(place.node, is_listening=True)

    assert {Pause} == {type(place.next(1.0)) for _ in range(20)}
    place.node = replace(place.node, is_listening=False)
    assert isinstance(place.next(1.0), WriteEntry | FormCluster)


def test_an_answer_from_before_the_object_was_read_does_not_count() -> None:
    """
    A reply received before the ConfigMap was read is ignored.

    The other daemon may have formed a cluster since then, or the ConfigMap may have been restored.
    """
    place = Place(Entry("1"))
    place.answer(place.node.now - 0.1)

    assert isinstance(place.next(), Pause)
    place.answer(place.node.now + FOUNDER_READ_S - 0.1)
    assert isinstance(place.next(FOUNDER_READ_S), Pause), "the object was read again"


@pytest.mark.parametrize(
    "entry",
    [Entry("1", str(OTHER)), Entry("1", str(ME._replace(incarnation=6))), Entry("1", str(ME), CLUSTER), None],
    ids=["another founder", "an earlier identity", "a cluster", "no object"],
)
def test_nobody_else_forms(entry: Entry | None) -> None:
    """The daemon waits if the object has another founder or a cluster, or is missing."""
    place = Place(entry)
    place.answer(place.node.now + 1000)

    assert {Pause} == {type(place.next(1.0)) for _ in range(200)}


def test_the_second_waits_for_the_first() -> None:
    """Only the first daemon by name writes its identity."""
    place = Place(Entry("1"), (*BOTH, Agent("node-0", Endpoint("192.0.2.3", 6783))))
    place.answer(place.node.now + 1000)

    assert {Pause} == {type(place.next(1.0)) for _ in range(200)}


def test_a_founder_goes_on_after_a_restart() -> None:
    """A restarted founder continues if the ConfigMap has its identity and no cluster yet."""
    assert FormCluster() == Place(Entry("1", str(ME))).next()


def test_a_founder_can_be_named_by_hand() -> None:
    """A daemon that is configured as founder waits for no others. It writes its identity first."""
    place = Place(Entry("1", ME.name))

    assert Entry("1", str(ME)) == place.write()
    assert FormCluster() == place.next()


@pytest.mark.parametrize("wanted", [3, None])
def test_daemons_without_an_address_are_awaited_for_a_while(wanted: int | None) -> None:
    """
    Daemons without an address are awaited for a limited time, because they may have a cluster's data.

    A host that is down must not prevent the cluster from forming forever.
    """
    place = Place(Entry("1"), wanted=wanted)
    place.answer(place.node.now + 1000)

    assert isinstance(place.next(), Pause)
    assert isinstance(place.next(MISSING_PODS_WAIT_S - 1), Pause)
    assert isinstance(place.next(2), WriteEntry)


def test_a_member_that_comes_back_late_does_not_displace_a_founder() -> None:
    """
    A returning member changes nothing once the next cluster has a founder.

    Until then, it records its own cluster again.
    """
    place = Place(Entry("1", str(OTHER), ended=CLUSTER))
    place.node = replace(place.node, cluster_id=CLUSTER)
    place.next()

    assert isinstance(place.next(2 * PAUSE_S), Pause)
    place = Place(Entry("1", ended=CLUSTER))
    place.node = replace(place.node, cluster_id=CLUSTER)
    assert Entry("1", "", CLUSTER, CLUSTER) == place.write(2 * PAUSE_S)


def test_after_an_earlier_cluster_nobody_is_passed_over() -> None:
    """If there was an earlier cluster, a daemon without an address is awaited, as it may have the data."""
    place = Place(Entry("1", ended=CLUSTER), wanted=3)
    place.next()
    place.answer(100.1)

    assert isinstance(place.next(MISSING_PODS_WAIT_S + 1), Pause)
    place.answer(1e9)
    assert isinstance(place.next(MISSING_PODS_WAIT_S + 1), Pause)
    place.wanted = 2
    assert Entry("1", str(ME), "", CLUSTER) == place.write(2.0)


def test_a_member_fills_in_a_lost_object_and_looks_for_others_when_alone() -> None:
    """A member never forms a cluster. It lists other daemons only while it sees no member."""
    place = Place(Entry("1"))
    place.node = replace(place.node, cluster_id=CLUSTER)

    assert Entry("1", "", CLUSTER) == place.write()
    assert isinstance(place.next(), Pause)
    assert () == place.formation.agents
    place.next(ALONE_S)
    assert {THERE} == set(place.formation.endpoints(place.node))


def test_an_api_server_that_is_away_is_asked_less_and_less() -> None:
    """
    While the API server is down, a member backs off to one minute, less a random jitter.

    A daemon without a cluster polls more.
    """
    pauses = []
    for cluster in ("", CLUSTER):
        place = Place(Entry("1"))
        place.node = replace(place.node, cluster_id=cluster)
        for _ in range(10):
            while not isinstance(place.formation.next_step(place.node), ReadEntry):
                place.node = replace(place.node, now=place.node.now + 1)
            place.formation.failed("no answer")
            pause = place.formation.next_step(place.node)
        assert isinstance(pause, Pause)
        pauses.append(pause.seconds)

    for pause_s, longest_s in zip(pauses, (RETRY_S, REVIEW_S), strict=True):
        assert longest_s / 2 <= pause_s < longest_s


def test_a_failure_is_followed_by_a_pause() -> None:
    """After an error, the daemon waits before it asks the API server again."""
    place = Place(Entry("1"))
    assert ReadEntry() == place.formation.next_step(place.node)
    place.formation.failed("no answer")

    assert isinstance(place.formation.next_step(place.node), Pause)
    assert isinstance(place.next(2.0), Pause)
    assert "" == place.formation.last_error


def test_a_single_node_asks_rarely() -> None:
    """A single-node cluster makes few requests per hour, although it never sees another member."""
    place = Place(Entry("1", "", CLUSTER))
    place.node = replace(place.node, cluster_id=CLUSTER)
    formation, asked_at = place.formation, []
    while place.node.now < 3 * 3600:
        step = formation.next_step(place.node)
        if isinstance(step, Pause):
            place.node = replace(place.node, now=place.node.now + step.seconds)
            continue
        asked_at.append(place.node.now)
        if isinstance(step, ReadEntry):
            formation.entry_read(Entry("1", "", CLUSTER))
        else:
            formation.agents_listed(())

    assert 10 <= sum(at >= 2 * 3600 for at in asked_at) <= 17
