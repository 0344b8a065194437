"""The compiler's limits and costs. `tests/routing/policies` checks what its rules mean."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv4Address

import pytest

from weaveipam.daemon.kubernetes.policies import store
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.model import LocalPod, ranges_of
from weaveipam.daemon.kubernetes.policies.peers import Peer, profile_of
from weaveipam.daemon.kubernetes.policies.store import REMAINDER, PolicyStore
from weaveipam.kube.client import Object

WEB = {"app": "web"}
FROM_WEB = {"from": [{"podSelector": {"matchLabels": WEB}}]}


def policy(*rules: Object, app: str = "") -> Object:
    """Returns the `spec` of a policy for ingress."""
    selector = {"matchLabels": {"app": app}} if app else {}
    return {"podSelector": selector, "policyTypes": ["Ingress"], "ingress": [*rules]}


def add_peers(compiler: Compiler, namespace: str, numbers: range, rank: str = "1") -> None:
    """Adds pods of the application `web` on other nodes."""
    for number in numbers:
        peer = Peer(rank, namespace, profile_of(WEB, ()), (str(IPv4Address("10.40.0.0") + number),))
        compiler.put_peer((namespace, f"web-{number}"), peer)


def add_local(compiler: Compiler, namespace: str, number: int, app: str = "db") -> None:
    """Adds a pod on this node, whose key is `NAMESPACE-NUMBER`."""
    pod = LocalPod(namespace, app, (str(IPv4Address("10.32.0.0") + number),), {"app": app})
    compiler.put_pod(f"{namespace}-{number}", pod)


def finish(compiler: Compiler) -> Compiler:
    """Lets the compiler do all its work."""
    while compiler.has_work:
        compiler.step()
    return compiler


def allowed_ports(compiler: Compiler, name: str) -> list[int]:
    """Returns the first port of each rule of a policy's chain."""
    rules = compiler.ruleset.chains.values[f"ingress/policy/{name}"]["rules"]
    return [port["first"] for rule in rules for port in rule["ports"][:1]]


def test_everything_goes_with_the_last_pod() -> None:
    """A policy has rules, and needs other nodes' pods, only while it selects a pod on this node."""
    compiler = Compiler(PolicyStore())
    compiler.put_policy(("shop", "db"), policy(FROM_WEB, {"from": [{"ipBlock": {"cidr": "::/0"}}]}, app="db"))
    add_local(compiler, "shop", 1, app="other")
    assert ({}, False) == (finish(compiler).peers.breadths(), compiler.ruleset.has_changes)
    add_local(compiler, "shop", 2)
    add_peers(compiler, "shop", range(3))
    assert ({"shop": 1}, 3) == (finish(compiler).peers.breadths(), compiler.peers.size)
    compiler.put_pod("shop-2", None)
    assert ({}, 0) == (finish(compiler).peers.breadths(), compiler.peers.size)
    assert not compiler.ruleset.has_changes


def test_the_newest_claim_to_an_address_wins() -> None:
    """A stale pod gives its address no rights once a newer pod, or an ADD on this node, has that address."""
    compiler, address = Compiler(PolicyStore()), "10.40.0.0"
    compiler.put_policy(("shop", "db"), policy(FROM_WEB, app="db"))
    add_local(compiler, "shop", 1)
    add_peers(compiler, "shop", range(1))
    entries = finish(compiler).ruleset.addresses.values
    assert address in entries
    add_peers(compiler, "other", range(1), rank="2")
    assert address not in entries
    compiler.put_peer(("other", "web-0"), None)
    assert address in entries
    compiler.put_pod("container", LocalPod("", "", (address,), None))
    assert address not in entries


def test_a_pod_with_unknown_labels_is_closed() -> None:
    """Every policy of its namespace isolates such a pod, but only those for all pods allow anything."""
    compiler = Compiler(PolicyStore())
    compiler.put_policy(("shop", "all"), policy(FROM_WEB))
    compiler.put_policy(("shop", "db"), policy({}, app="db"))
    compiler.put_pod("unknown", LocalPod("shop", "unknown", ("10.32.0.1",), None))
    (isolation,) = compiler.isolations()
    assert isolation.policies == ("all", "db")
    assert compiler.ruleset.chains.values[isolation.chain]["policies"] == ["ingress/policy/shop/all"]


