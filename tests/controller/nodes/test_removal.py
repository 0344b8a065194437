"""Which daemons are removed after their nodes were deleted."""

from __future__ import annotations

import pytest

from weaveipam.controller.nodes.removal import (
    CLOCK_SKEW_S,
    GRACE_S,
    SETTLED_S,
    DecisionInfo,
    MemberInfo,
    NodeInfo,
    RemovalPlan,
    RemovalPlanner,
)

BORN_S = 1_700_000_000.0
"""The start of all daemons, in seconds since 1970."""
LONG_AFTER_S = BORN_S + 10 * SETTLED_S


def member(name: str, state: str = "alive", later_s: float = 0.0) -> MemberInfo:
    """A daemon whose identity is from that time."""
    return MemberInfo(name, f"{int((BORN_S + later_s) * 1000) << 20:016x}", state)


def node(name: str, uid: str = "", **more: bool) -> NodeInfo:
    """A node that was registered a minute before its daemon started."""
    return NodeInfo(name, uid or f"uid-{name}", BORN_S - 60, **more)


class Cluster:
    """Nodes and daemons, and the plans of a controller."""

    def __init__(self, names: str = "abcd", *, outside: tuple[str, ...] = ()) -> None:
        self.nodes = {name: node(name) for name in names}
        self.members = {name: member(name) for name in names}
        self.bindings: dict[str, str] = {}
        self.awaited: dict[str, list[str]] = {}
        self.absent: list[str] = []
        self.now = 0.0
        self.planner = RemovalPlanner(outside=outside)
        self.check()

    def check(self, after_s: float = 0.0) -> RemovalPlan:
        """Lets time pass, and returns the next plan."""
        self.now += after_s
        plan = self.planner.plan(
            tuple(self.members.values()),
            tuple(self.nodes.values()),
            self.bindings,
            self.now,
            LONG_AFTER_S,
            DecisionInfo(absent=self.absent, awaited=self.awaited),
        )
        self.bindings = dict(plan.bindings)
        return plan

    def dies(self, *names: str) -> None:
        """Stops daemons, so that other members no longer hear from them."""
        for name in names:
            self.members[name] = self.members[name]._replace(state="dead")

    def removed(self, after_s: float = GRACE_S) -> list[str]:
        """The names of removed daemons, after two checks with this time between them."""
        self.check()
        return [identity.partition("#")[0] for identity in self.check(after_s).remove]


def test_a_deleted_node_gives_its_space_back() -> None:
    """The daemon is removed when no member has heard from it for the whole grace period."""
    cluster = Cluster()
    del cluster.nodes["d"]
    cluster.dies("d")

    assert [] == cluster.removed(GRACE_S - 1)
    assert ["d"] == cluster.removed(1)


def test_a_plan_is_steady_only_if_time_changes_nothing() -> None:
    """
    Checks continue as long as time alone can change the plan.

    That is the case while a daemon is unreachable or has no Node, a Node is cordoned, or a binding must wait.
    """
    silent, stray, cordoned, unbound = (Cluster() for _ in range(4))
    assert silent.check().is_steady
    silent.dies("d")
    del stray.nodes["d"]
    cordoned.nodes["d"] = node("d", is_leaving=True)
    unbound.members["e"], unbound.nodes["e"] = member("e"), NodeInfo("e", "uid-e", LONG_AFTER_S)

    assert not any(cluster.check().is_steady for cluster in (silent, stray, cordoned, unbound))


def test_a_node_that_is_there_keeps_its_space() -> None:
    """An unreachable daemon is not removed while its Node exists, because its pods may still be running."""
    cluster = Cluster()
    cluster.dies("d")

    assert [] == cluster.removed(10 * GRACE_S)


def test_a_daemon_that_was_heard_is_never_removed() -> None:
    """If a member has heard from the daemon within the grace period, the daemon is not removed."""
    cluster = Cluster()
    del cluster.nodes["d"]

    assert [] == cluster.removed(10 * GRACE_S)

    cluster.dies("d")
    assert [] == cluster.removed(GRACE_S - 1)
    cluster.members["d"] = member("d", "suspect")
    cluster.check()
    cluster.dies("d")
    assert [] == cluster.removed(GRACE_S - 1)


