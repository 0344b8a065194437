"""Layer 2 addresses return to their homes, and no such move breaks a connection."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from support.balance import DRAINED_S, Clients, run_seed
from support.failover import Segment
from weaveipam.daemon.kubernetes.services.homes import MEMORY_S, OFFER_S, SETTLE_S, HomeMoves

pytestmark = pytest.mark.computes

WAIT_S = SETTLE_S + 20


def reboot(segment: Segment, name: str) -> None:
    """Powers a node off until its addresses have failed over."""
    segment.power_off(name)
    segment.run(15)
    segment.start(name)


def takes(segment: Segment) -> str:
    """The nodes that have taken an address, in order."""
    return "".join(name for _, name, verb, _ in segment.changes if verb == "takes")


def test_a_new_address_goes_home_wherever_its_first_pod_is() -> None:
    """Only with the policy `Local` do the endpoints matter."""
    segment = Segment("abc")
    for home in "abc":
        segment.add_service(f"web-{home}", "b", home)
    segment.add_service("local", "b", "a")
    segment.change("local", is_local=True)
    segment.run(3)

    assert [segment.holders(f"web-{home}") for home in "abc"] == [*"abc"]
    assert segment.holders("local") == "b"


def test_an_address_returns_with_its_connections() -> None:
    """The move waits for a calm period, tells its reason, and forwards until the connections have ended."""
    segment = Segment("ab")
    clients = Clients(segment)
    reboot(segment, "a")
    clients.connect("a")
    segment.run(SETTLE_S - 10)
    assert "moves to its home a" in segment.why("a", "a")
    assert not segment.entry("a", "a")["has_returned"]

    segment.run(600)
    assert (takes(segment), clients.path("a")) == ("ba", "ab")
    assert all(segment.entry(name, "a")["has_returned"] for name in "ab")
    assert segment.why("b", "a") == "that node is the address's home"

    clients.close()
    segment.run(60)
    assert clients.path("a") == "a"


def lose_modules(segment: Segment) -> None:
    """Lets the node `a` boot a kernel that cannot forward."""
    segment.hosts["a"].can_forward = False


def allow_only_service_addresses(segment: Segment) -> None:
    """Puts the node `a` behind port security, which would drop the packets that it forwards for clients."""
    segment.filtered.add("a")
    segment.allowed = {*segment.addresses.values()}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("obstruct", "why"),
    [
        (lambda it: it.change("a", ports=["53/TCP", "53/UDP"]), "port 53/UDP"),
        (lambda it: it.change("a", ports=["9/SCTP"]), "port 9/SCTP"),
        (lambda it: it.change("a", has_affinity=True), "session affinity"),
        (lambda it: it.settings.update(rebalance=False), "rebalance = false"),
        (lose_modules, "a cannot forward"),
        (allow_only_service_addresses, "a cannot forward"),
    ],
)
def test_an_address_stays_and_says_why(obstruct: Callable[[Segment], None], why: str) -> None:
    """Every daemon gives the reason."""
    segment = Segment("ab")
    obstruct(segment)
    reboot(segment, "a")
    segment.run(WAIT_S)

    assert takes(segment) == "b"
    assert all(why in segment.why(name, "a") for name in "ab")


@pytest.mark.slow
def test_an_address_stays_while_it_forwards() -> None:
    """A second move would make the connections depend on a third node."""
    segment = Segment("ab")
    clients = Clients(segment)
    clients.connect("a")
    segment.drain("a", "b")
    segment.run(10)
    segment.cordoned.clear()
    segment.run(DRAINED_S + WAIT_S)
    assert "still forwards connections to a" in segment.why("b", "a")

    clients.close()
    segment.run(60 + WAIT_S)
    assert takes(segment) == "ba"


def test_an_address_stays_with_another_load_balancers_speaker() -> None:
    """After a move, both nodes would respond for it."""
    segment = Segment("ab")
    segment.add_service("web", "b")
    segment.speakers[segment.addresses["web"]] = "a"
    segment.run(WAIT_S)

    assert takes(segment) == "a"


def test_preferred_nodes_get_their_addresses_back() -> None:
    """Another node takes over at a failure."""
    segment = Segment("ab")
    segment.prefer("a")
    segment.add_service("web", "b")
    segment.run(3)
    assert segment.holders("web") == "a"

    reboot(segment, "a")
    assert {*map(segment.holders, segment.addresses)} == {"b"}
    segment.run(WAIT_S)
    assert {*map(segment.holders, segment.addresses)} == {"a"}


@pytest.mark.slow
def test_a_flapping_node_gets_its_address_back_only_once() -> None:
    """The node stays up for longer than the first wait each time."""
    segment = Segment("ab")
    for _ in range(4):
        reboot(segment, "a")
        segment.run(WAIT_S)

    assert takes(segment) == "bab"


def test_offers_are_spaced_withdrawn_and_forgotten() -> None:
    """An offer ends with its home, and is repeated later if the home has not taken the address."""
    moves = HomeMoves()

    def offered(now: float, **homes: str | None) -> str | None:
        moves.step(homes, now, is_taken=False)
        return moves.offered

    assert offered(0, x="a", y="a") is None
    assert (moves.due_at, offered(SETTLE_S), offered(SETTLE_S + 1)) == (SETTLE_S, "x", "x")
    assert offered(SETTLE_S + OFFER_S) == "y"
    assert offered(SETTLE_S + OFFER_S + 1, y=None) is None
    assert (moves.due_at, offered(3 * SETTLE_S)) == (3 * SETTLE_S, "x")
    offered(2 * MEMORY_S, x="b")
    assert moves.due_at == 2 * MEMORY_S + SETTLE_S


@pytest.mark.parametrize("moves", ["bc", "ba", "bca", "bcb"])
@pytest.mark.slow
def test_connections_survive_further_moves_and_restarts(moves: str) -> None:
    """Each node on the way has a connection. The processes restart in turn, and then all at once."""
    segment = Segment("abc")
    segment.change("a", is_local=True)
    clients = Clients(segment)
    for name in moves:
        clients.connect("a")
        segment.endpoints["a"] = name
        segment.run(10)
    segment.restart("abc", 20)
    for name in "abc":
        segment.stop(name)
    for name in "cba":
        segment.start(name)
        segment.run(10)

    assert sorted(clients.path("a")) == sorted({"a", *moves})


def test_a_node_between_two_others_keeps_forwarding() -> None:
    """It has no connection itself, but the node before it would learn too late that it has stopped."""
    segment = Segment("abc")
    segment.change("a", is_local=True)
    clients = Clients(segment)
    clients.connect("a")
    for name in "bc":
        segment.endpoints["a"] = name
        segment.run(DRAINED_S)

    assert clients.path("a") == "cba"


@pytest.mark.parametrize("has_gateway", [True, False])
def test_the_clients_of_a_failed_node_get_a_reset(*, has_gateway: bool) -> None:
    """A daemon that is down ends no forwarding, but a kernel that is down does, also without a witness."""
    segment = Segment("ab", has_gateway=has_gateway)
    clients = Clients(segment)
    clients.connect("a")
    segment.drain("a", "b")
    segment.run(10)
    segment.stop("a")
    segment.run(30)
    assert clients.path("a") == "ba"

    segment.off.add("a")
    segment.hosts["a"].power_off()
    segment.run(10)
    assert clients.path("a") == "b"


def test_the_checker_finds_a_reset() -> None:
    """Without conntrack, the old node cannot know that it still has a connection."""
    segment = Segment("ab")
    Clients(segment).connect("a")
    segment.hosts["a"].conntrack = "missing"
    segment.drain("a", "b")

    with pytest.raises(AssertionError, match="b resets a connection"):
        segment.run(DRAINED_S)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_random_changes(seed: int) -> None:
    """After drains, reboots and rollouts, the addresses go home, and no node resets a connection."""
    assert not (violation := run_seed(seed)), violation