def test_the_greediest_namespace_loses_only_its_largest_rule() -> None:
    """When a set outgrows the budget, other rules and tenants stay, and the rule returns once it fits."""
    compiler = Compiler(PolicyStore(), budget=2000)
    everyone = {"from": [{"namespaceSelector": {}}], "ports": [{"port": 1}]}
    compiler.put_policy(("greedy", "all"), policy(everyone, {"ports": [{"port": 2}]}))
    compiler.put_policy(("shop", "db"), policy(FROM_WEB | {"ports": [{"port": 3}]}))
    add_local(compiler, "greedy", 1)
    add_local(compiler, "shop", 2)
    add_peers(finish(compiler), "shop", range(500))
    add_peers(compiler, "others", range(500, 1500))
    assert finish(compiler).omitted_policies() == {("greedy", "all")}
    assert [[2], [3]] == [allowed_ports(compiler, name) for name in ("greedy/all", "shop/db")]
    assert (500, 2) == (compiler.peers.size, len([*compiler.isolations()]))
    for number in range(500, 1500):
        compiler.put_peer(("others", f"web-{number}"), None)
    compiler.retry_omitted()
    assert (set(), [1, 2]) == (finish(compiler).omitted_policies(), allowed_ports(compiler, "greedy/all"))


def test_a_rule_that_can_never_fit_is_not_compiled(steps: Callable[[Callable[[], object]], int]) -> None:
    """A million pairs of a peer and a named port cost as much as reading the rule."""
    peers = [{"podSelector": {"matchLabels": {"n": str(number)}}} for number in range(1000)]
    rule = {"to": peers, "ports": [{"port": f"p{number}"} for number in range(1000)]}
    compiler = Compiler(PolicyStore())
    compiler.put_policy(("greedy", "big"), {"podSelector": {}, "policyTypes": ["Egress"], "egress": [rule]})
    assert steps(lambda: add_local(compiler, "greedy", 1)) < 100_000
    assert ({("greedy", "big")}, True) == (compiler.omitted_policies(), compiler.is_isolated("greedy-1"))


@pytest.mark.slow
@pytest.mark.computes
def test_a_flood_of_policies_closes_only_its_own_namespace() -> None:
    """The store stays within its limit, isolates the pods of what it drops, and recovers with a new list."""
    compiler = Compiler(PolicyStore())
    add_local(compiler, "greedy", 1, app="app-9999")
    add_local(compiler, "shop", 2)
    for number in range(10_000):
        compiler.put_policy(("greedy", f"policy-{number}"), policy({}, app=f"app-{number}"))
    compiler.put_policy(("shop", "db"), policy({"ports": [{"port": 3}]}))
    assert len(compiler.store.encode()) < store.NAMESPACE_BYTES_MAX
    assert [(REMAINDER,), ("db",)] == [it.policies for it in compiler.isolations()]
    assert ({("greedy", REMAINDER)}, [3]) == (compiler.omitted_policies(), allowed_ports(compiler, "shop/db"))
    compiler.put_policy(("greedy", REMAINDER), None)
    assert compiler.is_isolated("greedy-1"), "the list that has needed the remainder cannot delete it"
    assert PolicyStore.decode(compiler.store.encode().splitlines()).omitted == compiler.store.omitted
    for key in compiler.store.begin_list():
        compiler.put_policy(key, None)
    assert ([], False) == ([*compiler.store], compiler.ruleset.has_changes)


