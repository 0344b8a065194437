"""Messages for operators about blocked decisions, and the commands that they suggest."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace

import pytest

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.obstacles import (
    LISTED_IDENTITIES_MAX,
    RemovalAdvisor,
    objection,
    removal_command,
    unremoved,
)
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import Ballot, Removal
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import Declined, Objection
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState

ME, B, C, D = (Peer(name, 1) for name in ("me", "b", "c", "d"))
B2 = Peer("b", 2)
STATE = AcceptorState.new(ME, ClusterGenesis(bytes(16), (B, C, ME), ()))


def members(*known: tuple[Peer, MemberState]) -> Members:
    """A table of members as `ME` sees them."""
    table = Members(ME, Endpoint("me", 1), 0.0)
    for peer, state in known:
        table.hear(Rumour(peer, Endpoint(peer.name, 1), MemberState.ALIVE, 0), 0.0)
        table.hear(Rumour(peer, Endpoint(peer.name, 1), state, 0), 0.0)
    return table


def test_the_command_names_survivors_if_needed() -> None:
    """The command lists each survivor once if a majority of the electors is to be removed."""
    table = members((B2, MemberState.ALIVE), (C, MemberState.DEAD), (D, MemberState.ALIVE))

    assert removal_command([C], STATE, table) == "weaveipam peer remove c"
    both = removal_command([C, B], STATE, table)
    assert both == f"weaveipam peer remove {B} c --survivors b,d,me"


def test_electors_that_have_left_count_as_removed() -> None:
    """Electors that have left are added to the removal, which then needs the list of survivors."""
    table = members((B, MemberState.LEFT), (C, MemberState.DEAD))

    assert removal_command([C], STATE, table) == "weaveipam peer remove c --survivors me"


def advisor(table: Members, state: AcceptorState = STATE, *, on_kubernetes: bool = False) -> RemovalAdvisor:
    """The advice of `ME`, which knows `B` and all identities in the table."""
    silent = unremoved([B, *(member.peer for member in table.all())], state, table)
    return RemovalAdvisor(frozenset(silent), state, table, on_kubernetes)


def test_a_removal_names_all_that_do_not_answer() -> None:
    """
    The suggested removal names every unresponsive member, because it would wait for each of them.

    The message explains that, and does not call a running daemon dead.
    """
    ways = advisor(members((B2, MemberState.ALIVE), (D, MemberState.DEAD), (C, MemberState.ALIVE)))

    assert ways.advice([D]) == (
        f"a removal also needs a response from {B}; run weaveipam check on d, which may be down or "
        "unreachable; only if the host of d is permanently down and no pod on b "
        f"has an address from an earlier identity, run weaveipam peer remove {B} d"
    )
    assert "" == ways.advice([B2, C])


def test_all_silent_identities_are_one_problem() -> None:
    """
    All unresponsive identities are reported as one problem.

    The message counts all their addresses, suggests a harmless test first, and ends with the command.
    """
    ways = advisor(members((B2, MemberState.ALIVE), (D, MemberState.DEAD), (C, MemberState.DEAD)))
    (problem,) = ways.problems({B: 10, C: 20, D: 30})

    assert "owner-away" == problem.kind
    assert problem.detail.startswith("There is no response from c, d; an earlier")
    assert re.search(
        "blocks port 1 .*same address.*not running, start it.*duplicate IPs. Only if", problem.detail
    )
    assert "No node can allocate 60 addresses meanwhile. Run weaveipam check on c, d." in problem.detail
    assert problem.detail.endswith(f"run weaveipam peer remove {B} c d --survivors b,me")
    assert ". Restart any pods that " in advisor(members((B2, MemberState.ALIVE))).problems({B: 1})[0].detail


def test_the_command_is_one_for_a_shell() -> None:
    """The suggested command quotes names for the shell where necessary."""
    odd = Peer("rack 1;c", 1)
    command = removal_command([odd, B], STATE, members((B2, MemberState.ALIVE), (odd, MemberState.DEAD)))

    assert [str(B), odd.name] == shlex.split(command)[3:]


@pytest.mark.parametrize("count", [1, LISTED_IDENTITIES_MAX + 1])
def test_on_kubernetes_the_advice_never_removes_a_peer(count: int) -> None:
    """
    On Kubernetes the advice never suggests a removal, because the controller removes daemons there.

    `check` also sees the state of their Nodes.
    """
    dead = [(Peer(f"n{number}", 1), MemberState.DEAD) for number in range(count)]
    ways = advisor(members((B, MemberState.ALIVE), *dead), on_kubernetes=True)

    assert "weaveipam check" in ways.advice(ways.silent)
    for text in (ways.advice(ways.silent), ways.problems({})[0].detail):
        assert "peer remove" not in text


def test_on_kubernetes_only_the_nodes_of_down_hosts_are_deleted() -> None:
    """A host with an earlier identity is running, so deleting its Node would cause duplicate IPs."""
    ways = advisor(members((B2, MemberState.ALIVE), (D, MemberState.DEAD)), on_kubernetes=True)

    assert ways.advice(ways.silent) == (
        f"bring d back online (see kubectl weaveipam check); the controller removes {B} once no pod on b has "
        "an address from an earlier identity; only if the host of d is permanently gone and powered off, run "
        "kubectl delete node d"
    )
    assert "kubectl" not in advisor(members((B2, MemberState.ALIVE)), on_kubernetes=True).advice([B])


def test_a_closed_identity_needs_no_command() -> None:
    """A closed identity needs no command, so the advice is about the members that its addresses wait for."""
    state = replace(STATE, config=replace(STATE.config, by_majority=True, closed=(B,)))
    ways = advisor(members((B, MemberState.DEAD), (D, MemberState.DEAD)), state)
    waits, (problem,) = ways.advice([B]), ways.problems({B: 1, D: 1})

    assert waits.startswith("the removal of b is decided, and frees the addresses after a response from d")
    assert waits.endswith("run weaveipam peer remove d")
    assert problem.detail.startswith("There is no response from d; the removal of b")
    assert advisor(members((B, MemberState.DEAD)), state).advice([B]).endswith("in a moment")
    assert ". Wait" in advisor(members((B, MemberState.DEAD)), state).problems({B: 1})[0].detail


def test_no_command_removes_a_whole_partition() -> None:
    """If many members are unresponsive, the advice is short, and points to the network."""
    many = [(Peer(f"n{number}", 1), MemberState.DEAD) for number in range(LISTED_IDENTITIES_MAX)]
    advice = advisor(members(*many)).advice([B])

    assert advice.startswith(f"{LISTED_IDENTITIES_MAX + 1} members are not responding, so check the network")
    assert "peer remove" not in advice


def test_removed_members_are_no_problem() -> None:
    """Members that were removed or have left are not reported, nor are owners without addresses as owners."""
    table = members((B2, MemberState.ALIVE), (C, MemberState.LEFT), (D, MemberState.DEAD))
    ways = advisor(table, replace(STATE, config=replace(STATE.config, removed=(Removal(1, B),))))

    assert {D} == ways.silent
    assert ["identity-left-over"] == [problem.kind for problem in ways.problems({})]
    assert ["owner-away"] == [problem.kind for problem in ways.problems({D: 1})]


@pytest.mark.parametrize("why", Objection)
def test_an_objection_names_its_member(why: Objection) -> None:
    """An objection names the member that raised it, and any members that it is about."""
    sentence = objection(B, Declined(1, Ballot(1, 1, ME), why, None, (D,)))

    assert sentence.startswith("d is still running" if why is Objection.HEARD else "b ")
    assert (" d " in sentence) == (why is Objection.CLOSED)
