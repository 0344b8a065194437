"""The reason that a daemon gives for waiting."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.protocol.requests.status import FormationStatus, UnformedPeer
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.formation import CountAgents, FormationPlanner, ListAgents, ReadEntry
from weaveipam.daemon.kubernetes.waiting_reasons import (
    ADVICE_AFTER_S,
    JOIN_ADVICE_AFTER_S,
    why_differing,
    why_waiting,
)
from weaveipam.kube.discovery import Agent, Entry

ME = FormationStatus(100.0, Peer("node-1", 7), Endpoint("192.0.2.1", 1), "", 0, ())
OTHER = UnformedPeer(Peer("node-2", 1), Endpoint("192.0.2.2", 1), 1e9)
AGENTS = (Agent("node-1", ME.endpoint), Agent("node-2", OTHER.endpoint))
CLUSTER = "0123456789abcdef"


def told(entry: Entry | None, node: FormationStatus = ME, waited_s: float = 0.0, wanted: int = 2) -> str:
    """Returns the reason that a daemon reports, given this information from the API server."""
    formation = FormationPlanner(Random(1))
    for now in (node.now, node.now + waited_s):
        while True:
            match formation.next_step(replace(node, now=now)):
                case ReadEntry():
                    formation.entry_read(entry)
                case ListAgents():
                    formation.agents_listed(AGENTS)
                case CountAgents():
                    formation.agents_counted(wanted)
                case _:
                    break
    return why_waiting(formation, replace(node, now=node.now + waited_s), "kube-system")


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (None, "there is no ConfigMap kube-system/weaveipam-cluster"),
        (Entry("1"), "waiting for node-2 (192.0.2.2:1) to report whether there is a cluster"),
        (Entry("1", "node-2#1"), "waiting for a member of the cluster that node-2 forms"),
        (Entry("1", "", CLUSTER), f"waiting for a member of cluster {CLUSTER} to respond; contacting node-"),
        (Entry("1", "node-1#0000000000000006"), "has lost its disk since. If no host has the data"),
    ],
)
def test_names_are_in_the_sentence(entry: Entry | None, expected: str) -> None:
    """The reason names the missing daemon or object."""
    assert expected in told(entry)


def test_the_second_names_the_first() -> None:
    """The second daemon does not know why the first one waits, so it says where to look."""
    second = replace(ME, peer=OTHER.peer, endpoint=OTHER.endpoint)

    assert "waiting for node-1 (192.0.2.1:1) to form the cluster. Its log shows" in told(Entry("1"), second)


def test_who_answered_a_moment_ago_is_not_named() -> None:
    """Daemons are polled repeatedly, and the reason names only those that do not respond."""
    third = Agent("node-3", Endpoint("192.0.2.3", 1))
    formation = FormationPlanner(Random(1))
    heard = replace(ME, unformed_peers=(replace(OTHER, at=ME.now - 1),))
    assert ReadEntry() == formation.next_step(heard)
    formation.entry_read(Entry("1"))
    assert ListAgents() == formation.next_step(heard)
    formation.agents_listed((*AGENTS, third))
    formation.next_step(heard)

    assert (AGENTS[1], third) == formation.awaited
    assert "waiting for node-3 (192.0.2.3:1) to report" in why_waiting(formation, heard, "kube-system")


@pytest.mark.parametrize("replied_at", [ME.now - 1, ME.now + 1])
def test_a_listening_founder_blames_no_responsive_daemon(replied_at: float) -> None:
    """If all daemons have replied, before or after the entry was read, only the listening remains."""
    node = replace(ME, unformed_peers=(replace(OTHER, at=replied_at),), is_listening=True)

    assert "in case this daemon belongs to an existing cluster" in told(Entry("1"), node)
    assert "waiting for node-2" in told(Entry("1"), replace(node, unformed_peers=()))


def test_missing_addresses_are_counted() -> None:
    """The reason counts the pods without an address, such as those on hosts that are down."""
    heard = replace(ME, unformed_peers=(OTHER,))

    assert "for 3 pods of DaemonSet kube-system/weaveipam to have an address; 2 have one" in told(
        Entry("1"), heard, wanted=3
    )


@pytest.mark.parametrize(
    ("entry", "waited_s", "command"),
    [
        (Entry("1"), ADVICE_AFTER_S, """--type=merge -p '{"data":{"founder":"node-1"}}'"""),
        (Entry("1", "", CLUSTER), JOIN_ADVICE_AFTER_S, """--type=merge -p '{"data":null}'"""),
    ],
)
def test_after_a_while_it_says_what_to_do(entry: Entry, waited_s: float, command: str) -> None:
    """After a few seconds, the reason includes the command that helps. Before that, waiting is normal."""
    assert "kubectl" not in told(entry)
    assert f"kubectl -n kube-system patch configmap weaveipam-cluster {command}" in told(
        entry, waited_s=waited_s
    )


def test_a_host_without_an_address_is_named_as_the_reason_after_an_earlier_cluster() -> None:
    """After an earlier cluster, the reason names a host without an address, which is awaited forever."""
    said = told(
        Entry("1", ended=CLUSTER),
        replace(ME, unformed_peers=(OTHER,)),
        waited_s=10 * ADVICE_AFTER_S,
        wanted=3,
    )

    assert "waiting for 3 pods of DaemonSet kube-system/weaveipam to have an address; 2 have one" in said
    assert "kubectl delete node" in said


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (None, ""),
        (Entry("1"), ""),
        (Entry("1", "", CLUSTER), ""),
        (Entry("1", "", "decade"), "run mkdir /data/set-aside on it"),
        (Entry("1", "", "decade", CLUSTER), f'{{"data":{{"cluster":"{CLUSTER}"}}}}'),
    ],
)
def test_a_member_of_another_cluster_is_told_what_to_do(entry: Entry | None, expected: str) -> None:
    """A host that returns after its cluster was replaced gets advice, as it has no data that must be kept."""
    said = why_differing(entry, replace(ME, cluster_id=CLUSTER), "kube-system", Path("/data"))

    assert expected in said
    assert bool(expected) == bool(said)


def test_nodes_with_one_address_are_told_about_node_ip() -> None:
    """The reason names the shared address, and never suggests letting a new cluster form."""
    formation = FormationPlanner(Random(1))
    formation.entry_read(Entry("1", "", CLUSTER))
    formation.agents_listed((Agent("node-0", ME.endpoint), *AGENTS))
    formation.waiting_since = ME.now - JOIN_ADVICE_AFTER_S
    reason = why_waiting(formation, ME, "kube-system")

    assert "the nodes node-0, node-1 all have the address 192.0.2.1" in reason
    assert "--node-ip" in reason
    assert "new cluster" not in reason