@pytest.mark.slow
@pytest.mark.computes
def test_many_greedy_namespaces_leave_room_for_a_small_one() -> None:
    """The cluster's limit holds, and a namespace with ordinary policies is exempt from it."""
    policies, large = PolicyStore(), policy({"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}] * 2500})
    for namespace in range(20):
        for name in range(12):
            policies.put((f"greedy-{namespace}", f"policy-{name}"), large)
    for number in range(20_000):
        policies.put((f"filler-{number // 1000}", f"policy-{number}"), policy())
    policies.put(("shop", "db"), policy(FROM_WEB))
    assert len(policies.encode()) < store.CLUSTER_BYTES_MAX
    assert policies.omitted
    assert ("shop", "db") not in policies.omitted


@pytest.mark.parametrize("change", ["remote pod", "local pod", "policy"])
def test_the_cost_of_a_change_does_not_grow_with_the_cluster(
    steps: Callable[[Callable[[], object]], int], change: str
) -> None:
    """Twenty times the namespaces, policies and pods make no change more expensive."""

    def cost(namespaces: int) -> int:
        compiler = Compiler(PolicyStore())
        for number in range(namespaces):
            compiler.put_policy(
                (f"team-{number}", "db"), policy(FROM_WEB, {"from": [{"namespaceSelector": {}}]})
            )
            add_peers(compiler, f"team-{number}", range(20 * number, 20 * number + 20))
        add_local(compiler, "team-0", 1)
        finish(compiler).ruleset.take("", "whole")
        edited = policy(FROM_WEB | {"ports": [{"port": 80}]}, {"from": [{"namespaceSelector": {}}]})
        changes: dict[str, Callable[[], None]] = {
            "remote pod": lambda: add_peers(compiler, "team-0", range(9000, 9001)),
            "local pod": lambda: add_local(compiler, "team-0", 2),
            "policy": lambda: compiler.put_policy(("team-0", "db"), edited),
        }

        def work() -> None:
            changes[change]()
            assert finish(compiler).ruleset.has_changes
            compiler.ruleset.take("", "changes")

        return steps(work)

    assert cost(40) < 1.05 * cost(2)


def test_blocks_are_read_as_kubernetes_reads_them() -> None:
    """Host bits, leading zeros and IPv4-mapped addresses are accepted. `except` narrows only its block."""
    blocks: list[Object] = [
        {"cidr": "010.0.0.9/24", "except": ["10.0.0.0/25"]},
        {"cidr": "::ffff:10.0.0.0/126"},
        {"cidr": "fd00:0010::/127"},
    ]
    expected = [["10.0.0.0", "10.0.0.3"], ["10.0.0.128", "10.0.0.255"], ["fd00:10::", "fd00:10::1"]]
    assert expected == ranges_of(blocks)


@pytest.mark.parametrize(
    ("peer", "is_omitted"),
    [
        ({"ipBlock": {"cidr": "0fd00::/64"}}, False),
        ({"ipBlock": {"cidr": "nonsense"}}, True),
        ({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.1/32"] * 20_000}}, True),
        ({"podSelector": {"matchLabels": {f"key-{number}": "" for number in range(6000)}}}, True),
    ],
    ids=["leading-zero", "invalid", "many-exceptions", "long-selector"],
)
def test_an_odd_peer_costs_only_its_own_rule(peer: Object, is_omitted: bool) -> None:
    """The pod is isolated, and the policy's other rule applies."""
    compiler = Compiler(PolicyStore())
    add_local(compiler, "shop", 1)
    compiler.put_policy(("shop", "db"), policy({"from": [peer]}, {"ports": [{"port": 80}]}))
    assert compiler.is_isolated("shop-1")
    assert ([80], is_omitted) == (allowed_ports(finish(compiler), "shop/db"), bool(compiler.omitted))


def test_a_new_list_keeps_the_policies_that_came_before_a_flood() -> None:
    """An unchanged policy does not compete for its memory again."""
    policies, ordinary = PolicyStore(), [("shop", f"p{number}") for number in range(100)]
    large = policy(app="x" * 30_000)
    for key in ordinary:
        policies.put(key, policy(FROM_WEB))
    for number in range(400):
        policies.put((f"flood-{number % 20}", f"p{number}"), large)
    assert policies.omitted
    for key in ordinary:
        policies.put(key, policy(FROM_WEB))
    assert not policies.omitted.intersection(ordinary)