def test_a_node_of_the_same_name_is_another_one() -> None:
    """The old host's daemon is removed when another daemon runs on the new host with this name."""
    cluster = Cluster()
    cluster.nodes["d"] = node("d", "uid-new")
    cluster.dies("d")

    assert [] == cluster.removed()  # the same host may have registered again, and its pods run

    old = cluster.members["d"].identity
    cluster.members["d"] = member("d", later_s=100)

    assert (old,) == cluster.check().remove
    assert "uid-new" == cluster.bindings[cluster.members["d"].identity]


def test_a_node_that_registers_again_is_the_same_host() -> None:
    """If the daemon continues after the node was registered again, it belongs to the new object."""
    cluster = Cluster()
    old, identity = cluster.bindings, cluster.members["d"].identity
    cluster.nodes["d"] = NodeInfo("d", "uid-new", LONG_AFTER_S - SETTLED_S + 1)

    assert old == cluster.check().bindings  # the node may be a new host, and this daemon may have just died

    cluster.nodes["d"] = NodeInfo("d", "uid-new", LONG_AFTER_S - SETTLED_S)

    assert "uid-new" == cluster.check().bindings[identity]

    cluster.dies("d")
    assert [] == cluster.removed()


def test_a_dying_daemon_is_not_bound_to_the_next_host() -> None:
    """A daemon that is older than the Node object belongs to it only when that is certain."""
    cluster = Cluster("abc")
    cluster.members["d"] = member("d")
    cluster.nodes["d"] = NodeInfo("d", "uid-new", BORN_S + CLOCK_SKEW_S + 1)
    plan = cluster.planner.plan(
        tuple(cluster.members.values()), tuple(cluster.nodes.values()), {}, 0.0, BORN_S + CLOCK_SKEW_S + 2
    )

    assert cluster.members["d"].identity not in plan.bindings


def test_out_of_service_is_as_good_as_deleted() -> None:
    """The out-of-service taint counts as a deletion, because it confirms that the host is powered off."""
    cluster = Cluster()
    cluster.nodes["d"] = node("d", is_out_of_service=True)
    cluster.dies("d")

    assert ["d"] == cluster.removed()


def test_several_are_removed_together() -> None:
    """Daemons of several deleted nodes are removed together, or each removal would wait for the others."""
    cluster = Cluster("abcdef")
    for name in "def":
        del cluster.nodes[name]
    cluster.dies("d", "e", "f")

    assert ["d", "e", "f"] == cluster.removed()


def test_a_stream_of_deletions_keeps_no_removal_waiting() -> None:
    """Continuous node deletions do not stall removals by always leaving another daemon to wait for."""
    cluster = Cluster("abcdef")
    removed = []
    for name in "def":
        del cluster.nodes[name]
        cluster.dies(name)
        removed.append(len(cluster.check(0.8 * GRACE_S).remove))
        cluster.check()

    assert [0, 0, 1] == removed  # e is not due yet, but d cannot be removed without it
    assert 3 == len(cluster.check(0.8 * GRACE_S).remove)


def test_nodes_deleted_in_pairs_again_and_again_are_removed() -> None:
    """Repeated deletions of node pairs only delay removals, although some daemons seem alive for seconds."""
    cluster = Cluster("abcdefghijkl")
    removed = set[str]()
    for pair in ("cd", "ef", "gh", "ij"):
        for name in pair:
            del cluster.nodes[name]
        for _ in range(2):
            assert () == cluster.check(5).remove
        cluster.dies(*pair)
        for _ in range(8):
            removed.update(identity.partition("#")[0] for identity in cluster.check(5).remove)

    assert {*"cdefgh"} <= removed


@pytest.mark.parametrize("missing", ["bc", "abc"])
def test_a_server_that_lacks_live_nodes_is_not_believed(missing: str) -> None:
    """If two or more live daemons have no node, no daemon is removed, and a finding has the reason."""
    cluster = Cluster()
    cluster.dies("d")
    for name in (*missing, "d"):
        del cluster.nodes[name]
    assert () == cluster.check().events  # the daemons may have been switched off just now
    plan = cluster.check(10 * GRACE_S)

    assert () == plan.remove
    assert ["NodesMissing"] == [finding.reason for finding in plan.events]
    assert ", ".join(missing) in plan.events[0].message

    cluster.nodes.update((name, node(name)) for name in missing)

    assert [] == cluster.removed(GRACE_S - 1)  # the grace period starts again
    assert ["d"] == cluster.removed(1)


