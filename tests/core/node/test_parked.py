"""Removals finish while another member is down or isolated, and that member returns without a conflict."""

from __future__ import annotations

import pytest

from ring.address import Family
from support.cluster import Cluster, pool
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.messages.voting import Decided, Prepare
from weaveipam.core.protocol.notifications import DecisionsApplied
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.values import RingId
from weaveipam.daemon.events import describe_decision

pytestmark = pytest.mark.slow

RING = RingId("default", Family.V4)
MARKED_S = 15.0
"""Enough for gossip to notice a failure, and for the decision that marks the member."""


def parked(*, is_running: bool = False, cidr: str = "10.0.0.0/16") -> Cluster:
    """Daemons a, b, c and p. Daemon p is isolated or down, and marked as absent."""
    it = Cluster()
    it.form("abcp", pool("pods", cidr))
    it.run(3)
    if is_running:
        it.cut = {"p"}
    else:
        it.crash("p")
    it.run(MARKED_S)
    assert absent(it) == {"p"}
    return it


def config(it: Cluster, name: str = "a") -> ClusterConfig:
    """The configuration of a daemon."""
    found: ClusterConfig = it.running(name)._decisions.acceptor.state.config
    return found


def absent(it: Cluster, name: str = "a") -> set[str]:
    """The members that a daemon knows to be marked."""
    return {peer.name for peer in config(it, name).absent_since}


def owned(it: Cluster, owner: str, at: str = "a") -> int:
    """How many addresses of the pool a daemon owns, by the ring of another one."""
    ring = it.running(at)._manager.local.rings[RING]
    return sum(run.size for run in ring if run.owner.name == owner)


def sticky(name: str) -> Allocate:
    """The request of a pod with a sticky name."""
    return Allocate(f"pod-{name}", name=name, sticky=True)


def join(it: Cluster, name: str) -> None:
    """Start a new daemon, and wait until it has addresses."""
    it.add(name, join="a,b")
    it.run(2)


def remove(it: Cluster, name: str) -> None:
    """Switch a host off, and remove its daemon."""
    it.crash(name)
    it.run(3)
    it.ask("a", RemovePeers((name,), forced=True), 2)


def has_problems(it: Cluster) -> bool:
    """Whether `check` finds anything at a running daemon."""
    return any(it.answer(name, GetCheck()).problems for name, host in it.hosts.items() if host.node)


@pytest.mark.parametrize("is_running", [False, True])
def test_spot_nodes_are_removed_and_their_sticky_pods_move(*, is_running: bool) -> None:
    """Nothing stays with the removed nodes, and the parked node later agrees with the others."""
    it = parked(is_running=is_running)
    for spot in "xyz":
        join(it, spot)
        had = it.allocate(spot, "", sticky(spot))
        remove(it, spot)
        assert (owned(it, spot), config(it).closed) == (0, ())
        assert it.allocate("b", "", sticky(spot)).addresses == had.addresses

    it.cut = set()
    if not is_running:
        it.start("p")
    it.run(MARKED_S)

    assert absent(it) == absent(it, "p") == set()
    assert not has_problems(it)
    assert config(it).kept == ()


def test_a_member_older_than_the_mark_is_removed_too() -> None:
    """A member that is older than the absence mark can be removed too, because it has renewed its tokens."""
    it = parked()

    remove(it, "c")

    assert (owned(it, "c"), config(it).closed) == (0, ())


def test_a_member_that_failed_before_the_mark_waits_for_the_absent_one() -> None:
    """
    Removing a member that failed before the mark waits for the absent member.

    The two may have exchanged addresses. That does not delay the removal of later nodes.
    """
    it = Cluster()
    it.form("abcpq", pool("pods", "10.0.0.0/16"))
    it.run(3)
    it.crash("p")
    remove(it, "q")
    it.run(MARKED_S)
    join(it, "x")
    remove(it, "x")
    assert [peer.name for peer in config(it).closed] == ["q"]
    assert owned(it, "q") > 0 == owned(it, "x")

    it.start("p")
    it.run(MARKED_S)

    assert (owned(it, "q"), config(it).closed) == (0, ())


def test_a_marked_member_gets_no_addresses_until_its_mark_has_ended() -> None:
    """A marked member gets no addresses until it has ended its mark, so a client waits only for a moment."""
    it = parked(cidr="10.0.0.0/28")
    it.start("p")
    it.run(0.3)

    keys = [f"pod-{number}" for number in range(owned(it, "p") + 2)]
    assert len({it.allocate("p", key).addresses for key in keys}) == len(keys)
    assert absent(it) == set()


def test_a_marked_member_without_a_quorum_says_why_it_gets_no_addresses() -> None:
    """Its only running peer has free addresses, but must not transfer them."""
    it = parked(cidr="10.0.0.0/28")
    it.lose(Prepare, of="p")
    it.start("p")
    it.run(2)
    it.crash("a")
    it.crash("b")

    asked = [it.ask("p", Allocate(f"pod-{number}")) for number in range(owned(it, "p", at="p") + 1)]
    it.run(30)

    assert "this daemon is marked as absent" in it.responses[asked[-1]].detail


def test_heirs_that_miss_several_removals_adopt_all_names() -> None:
    """
    Heirs that miss several removals adopt all names.

    The configuration has the names of each removal since the last decision of all members.
    """
    it = parked()
    had = {}
    for spot in "xy":
        join(it, spot)
        had[spot] = it.allocate(spot, "", sticky(spot)).addresses
    it.lose(Decided)
    for spot in "xy":
        remove(it, spot)
    it.lose()
    it.run(5)

    assert {kept.name for kept in config(it).kept} == {"x", "y"}
    assert {spot: it.allocate("c", "", sticky(spot)).addresses for spot in "xy"} == had


def test_a_name_that_two_removals_keep_is_listed_once() -> None:
    """The list of kept names drops an entry whose addresses a later decision states."""
    it = parked()
    join(it, "x")
    it.allocate("x", "", sticky("db"))
    remove(it, "x")
    join(it, "y")
    had = it.allocate("y", "", sticky("db"))
    remove(it, "y")

    assert [kept.addresses for kept in config(it).kept] == [had.addresses]


def test_a_new_node_takes_a_small_share_of_a_large_pool() -> None:
    """A new node takes only a small share of a large pool, which is unreachable if the node vanishes."""
    it = Cluster()
    it.form("abc", pool("pods", "10.0.0.0/16"))
    it.run(3)

    join(it, "x")

    assert owned(it, "x") == 2**16 // 32


@pytest.mark.parametrize("name", ["a", "p"])
def test_the_last_event_says_that_a_member_is_back(name: str) -> None:
    """A member that returns learns of its mark only then, so that must not remain its newest event."""
    it = parked(is_running=True)
    it.cut = set()
    it.run(MARKED_S)

    decided = [item for who, item in it.notifications if who == name and isinstance(item, DecisionsApplied)]
    events = [text for item in decided for text in describe_decision(item)]
    assert events[-1] == "p is back, and no longer marked as absent."