def test_a_server_without_any_node_is_not_believed() -> None:
    """No daemon is removed if the API server lists no Node at all, even with only one live daemon left."""
    cluster = Cluster("ab")
    cluster.nodes.clear()
    cluster.dies("b")

    assert [] == cluster.removed()


def test_daemons_outside_of_kubernetes_are_let_be() -> None:
    """Daemons outside Kubernetes have no Nodes, and are never removed."""
    cluster = Cluster("abcd", outside=("db-*",))
    for name in ("db-1", "db-2", "db-3"):
        cluster.members[name] = member(name)
    cluster.dies("db-3", "d")
    del cluster.nodes["d"]

    assert ["d"] == cluster.removed()
    assert () == cluster.check().events


def test_without_bindings_nobody_is_removed() -> None:
    """
    Bindings can be lost with the API server.

    For daemons that were dead then, the plan asks for an operator.
    """
    cluster = Cluster()
    cluster.bindings.clear()
    cluster.dies("d")
    del cluster.nodes["d"]
    cluster.check()
    plan = cluster.check(10 * GRACE_S)

    assert () == plan.remove
    assert (cluster.members["d"].identity,) == plan.unknown


@pytest.mark.parametrize("change", [{"state": "left"}, {"is_removed": True}])
def test_who_is_removed_or_has_left_is_forgotten(change: dict[str, object]) -> None:
    """Members that were removed or have left lose their bindings, and cause no findings."""
    cluster = Cluster()
    del cluster.nodes["d"]
    cluster.dies("d")
    cluster.members["d"] = cluster.members["d"]._replace(**change)  # type: ignore[arg-type] # fields by name

    assert [] == cluster.removed()
    assert cluster.members["d"].identity not in cluster.bindings
    assert () == cluster.check().events


def test_cordoned_nodes_are_named() -> None:
    """The plan lists cordoned nodes, because they may be deleted soon."""
    cluster = Cluster()
    cluster.nodes["b"] = node("b", is_leaving=True)

    assert ("b",) == cluster.check().leaving


def test_a_daemon_that_lost_its_disk_is_over() -> None:
    """
    An identity that lost its disk has ended once its Node has run a new one for the grace period.

    The Node's kubelet must also be reporting which pods it runs.
    """
    cluster = Cluster()
    old = cluster.members["d"].identity
    cluster.members["d"] = member("d", later_s=100)
    cluster.check()

    assert () == cluster.check(GRACE_S - 1).earlier
    plan = cluster.check(1)
    assert ((old,), (), (), ()) == (plan.earlier, plan.remove, plan.on_unresponsive_nodes, plan.unknown)

    cluster.nodes["d"] = node("d", is_reporting=False)
    assert () == cluster.check().earlier

    cluster.nodes["d"] = node("d")
    cluster.dies("d")
    cluster.check()
    assert () == cluster.check(GRACE_S).earlier


def test_a_removal_that_waits_shortens_no_grace_time() -> None:
    """While one node is down for weeks, each deleted node is still removed, and no sooner than usual."""
    cluster = Cluster("abcdef")
    del cluster.nodes["e"]
    cluster.dies("d", "e")
    assert ["e"] == cluster.removed(100 * GRACE_S)
    assert (cluster.members["d"].identity,) == cluster.check().on_unresponsive_nodes

    del cluster.nodes["f"]
    cluster.dies("f")

    assert ["e"] == cluster.removed(GRACE_S - 1)
    assert ["e", "f"] == cluster.removed(1)


@pytest.mark.parametrize(("awaited", "removed"), [("f", "ef"), ("df", "e")])
def test_a_grace_period_is_shortened_only_if_that_helps(awaited: str, removed: str) -> None:
    """A node in repair matters to an overdue removal only if that removal waits for the node."""
    cluster = Cluster("abcdef")
    del cluster.nodes["e"]
    cluster.dies("d", "e")
    assert ["e"] == cluster.removed(2 * GRACE_S - 1)
    del cluster.nodes["f"]
    cluster.dies("f")
    cluster.awaited = {member("e").identity: [member(name).identity for name in awaited]}

    assert ["e"] == cluster.removed(0)
    assert [*removed] == cluster.removed(1)


@pytest.mark.parametrize(
    ("strays", "is_announced", "removed"), [("bc", True, ["d"]), ("bc", False, []), ("abc", True, [])]
)
def test_announced_deletions_delay_no_removal(strays: str, is_announced: bool, removed: list[str]) -> None:
    """Some daemons may outlive their Nodes by a grace period, if an autoscaler announced the deletions."""
    cluster = Cluster()
    del cluster.nodes["d"]
    cluster.dies("d")
    cluster.nodes.update((name, node(name, is_leaving=is_announced)) for name in strays)
    cluster.removed(GRACE_S - 1)
    for name in strays:
        del cluster.nodes[name]

    assert removed == cluster.removed(GRACE_S - 1)
    assert [] == cluster.removed(1)


def test_an_unknown_identity_shortens_no_grace_period() -> None:
    """Its removal never completes, so every later Node would lose its grace period."""
    cluster = Cluster("abcdef")
    del cluster.nodes["e"]
    cluster.planner.rejected.add(cluster.members.pop("e").identity)
    cluster.removed(3 * GRACE_S)
    del cluster.nodes["f"]
    cluster.dies("f")

    assert ["e"] == cluster.removed(GRACE_S - 1)
    assert ["e", "f"] == cluster.removed(1)


def test_a_rejected_identity_is_tried_again_once_the_daemon_knows_it() -> None:
    """A new daemon learns of it from a ballot, and the addresses of other removals then wait for it."""
    cluster = Cluster()
    del cluster.nodes["d"]
    identity = cluster.members.pop("d").identity
    cluster.planner.rejected.add(identity)
    assert (["d"], {identity}) == (cluster.removed(), cluster.planner.rejected)

    cluster.absent = [identity]

    assert (["d"], set()) == (cluster.removed(0), cluster.planner.rejected)


def test_the_taint_also_helps_on_a_node_that_registered_again() -> None:
    """The taint also works for a re-registered Node on which no daemon was seen, as the host is then off."""
    cluster = Cluster()
    cluster.nodes["d"] = node("d", "uid-new", is_out_of_service=True)
    cluster.dies("d")

    assert ["d"] == cluster.removed()


def test_daemons_from_before_a_restart_are_unknown_too() -> None:
    """
    Members from before a restart are also reported as unknown.

    A daemon that has restarted does not list members that it has not heard from since.
    """
    cluster = Cluster()
    facts = (tuple(cluster.members.values()), tuple(cluster.nodes.values()), cluster.bindings)
    plans = [
        cluster.planner.plan(*facts, now, LONG_AFTER_S, DecisionInfo(absent=["x#01"])) for now in (0, GRACE_S)
    ]

    assert [(), ("x#01",)] == [plan.unknown for plan in plans]


@pytest.mark.parametrize(
    ("electors", "is_new", "left_s"), [("acd", True, 10), ("abc", True, GRACE_S), ("acd", False, GRACE_S)]
)
def test_a_new_controller_hurries_only_after_most_electors(
    electors: str, is_new: bool, left_s: float
) -> None:
    """If most electors died before a controller started, the grace period counts from their death."""
    cluster = Cluster()
    for name in "cd":
        del cluster.nodes[name]
        cluster.members[name] = member(name, "dead")._replace(in_state_s=GRACE_S - 10)
    planner = RemovalPlanner() if is_new else cluster.planner
    facts = (tuple(cluster.members.values()), tuple(cluster.nodes.values()), cluster.bindings)
    named = [cluster.members[name].identity for name in electors]
    plans = [
        planner.plan(*facts, now, LONG_AFTER_S, DecisionInfo(electors=named))
        for now in (0, left_s - 1, left_s)
    ]

    assert [0, 0, 2] == [len(plan.remove) for plan in plans]
